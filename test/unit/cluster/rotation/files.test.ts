/** What each phase of a rotation does to a member's files, and to what they allow. */
import { existsSync } from 'node:fs'
import { readFile, rm, writeFile } from 'node:fs/promises'
import t from 'tap'
import { writeStateFile } from '../../../../src/lib/state-file.ts'
import { requireCasInstalled } from '../../../../src/member/certificates/authorities.ts'
import { issueClientCertificate, writeClientBundle } from '../../../../src/member/certificates/client-bundle.ts'
import { carryOverRecords, readSavedRecords, saveRecords } from '../../../../src/member/fencing/files.ts'
import { isAuthenticNotice } from '../../../../src/member/fencing/notice.ts'
import { supersede } from '../../../../src/member/fencing/orders.ts'
import { isAuthenticRecord, readFenceState } from '../../../../src/member/fencing/records.ts'
import type { FenceRecord } from '../../../../src/member/fencing/records.ts'
import { issueTimeMs } from '../../../../src/member/fencing/rules.ts'
import { syncFenceState } from '../../../../src/member/fencing/state.ts'
import { readCurrentToken } from '../../../../src/member/join/token.ts'
import { readTrust, replaceCas } from '../../../../src/member/state/certificates.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import {
  beginRotation, hasRotatedLeaves, prepareRotatedStart, readRotation, updateRotation
} from '../../../../src/member/state/rotation-file.ts'
import { chainsTo, isIssuedBy } from '../../../../src/pki/authority.ts'
import type { CertifiedKey } from '../../../../src/pki/certificates.ts'
import { readPair } from '../../../../src/pki/files.ts'
import { locateMemberCas } from '../../../../src/pki/trust/layout.ts'
import { eraseCaKeys, readCaKeys, storeCas } from '../../../../src/pki/trust/member-store.ts'
import { createClusterPki } from '../../../../src/pki/trust/pki-dir.ts'
import { writeRotationRecord } from '../../../../src/pki/trust/rotation-record.ts'
import type { Rotation } from '../../../../src/pki/trust/rotation-record.ts'
import { loadMemberPki } from '../../../../src/pki/trust/server-pki.ts'
import { isRetired, selectClusterPki, selectIssuer } from '../../../../src/pki/trust/trust.ts'
import { loadApiCertificate } from '../../../../src/server/certificate.ts'
import type { StartupContext } from '../../../../src/server/context.ts'
import { apiCertificateFiles } from '../../../../src/server/server-file.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { loadPki } from '../../member/fixtures.ts'
import { BEARER, CLUSTER_CA, createNode, ETCD_CA } from './helpers.ts'
import type { TestNode } from './helpers.ts'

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
  await writeStateFile(locateMemberCas(memberDir).rotation, rotation)
  await writeFile(locateMemberCas(memberDir).etcd.key, next.key)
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
  t.notOk(existsSync(locateMemberCas(memberDir).rotation))
  t.same(await readPair(locateMemberCas(memberDir).etcd), { cert: next.cert, key: next.key })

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
  t.same(await readPair(locateMemberCas(memberDir).etcd), old)
  const leaf = (await readPair(memberDir.leafFiles()))!
  t.ok(isIssuedBy(leaf.cert, old.cert))
  t.equal(leaf.key, rotation.leafKeys.peer)
  const trust = await readTrust(memberDir)
  t.same([old, next].map(({ cert }) => isRetired(trust, cert)), [false, true])
})

t.test('a server that started with the old CAs does not give out the new ones', async t => {
  const { memberDir, rotation } = await createNode(t, 1)
  const { caFiles } = await loadPki(memberDir)
  await beginRotation(memberDir, rotation)
  await t.rejects(caFiles.readEtcdCa(), { code: 'CaFilesUnavailable' })
  await t.rejects(caFiles.readClusterCa(), { code: 'CaFilesUnavailable' })
})

