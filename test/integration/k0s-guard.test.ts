/** The start guard's view of data directories that a real etcd has left behind. */
import { existsSync } from 'node:fs'
import { cp, mkdir, readFile, rename, rm, symlink, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { readBucket } from '../../src/member/storage/database.ts'
import { databasePath, readLocalMember } from '../../src/member/storage/local-member.ts'
import { readWalMetadata } from '../../src/member/storage/wal.ts'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../src/pki/certificates.ts'
import { writePair, writePublic } from '../../src/pki/files.ts'
import { inspectData, inspectMembership, isVerifiablyRemoved } from '../../src/platforms/k0s/facts.ts'
import { startCluster, startMember } from '../support/etcd.ts'
import type { TestMember } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { createRawClient } from '../support/raw-client.ts'
import type { RawClient } from '../support/raw-client.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

const pkiDir = await temporaryDirectory(t)
const certDir = join(pkiDir, 'etcd')
const tls = { ca: join(certDir, 'ca.crt'), cert: join(certDir, 'peer.crt'), key: join(certDir, 'peer.key') }
const ca = await createCa('etcd-ca')
await mkdir(certDir, { recursive: true })
await writePublic(tls.ca, ca.cert)
await writePair(tls, await issueCertificate(ca, { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] }))

/** Creates a k0s data directory with the certificates, and returns the path of its etcd directory. */
async function createEtcdDir (t: Test): Promise<string> {
  const k0sDir = await temporaryDirectory(t)
  await symlink(pkiDir, join(k0sDir, 'pki'))
  return join(k0sDir, 'etcd')
}

async function inspect ({ dataDir }: TestMember): Promise<string> {
  const paths = { k0sDir: dirname(dataDir), etcdDir: dataDir, walDir: join(dataDir, 'member', 'wal') }
  const token = { kind: 'usable', source: 'token', server: 'https://127.0.0.1:9443', ca: '', hash: '' } as const
  return (await inspectData({ paths, token })).kind
}

interface Joined {
  readonly first: TestMember
  readonly client: RawClient
  readonly learner: TestMember
  readonly id: string
}

async function joinLearner (t: Test): Promise<Joined> {
  const { first } = await startCluster(t, { tls })
  const client = createRawClient(t, first.clientUrl, tls)
  const peerUrl = await freeUrl('https')
  await client.client.cluster.memberAdd({ peerURLs: [peerUrl], isLearner: true })
  const initialCluster = [first.initialClusterEntry, `learner=${peerUrl}`]
  const dataDir = await createEtcdDir(t)
  const learner = await startMember(t, { name: 'learner', peerUrl, initialCluster, state: 'existing', tls, dataDir })
  await learner.ready()
  await until('etcd has saved the members in its database', async () => readLocalMember(learner.dataDir))
  const { id } = (await client.list()).find(({ isLearner }) => isLearner)!
  return { first, client, learner, id }
}

t.test('an etcd that never reached its peers leaves nothing that is worth keeping', async t => {
  const [peerUrl, unreachableUrl] = await Promise.all([freeUrl('http'), freeUrl('http')])
  const initialCluster = [`first=${unreachableUrl}`, `joiner=${peerUrl}`]
  const dataDir = await createEtcdDir(t)
  const joiner = await startMember(t, { name: 'joiner', peerUrl, initialCluster, state: 'existing', dataDir })
  await until('etcd has given up', () => joiner.log().includes('cannot fetch cluster info'))
  await joiner.kill9()
  t.ok(existsSync(join(joiner.dataDir, 'member', 'snap', 'db')), 'k0s takes this file as proof of a join')
  t.equal(await inspect(joiner), 'none')
})

t.test('a learner counts as evicted only once a peer confirms it', async t => {
  const { first, client, learner, id } = await joinLearner(t)
  await learner.stop()
  t.equal(await inspect(learner), 'member')
  await client.remove(id)
  await until('the peer confirms the removal', async () => await inspect(learner) === 'evicted')
  await first.kill9()
  t.equal(await inspect(learner), 'member', 'silence is not evidence')
})

