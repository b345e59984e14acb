import t from 'tap'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { findEtcd } from '../../src/etcd/process/binary.ts'
import { readDataVersion, readLearners, readOtherPeerUrls, readLocalMember } from '../../src/etcd/storage/local-member.ts'
import { formatMinorVersion } from '../../src/etcd/version.ts'
import { createRawClient } from '../support/raw-client.ts'
import { startCluster, startMember } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { until } from '../support/until.ts'

t.test('a member\'s data says whose it is and who the others are, also of one that was let in later', async t => {
  const { first } = await startCluster(t)
  const etcd = createRawClient(t, first.clientUrl)
  const peerUrl = await freeUrl()
  const { id } = await etcd.addLearner(peerUrl)
  const second = await startMember(t, {
    name: 'm2',
    peerUrl,
    state: 'existing',
    initialCluster: [first.initialClusterEntry, `m2=${peerUrl}`],
    extraArgs: ['--snapshot-count=5']
  })
  await second.ready()
  for (let entry = 0; entry < 20; entry++) await etcd.client.put('key').value(entry)
  const { header } = await etcd.client.cluster.memberList({})
  await second.stop()

  const clusterId = BigInt(header.cluster_id).toString(16)
  const own = {
    id: BigInt(id).toString(16),
    clusterId,
    name: 'm2',
    peerUrls: [peerUrl],
    clientUrls: [second.clientUrl],
    otherPeerUrls: [[first.peerUrl]]
  }
  t.same(await readLocalMember(second.dataDir), own)
  const [log = ''] = await readdir(join(second.dataDir, 'member', 'wal'))
  const logFile = join(second.dataDir, 'member', 'wal', log)
  await writeFile(logFile, (await readFile(logFile, 'latin1')).replaceAll('/attributes', '/forgotten!'), 'latin1')
  t.same(await readLocalMember(second.dataDir), own, 'also when it has run for so long that its log begins later')
  t.equal(await readLocalMember(first.clientUrl), undefined, 'where there is none')
  const found = await findEtcd()
  const minor = found.ok && formatMinorVersion(found.etcd.version)
  t.equal(await readDataVersion(first.dataDir, undefined), minor, 'of which etcd it is')
  t.equal(await readDataVersion(first.dataDir, '3.4'), minor, 'a note may be old')
  t.equal(await readDataVersion(first.dataDir, '3.10'), '3.10', 'the others may have yet to be upgraded')
})

t.test('the data of a running etcd says who is a learner, and its snapshots who has been promoted', async t => {
  const { first } = await startCluster(t, { extraArgs: ['--snapshot-count=5'] })
  const etcd = createRawClient(t, first.clientUrl)
  const peerUrl = await freeUrl()
  const { id } = await etcd.addLearner(peerUrl)
  const initialCluster = [first.initialClusterEntry, `m2=${peerUrl}`]
  const second = await startMember(t, { name: 'm2', peerUrl, state: 'existing', initialCluster })
  await second.ready()
  const learners = async (): Promise<string> => (await readLearners(first.dataDir)).join()
  await until('the learner is noted', async () => await learners() === BigInt(id).toString(16))
  t.same(await readOtherPeerUrls(first.dataDir, BigInt(id).toString(16)), [[first.peerUrl]])

  await until('it is promoted', async () => etcd.promote(id).then(() => true, () => false))
  for (let entry = 0; entry < 20; entry++) await etcd.client.put('key').value(entry)
  await until('no learner is left', async () => await learners() === '')
})
