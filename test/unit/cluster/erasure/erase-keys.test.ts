import { existsSync } from 'node:fs'
import { once } from 'node:events'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import type { Test } from 'tap'
import { eraseKeysAfterLeaving } from '../../../../src/cluster/erasure/erase-keys.ts'
import { findKeys, readStateFiles } from '../../../../src/cluster/erasure/key-files.ts'
import { createKeyProof, isAuthenticProof, KEY_PROOF_PATH } from '../../../../src/cluster/erasure/key-proof.ts'
import type { KeyProof, KeyStatement } from '../../../../src/cluster/erasure/key-proof.ts'
import { createKeyProofRoute } from '../../../../src/cluster/erasure/key-proof-route.ts'
import { hexId } from '../../../../src/lib/etcd.ts'
import { writeClusterCache } from '../../../../src/member/state/cluster-cache.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile, updateMembership } from '../../../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import { beginRotation, readRotation, updateRotation } from '../../../../src/member/state/rotation-file.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { writePair, writeSecret } from '../../../../src/pki/files.ts'
import { clusterCaFiles, locateMemberCas } from '../../../../src/pki/trust/layout.ts'
import { readCaKeys } from '../../../../src/pki/trust/member-store.ts'
import { createTestApp } from '../../../support/app.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { voter } from '../../../support/views.ts'
import { ca, member, otherCa } from '../../member/fixtures.ts'
import { createNode, ETCD_CA } from '../rotation/helpers.ts'

const LEFT = { phase: 'left', memberId: '1', clusterId: 'a', standalone: true } as const
const STATEMENT: KeyStatement = { clusterId: 'a', holderId: '2', memberIds: ['2', '3'] }
const KEYS = [ca.key, otherCa.key]
const NONCE = '0'.repeat(32)

t.test('a proof covers every key, the nonce and the statement', async t => {
  const proof = createKeyProof(STATEMENT, NONCE, KEYS)
  t.ok(isAuthenticProof(proof, NONCE, KEYS))
  t.ok(isAuthenticProof(proof, NONCE, [ca.key]), 'after an interrupted erasure')
  t.notOk(isAuthenticProof(proof, '1'.repeat(32), KEYS), 'a replay')
  t.notOk(isAuthenticProof(createKeyProof(STATEMENT, NONCE, [ca.key]), NONCE, KEYS), 'a key is missing there')
  t.notOk(isAuthenticProof(proof, NONCE, []), 'nothing authenticates it')
  t.notOk(isAuthenticProof(proof, NONCE, [ca.key, 'damaged']))
  for (const change of [{ clusterId: 'b' }, { holderId: '3' }, { memberIds: ['2'] }]) {
    t.notOk(isAuthenticProof({ ...proof, ...change }, NONCE, KEYS), Object.keys(change).join())
  }
})

async function createHost (t: Test, fields: Partial<AdmittedMember>): Promise<MemberDir> {
  const memberDir = new MemberDir(scratchDirectory(t))
  await writeMemberFile(memberDir, { ...member, standalone: true, ...fields })
  await writePair(locateMemberCas(memberDir).etcd, ca)
  await writePair(clusterCaFiles(locateMemberCas(memberDir).clusterDir), otherCa)
  await writePair(memberDir.leafFiles(), ca)
  return memberDir
}