t.test('a removal is recognized if the WAL has a directory of its own', async t => {
  const { client, learner, id } = await joinLearner(t)
  await learner.stop()
  const paths = { k0sDir: dirname(learner.dataDir), etcdDir: learner.dataDir, walDir: `${learner.dataDir}-wal` }
  await rename(join(learner.dataDir, 'member', 'wal'), paths.walDir)
  const ids = await readWalMetadata(paths.walDir)
  t.equal(await isVerifiablyRemoved(paths, ids), false)
  await client.remove(id)
  t.ok(await until('the peer confirms the removal', async () => isVerifiablyRemoved(paths, ids)))
  await until('the installer sees the removal', async () => (await inspectMembership(paths)).kind === 'removed')
})

t.test('a former voter keeps its data after its removal, and after losing its WAL', async t => {
  const { client, learner: voter, id } = await joinLearner(t)
  await until('etcd promotes the learner', async () => client.promote(id).then(() => true))
  await until('etcd accepts the removal', async () => client.remove(id).then(() => true))
  await voter.exited
  t.equal(await inspect(voter), 'member')
  await rm(join(voter.dataDir, 'member', 'wal'), { recursive: true })
  t.equal(await inspect(voter), 'database-only')
})

t.test('a stopped voter needs a majority of the other voters, but no learner', async t => {
  const { members } = await startCluster(t, { size: 3, tls })
  const [local, second, third] = members as [TestMember, TestMember, TestMember]
  const client = createRawClient(t, local.clientUrl, tls)
  const peerURLs = [await freeUrl('https')]
  await until('etcd accepts a learner', async () => client.client.cluster.memberAdd({ peerURLs, isLearner: true }))
  await local.stop()
  const k0sDir = dirname(await createEtcdDir(t))
  const paths = { k0sDir, etcdDir: local.dataDir, walDir: join(local.dataDir, 'member', 'wal') }

  await second.kill9()
  t.same(await until('the third voter responds', async () => {
    const membership = await inspectMembership(paths)
    return membership.kind !== 'minority' && membership
  }), { kind: 'viable' }, 'it would complete a majority with a voter that has no quorum now')
  await third.kill9()
  const membership = await inspectMembership(paths)
  t.same(membership.kind === 'minority' && membership.absentUrls.toSorted(), [second.peerUrl, third.peerUrl].sort())
})

t.test('a promoted voter counts, although etcd 3.5.1 to 3.5.19 leave it a learner in the database', async t => {
  const { first, client, learner: voter, id } = await joinLearner(t)
  await until('etcd promotes the learner', async () => client.promote(id).then(() => true))
  await Promise.all([first.stop(), voter.kill9()])
  const walDir = `${await createEtcdDir(t)}-wal`
  const paths = { k0sDir: dirname(walDir), etcdDir: first.dataDir, walDir: join(first.dataDir, 'member', 'wal') }
  const expected = { kind: 'minority', absentUrls: [voter.peerUrl] }
  t.same(await inspectMembership(paths), expected)

  // Gives the database of any version that flaw, in a record of the same length.
  const database = await readFile(databasePath(first.dataDir), 'latin1')
  const flawed = database.replaceAll(/"name":"learner","clientURLs":\["[^"]*"\]/g, fields => {
    return '"isLearner":true'.padEnd(fields.length)
  })
  await writeFile(databasePath(first.dataDir), flawed, 'latin1')
  const members = await readBucket(databasePath(first.dataDir), 'members')
  t.match(members.get(BigInt(id).toString(16))?.toString(), '"isLearner":true')
  await cp(paths.walDir, walDir, { recursive: true })
  await rm(paths.walDir, { recursive: true })
  t.same(await inspectMembership({ ...paths, walDir }), expected, 'also with a --wal-dir')
})
