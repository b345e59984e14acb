import { existsSync, statSync } from 'node:fs'
import t from 'tap'
import { createClusterPki } from '../../../../src/member/certificates/cluster-pki.ts'
import { findMemberCas, storeCas } from '../../../../src/member/state/certificates.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { readPair } from '../../../../src/pki/files.ts'
import { loadMemberPki } from '../../../../src/pki/server-pki.ts'
import { listCrashStates } from '../../../support/flushes.ts'

t.test('a server loads the cluster\'s CAs from a member that received the CA keys', async t => {
  const memberDir = new MemberDir(t.testdir())
  const { etcdCa, clusterCa } = await createClusterPki()
  t.equal(findMemberCas(memberDir), undefined)

  await storeCas(memberDir, { ca: etcdCa, clusterCa })
  for (const key of ['ca.key', 'cluster/ca.key', 'cluster/sa.key']) {
    t.equal(statSync(memberDir.join('pki', key)).mode & 0o777, 0o600, key)
  }
  const pki = await loadMemberPki(findMemberCas(memberDir)!)
  t.same(pki.serverCa, clusterCa, 'one token works with all servers')
  t.same(await pki.caFiles.readClusterCa(), clusterCa)
  t.same(await pki.caFiles.readEtcdCa(), etcdCa)

  await storeCas(memberDir, { ca: etcdCa, clusterCa: undefined })
  t.same((await loadMemberPki(findMemberCas(memberDir)!)).serverCa, etcdCa, 'falls back to the etcd CA')
})

t.test('keeps the CA key during recovery from data loss, but not on a new join', async t => {
  const memberDir = new MemberDir(t.testdir())
  const files = memberDir.caFiles
  const ca = await createCa('etcd-ca')
  const withoutKey = { ca: { cert: ca.cert, key: undefined }, clusterCa: undefined }
  await storeCas(memberDir, { ca, clusterCa: undefined })
  await storeCas(memberDir, withoutKey, { isRecovery: true })
  t.same(await readPair(files), ca)
  await storeCas(memberDir, withoutKey)
  t.equal(existsSync(files.cert), true)
  t.equal(existsSync(files.key), false)
})

t.test('a power failure loses no key that is being granted again', async t => {
  const memberDir = new MemberDir(t.testdir())
  const { etcdCa, clusterCa } = await createClusterPki()
  const store = async (): Promise<void> => storeCas(memberDir, { ca: etcdCa, clusterCa })
  await store()
  for (const path of await listCrashStates(t, memberDir.path, store)) {
    const { caFiles } = await loadMemberPki(findMemberCas(new MemberDir(path))!)
    t.same(await caFiles.readClusterCa(), clusterCa)
  }
})
