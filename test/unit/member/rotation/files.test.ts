/** What each phase of a rotation does to a member's files, and to what they allow. */
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import t from 'tap'
import { writeStateFile } from '../../../../src/lib/state-file.ts'
import { requireCasInstalled } from '../../../../src/member/certificates/authorities.ts'
import { writeClientBundle } from '../../../../src/member/certificates/client-bundle.ts'
import { saveRecords } from '../../../../src/member/fencing/files.ts'
import { supersede } from '../../../../src/member/fencing/orders.ts'
import { syncFenceState } from '../../../../src/member/fencing/state.ts'
import { readCurrentToken } from '../../../../src/member/join/token.ts'
import { findMemberCas, replaceCas } from '../../../../src/member/state/certificates.ts'
import { readMemberFile, writeMemberFile } from '../../../../src/member/state/member-file.ts'
import {
  beginRotation, hasRotatedLeaves, isRetiredCa, prepareRotatedStart, readRotation, updateRotation, withoutRotation
} from '../../../../src/member/state/rotation-file.ts'
import { chainsTo, isIssuedBy } from '../../../../src/pki/authority.ts'
import { readPair } from '../../../../src/pki/files.ts'
import { loadMemberPki } from '../../../../src/trust/server-pki.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { BEARER, CLUSTER_CA, createNode, ETCD_CA } from './helpers.ts'

const { old, next } = ETCD_CA

t.test('a member gets new keys, with certificates that are valid under either CA', async t => {
  const { memberDir, rotation, renew } = await createNode(t, 1)
  await beginRotation(memberDir, rotation)
  t.notOk(await hasRotatedLeaves(memberDir))
  await renew()
  t.ok(await hasRotatedLeaves(memberDir))
  for (const port of ['peer', 'client'] as const) {
    const { cert, key } = (await readPair(memberDir.leafFiles(port)))!
    t.equal(key, rotation.leafKeys[port])
    t.ok(isIssuedBy(cert, next.cert) && chainsTo(cert, old.cert))
  }
  t.hasStrict(await readMemberFile(memberDir), { secret: rotation.secret })
})

t.test('a start completes a step that was interrupted between a key and its certificate', async t => {
  const { memberDir, rotation, renew } = await createNode(t, 1)
  await writeStateFile(memberDir.rotationFile, rotation)
  await writeFile(memberDir.caFiles.key, next.key)
  await writeFile(memberDir.leafFiles().key, rotation.leafKeys.peer)
  await prepareRotatedStart(memberDir)
  t.equal(await renew(), undefined)
  t.ok(await hasRotatedLeaves(memberDir))
  t.equal((await readRotation(memberDir))?.phase, 'started')
})

t.test('only a start of etcd finishes a member\'s part, and the end leaves nothing of the old CAs', async t => {
  const { memberDir, rotation } = await createNode(t, 1)
  await beginRotation(memberDir, rotation)
  await updateRotation(memberDir, current => ({ ...current, phase: 'finishing' }))
  t.equal((await updateRotation(memberDir))?.phase, 'finishing')
  await prepareRotatedStart(memberDir)
  t.equal((await readRotation(memberDir))?.phase, 'finished')
  await updateRotation(memberDir, current => ({ ...current, phase: 'complete' }))
  t.notOk(existsSync(memberDir.rotationFile))
  t.same(await readPair(memberDir.caFiles), { cert: next.cert, key: next.key })

  const member = await readMemberFile(memberDir)
  t.equal(member?.server?.ca, CLUSTER_CA.next.cert)
  await t.resolves(requireCasInstalled(memberDir, [{ file: 'ca.crt', bundle: old.cert }]), '`init` can be repeated')
  const withToken = (ca: string): Parameters<typeof readCurrentToken>[0] =>
    ({ token: async () => ({ server: 'https://127.0.0.1:1', ca, bearer: BEARER }) })
  await t.rejects(readCurrentToken(withToken(CLUSTER_CA.old.cert), member), { code: 'TokenMissing' })
  await t.resolves(readCurrentToken(withToken(CLUSTER_CA.next.cert), member))
})

