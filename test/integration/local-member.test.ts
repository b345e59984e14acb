import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { formatMinorVersion } from '../../src/etcd/version.ts'
import { findEtcd } from '../../src/member/etcd/binary.ts'
import { readDataVersion, readLocalMember, readOtherPeerUrls } from '../../src/member/storage/local-member.ts'
import { startCluster, startMember } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { createRawClient } from '../support/raw-client.ts'
import { until } from '../support/until.ts'

t.test('reads the identity, peers and etcd version of a joined member from its data', async t => {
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
  const expected = {
    id: BigInt(id).toString(16),
    clusterId,
    name: 'm2',
    peerUrls: [peerUrl],
    clientUrls: [second.clientUrl],
    otherPeerUrls: [[first.peerUrl]],
    otherClientUrls: [first.clientUrl]
  }
  t.same(await readLocalMember(second.dataDir), expected)
  const [segment = ''] = await readdir(join(second.dataDir, 'member', 'wal'))
  const segmentPath = join(second.dataDir, 'member', 'wal', segment)
  const content = await readFile(segmentPath, 'latin1')
  await writeFile(segmentPath, content.replaceAll('/attributes', '/forgotten!'), 'latin1')
  t.same(await readLocalMember(second.dataDir), expected, 'falls back to snapshots if the WAL lacks the attributes')
  t.equal(await readLocalMember(first.clientUrl), undefined, 'returns undefined if there is no data')
  const lookup = await findEtcd()
  const minorVersion = lookup.ok && formatMinorVersion(lookup.etcd.version)
  t.equal(await readDataVersion(first.dataDir), minorVersion, 'reads the cluster version')
})

t.test('the data of a cluster in which one member has never started has no version', async t => {
  const peerUrls = await Promise.all([freeUrl(), freeUrl(), freeUrl()])
  const initialCluster = peerUrls.map((url, index) => `m${index}=${url}`)
  const members = await Promise.all(peerUrls.slice(0, 2).map(async (peerUrl, index) => {
    return startMember(t, { name: `m${index}`, peerUrl, initialCluster })
  }))
  const first = members[0]!
  await first.waitForLog(/set (the )?initial cluster version/)
  await first.stop()
  t.equal(await readDataVersion(first.dataDir), undefined)
})

t.test('reads the other members\' peer URLs from a running etcd', async t => {
  const { first } = await startCluster(t)
  const etcd = createRawClient(t, first.clientUrl)
  const peerUrl = await freeUrl()
  const { id } = await etcd.addLearner(peerUrl)
  const initialCluster = [first.initialClusterEntry, `m2=${peerUrl}`]
  const second = await startMember(t, { name: 'm2', peerUrl, state: 'existing', initialCluster })
  await second.ready()
  await until('the database lists both members', async () => (await readOtherPeerUrls(first.dataDir, '')).length === 2)
  t.same(await readOtherPeerUrls(first.dataDir, BigInt(id).toString(16)), [[first.peerUrl]])
})
