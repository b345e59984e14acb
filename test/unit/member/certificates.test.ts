import { existsSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { clusterPkiPath, memberCaFiles, storeCas } from '../../../src/member/certificates.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { readPair } from '../../../src/pki/files.ts'
import { loadServerPki } from '../../../src/pki/server-pki.ts'

t.test('a server replica loads the first server\'s CAs from a member that received the CA keys', async t => {
  const root = t.testdir()
  const memberDir = join(root, 'member')
  const { serverCa, caFiles } = await loadServerPki(join(root, 'first'), undefined, undefined)
  const granted = { ca: await caFiles.readEtcdCa(), clusterCa: await caFiles.readClusterCa() }
  const receivedCas = { etcdCa: memberCaFiles(memberDir), clusterPkiDir: clusterPkiPath(memberDir) }
  const loadReplicaPki = async () => loadServerPki(join(root, 'replica'), undefined, { access: {}, receivedCas })

  await storeCas(memberDir, granted)
  const replica = await loadReplicaPki()
  t.match(replica.serverCa, serverCa, 'one token works with both servers')
  t.same(await replica.caFiles.readClusterCa(), granted.clusterCa)
  t.same(await replica.caFiles.readEtcdCa(), granted.ca)

  await storeCas(memberDir, { ...granted, clusterCa: undefined })
  t.same((await loadReplicaPki()).serverCa, granted.ca, 'falls back to the etcd CA if there is no cluster CA')
})

t.test('keeps the CA key during recovery from data loss, but not on a new join', async t => {
  const dataDir = t.testdir()
  const files = memberCaFiles(dataDir)
  const ca = await createCa('etcd-ca')
  const withoutKey = { ca: { cert: ca.cert, key: undefined }, clusterCa: undefined }
  await storeCas(dataDir, { ca, clusterCa: undefined })
  await storeCas(dataDir, withoutKey, { isRecovery: true })
  t.same(await readPair(files), ca)
  await storeCas(dataDir, withoutKey)
  t.equal(existsSync(files.cert), true)
  t.equal(existsSync(files.key), false)
})