t.test('no cluster inherits the trust in both CAs', async t => {
  const { memberDir, member, rotation } = await createNode(t, 1)
  await beginRotation(memberDir, rotation)
  const final = { cert: next.cert, key: next.key }
  t.same(selectClusterPki(await readTrust(memberDir))?.etcdCa, final, 'a restore')
  const copied = await createClusterPki(memberDir.join('pki'))
  t.same([copied.etcdCa, copied.clusterCa.cert], [final, CLUSTER_CA.next.cert], '--pki-dir')

  const grant = { ca: { cert: next.cert, key: undefined }, clusterCa: undefined }
  await replaceCas(memberDir, grant, { hasSameClusterId: true })
  t.equal(await readFile(locateMemberCas(memberDir).etcd.cert, 'utf8'), next.cert, 'a member that rejoins')

  await writeStateFile(locateMemberCas(memberDir).rotation, rotation)
  await writeMemberFile(memberDir, { ...member, memberId: 'ff' })
  t.equal(await updateRotation(memberDir), undefined, 'a member that was restored')
  t.equal(await readFile(locateMemberCas(memberDir).etcd.cert, 'utf8'), next.cert)
  t.notOk(existsSync(locateMemberCas(memberDir).rotation))
})

t.test('each certificate carries the cross-certificate for as long as a reader needs it', async t => {
  const { memberDir, rotation, renew } = await createNode(t, 1)
  await beginRotation(memberDir, rotation)
  /** Lists the holders whose certificates a reader with only the old CA accepts. */
  async function listValidUnderOldCa (): Promise<string[]> {
    await renew()
    const request = { name: 'app', hasCommonName: true, ttlMs: 60_000 }
    const ca = selectIssuer(await readTrust(memberDir), 'application')!
    const certs = {
      peer: await readFile(memberDir.leafFiles().cert, 'utf8'),
      client: await readFile(memberDir.leafFiles('client').cert, 'utf8'),
      application: (await issueClientCertificate({ ...request, ca })).cert
    }
    t.ok(Object.values(certs).every(cert => isIssuedBy(cert, next.cert)))
    return Object.entries(certs).filter(([, cert]) => chainsTo(cert, old.cert)).map(([holder]) => holder)
  }
  t.same(await listValidUnderOldCa(), ['peer', 'client', 'application'])
  for (const phase of ['finishing', 'finished'] as const) {
    await updateRotation(memberDir, current => ({ ...current, phase }))
    t.same(await listValidUnderOldCa(), ['peer', 'application'], phase)
  }
  await rm(memberDir.leafFiles().cert)
  t.same(await listValidUnderOldCa(), ['peer', 'application'], 'a renewal cuts no member off')
  await updateRotation(memberDir, current => ({ ...current, phase: 'complete' }))
  t.same(await listValidUnderOldCa(), [])
})