t.test('abandoning brings the old CAs back, and keeps the member\'s keys', async t => {
  const { memberDir, rotation, renew } = await createNode(t, 1)
  await beginRotation(memberDir, rotation)
  await renew()
  await updateRotation(memberDir, current => ({ ...current, phase: 'abandoned' }))
  await renew()
  t.same(await readPair(memberDir.caFiles), old)
  const leaf = (await readPair(memberDir.leafFiles()))!
  t.ok(isIssuedBy(leaf.cert, old.cert))
  t.equal(leaf.key, rotation.leafKeys.peer)
  const member = await readMemberFile(memberDir)
  t.same([old, next].map(({ cert }) => isRetiredCa(member, cert)), [false, true])
})

t.test('a server that started with the old CAs does not give out the new ones', async t => {
  const { memberDir, rotation } = await createNode(t, 1)
  const { caFiles } = await loadMemberPki(findMemberCas(memberDir)!)
  await beginRotation(memberDir, rotation)
  await t.rejects(caFiles.readEtcdCa(), { code: 'CaFilesUnavailable' })
  await t.rejects(caFiles.readClusterCa(), { code: 'CaFilesUnavailable' })
})

t.test('no cluster inherits the trust in both CAs', async t => {
  const { memberDir, member, rotation } = await createNode(t, 1)
  await beginRotation(memberDir, rotation)
  const backedUp = await withoutRotation(memberDir, { ca: await readPair(memberDir.caFiles), clusterCa: undefined })
  t.same(backedUp.ca, old)

  const grant = { ca: { cert: next.cert, key: undefined }, clusterCa: undefined }
  await replaceCas(memberDir, grant, { hasSameClusterId: true })
  t.equal(await readFile(memberDir.caFiles.cert, 'utf8'), next.cert, 'a member that rejoins')

  await writeStateFile(memberDir.rotationFile, rotation)
  await writeMemberFile(memberDir, { ...member, memberId: 'ff' })
  t.equal(await updateRotation(memberDir), undefined, 'a member that was restored')
  t.equal(await readFile(memberDir.caFiles.cert, 'utf8'), next.cert)
  t.notOk(existsSync(memberDir.rotationFile))
})

t.test('a backup does not bring the old CAs back once the member is finishing', async t => {
  const { memberDir, rotation } = await createNode(t, 1)
  await beginRotation(memberDir, { ...rotation, phase: 'finishing' })
  t.same((await withoutRotation(memberDir, { ca: old, clusterCa: undefined })).ca?.cert, next.cert)
})

t.test('a client\'s directory takes the new CA only in place of a retired one', async t => {
  const directory = scratchDirectory(t)
  const spec = { name: 'app', hasCommonName: true, ttlMs: 60_000, endpoints: [] }
  await writeClientBundle(directory, { ...spec, ca: old, trustBundle: old.cert })
  const rotated = { ...spec, ca: next, trustBundle: next.cert }
  await t.rejects(writeClientBundle(directory, rotated), /different CA/)
  await t.rejects(writeClientBundle(directory, { ...rotated, name: 'db', isRetired: () => true }), /different client/)
  const { ca } = await writeClientBundle(directory, { ...rotated, isRetired: bundle => bundle === old.cert })
  t.equal(await readFile(ca, 'utf8'), next.cert)
})

t.test('a fence record under the old key is not written back to etcd', async t => {
  const { memberDir, member, rotation } = await createNode(t, 1)
  const predecessor = { clusterId: 'aa', ca: old, peerUrls: [], servers: [] }
  await saveRecords(memberDir, member, [supersede(predecessor, { ...member, caKey: old.key }, 1)])
  await beginRotation(memberDir, rotation)
  const store = createMemoryStore()
  await syncFenceState(memberDir, member, store)
  t.same(store.keys(), [])
})