t.test('the files are erased only after an authentic proof', async t => {
  let peerKeys = [ca.key]
  const server = createServer(ca, (request, response) => {
    response.end(JSON.stringify(createKeyProof(STATEMENT, request.url?.slice(-32) ?? '', peerKeys)))
  }).listen(0, '127.0.0.1')
  t.teardown(() => server.close())
  await once(server, 'listening')
  const memberDir = await createHost(t, { ...LEFT, phase: 'joined', server: { urls: [], ca: ca.cert } })
  const servers = [`https://127.0.0.1:${(server.address() as AddressInfo).port}`]
  await writeClusterCache(memberDir, { settings: {}, servers })
  await writeSecret(locateMemberCas(memberDir).rotation, '')
  const cas = locateMemberCas(memberDir)
  const files = [cas.rotation, cas.etcd.key, cas.clusterDir, memberDir.leafFiles().key]

  t.match(await eraseKeysAfterLeaving(memberDir), [/^Kept/, /keeps its access/])
  t.same(files.filter(existsSync), files)
  peerKeys = KEYS
  await writeSecret(memberDir.join('backups', 'old.tar.gz'), '')
  await writeSecret(`${locateMemberCas(memberDir).etcd.key}.aside-1`, (await createCa('etcd-ca')).key)
  t.match(await eraseKeysAfterLeaving(memberDir), [/^Erased/, /^Other keys/, /other archives/, /keeps its access/])
  t.same(files.filter(existsSync), [])
  t.match(await readMemberFile(memberDir), { phase: 'left' })
})

t.test('a server gives a proof only while its member is a voter', async t => {
  const holderId = hexId(voter('m1').id)
  const etcd = { endpoint: member.clientUrl, ca: '/ca', cert: '/cert', key: '/key' }
  const memberDir = await createHost(t, { memberId: holderId, etcd })
  const { app, cluster } = await createTestApp(t, {}, { plugins: [createKeyProofRoute(memberDir)] })
  const url = `${KEY_PROOF_PATH}?nonce=${NONCE}`
  const proof = (await app.inject(url)).json<KeyProof>()
  t.match(proof, { holderId, memberIds: [holderId] })
  t.ok(isAuthenticProof(proof, NONCE, KEYS))
  t.match(await app.inject(`${url}0`), { statusCode: 400 })
  cluster.members = [voter('m2')]
  t.match(await app.inject(url), { statusCode: 404 })
})

t.test('the only node that has started a rotation erases the old and the new keys when it leaves', async t => {
  const { memberDir, member, rotation } = await createNode(t, 1)
  const oldKeys = await readCaKeys(memberDir)
  let peerKeys = [otherCa.key]
  const server = createServer(ca, (request, response) => {
    const statement = { ...STATEMENT, clusterId: member.clusterId }
    response.end(JSON.stringify(createKeyProof(statement, request.url?.slice(-32) ?? '', peerKeys)))
  }).listen(0, '127.0.0.1')
  t.teardown(() => server.close())
  await once(server, 'listening')
  const servers = [`https://127.0.0.1:${(server.address() as AddressInfo).port}`]
  await beginRotation(memberDir, { ...rotation, servers })
  await writeClusterCache(memberDir, { settings: {}, servers })
  await updateMembership(memberDir, member, current => ({ ...current, phase: 'left' }))
  await writeSecret(`${locateMemberCas(memberDir).etcd.key}.aside-1`, ETCD_CA.next.key)

  t.match(await eraseKeysAfterLeaving(memberDir), [/^Kept/])
  t.has(await readRotation(memberDir), { phase: 'started' })
  peerKeys = oldKeys
  t.match(await eraseKeysAfterLeaving(memberDir), [/^Erased/])
  t.same((await readStateFiles(memberDir)).filter(({ text }) => findKeys(text).length > 0), [])
})

t.test('a server that has started a rotation proves the old keys too, until it finishes', async t => {
  const { memberDir, member, rotation } = await createNode(t, 1)
  const oldKeys = await readCaKeys(memberDir)
  const memberId = hexId(voter('m1').id)
  await writeMemberFile(memberDir, { ...member, memberId })
  await beginRotation(memberDir, { ...rotation, memberId })
  const { app } = await createTestApp(t, {}, { plugins: [createKeyProofRoute(memberDir)] })
  const proves = async (keys: readonly string[]): Promise<boolean> =>
    isAuthenticProof((await app.inject(`${KEY_PROOF_PATH}?nonce=${NONCE}`)).json<KeyProof>(), NONCE, keys)
  t.ok(await proves([...oldKeys, ETCD_CA.next.key]))
  await updateRotation(memberDir, current => ({ ...current, phase: 'finishing' }))
  t.notOk(await proves(oldKeys))
})