t.test('a member without the CA keys drops the cross-certificate without a server', async t => {
  const { memberDir, rotation, renew } = await createNode(t, 1)
  await beginRotation(memberDir, rotation)
  await renew()
  await eraseCaKeys(memberDir)
  const withoutKeys = (change: Rotation['etcd']): Rotation['etcd'] =>
    ({ old: { cert: change.old.cert }, next: { ...change.next, key: undefined } })
  const keyless = { etcd: withoutKeys(rotation.etcd), cluster: withoutKeys(rotation.cluster) }
  await writeRotationRecord(memberDir, { ...rotation, ...keyless, phase: 'finishing' })
  await updateRotation(memberDir)
  t.equal(await renew(), undefined)
  t.notOk(chainsTo(await readFile(memberDir.leafFiles('client').cert, 'utf8'), old.cert))
  t.ok(chainsTo(await readFile(memberDir.leafFiles().cert, 'utf8'), old.cert))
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

t.test('a fence from before a rotation stays valid for both of its readers', async t => {
  const { memberDir, member, rotation } = await createNode(t, 1)
  const predecessor = { clusterId: 'aa', ca: old, peerUrls: ['https://m9:2380'], servers: [] }
  await saveRecords(memberDir, member, supersede([predecessor], { ...member, caKey: old.key }, () => 1))
  const store = createMemoryStore()
  await syncFenceState(memberDir, member, store)
  await beginRotation(memberDir, rotation)
  const listStored = async ({ cert }: CertifiedKey): Promise<readonly FenceRecord[]> => {
    const read = await readFenceState(store, member.clusterId, cert)
    return read.ok ? read.value.records : []
  }

  t.match(await syncFenceState(memberDir, member, store), { records: [{ notice: { hasNewCa: true } }] })
  t.equal((await listStored(old)).length, 1, 'etcd keeps the copy for the nodes that have not started')
  await updateRotation(memberDir, current => ({ ...current, phase: 'complete' }))
  await syncFenceState(memberDir, member, store)
  const [record] = await listStored(next)
  t.match(record, { notice: { clusterId: 'aa', hasNewCa: true }, peerUrls: predecessor.peerUrls })
  t.ok(isAuthenticNotice(record!.notice, old.cert))
  t.equal(issueTimeMs(record!.notice), 1, 'a cluster that has served since still refutes it')
})

t.test('abandoning a rotation takes its change of a fence back', async t => {
  const { memberDir, member, rotation } = await createNode(t, 1)
  const predecessor = { clusterId: 'aa', ca: old, peerUrls: [], servers: [] }
  await saveRecords(memberDir, member, supersede([predecessor], { ...member, caKey: old.key }, () => 1))
  await beginRotation(memberDir, rotation)
  await carryOverRecords(memberDir, member)
  await updateRotation(memberDir, current => ({ ...current, phase: 'abandoned' }))
  await carryOverRecords(memberDir, member)
  const [record] = await readSavedRecords(memberDir, member)
  t.ok(isAuthenticRecord(record!, old.cert) && isAuthenticNotice(record!.notice, old.cert))
  t.notOk(record!.notice.hasNewCa)
})

t.test('a start that has waited writes no keys if the member or its CAs have changed meanwhile', async t => {
  const changes: Record<string, (node: TestNode) => Promise<void>> = {
    'it has left': async ({ memberDir, member }) => writeMemberFile(memberDir, { ...member, phase: 'left' }),
    'it has rejoined': async ({ memberDir, member }) => writeMemberFile(memberDir, { ...member, memberId: 'f' }),
    'its keys are erased': async ({ memberDir }) => eraseCaKeys(memberDir),
    'it has other CAs': async ({ memberDir }) => storeCas(memberDir, { ca: next, clusterCa: undefined })
  }
  for (const [name, change] of Object.entries(changes)) {
    const node = await createNode(t, 1)
    await change(node)
    const keys = await readCaKeys(node.memberDir)
    t.equal(await beginRotation(node.memberDir, node.rotation), undefined, name)
    t.same(await readCaKeys(node.memberDir), keys, name)
    t.notOk(existsSync(locateMemberCas(node.memberDir).rotation), name)
  }
})

t.test('of two concurrent starts, the later one learns of the other', async t => {
  const { memberDir, rotation } = await createNode(t, 1)
  await beginRotation(memberDir, rotation)
  t.has(await beginRotation(memberDir, { ...rotation, bearer: 'other' }), { bearer: BEARER })
})

t.test('a server that still runs does not replace its key after an erasure', async t => {
  const { memberDir } = await createNode(t, 1)
  const pki = await loadMemberPki(memberDir, async () => readTrust(memberDir))
  const dataDir = scratchDirectory(t)
  const context = { flags: { dataDir }, host: '127.0.0.1', settings: () => ({}) } as unknown as StartupContext
  await loadApiCertificate(context, pki)
  await eraseCaKeys(memberDir)
  const { key } = apiCertificateFiles(dataDir)
  await rm(key)
  await t.rejects(loadApiCertificate(context, pki), /erased/)
  t.notOk(existsSync(key))
})
