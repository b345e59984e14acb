import assert from 'node:assert'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { copyLocalData } from '../../src/cluster/restore/replay.ts'
import type { ReplaySpec } from '../../src/cluster/restore/replay.ts'
import { createEtcdHttpClient } from '../../src/etcd/probe/http-client.ts'
import { formatMinorVersion } from '../../src/etcd/version.ts'
import { findEtcd } from '../../src/member/etcd/binary.ts'
import { fetchHash } from '../../src/member/etcd/hash.ts'
import { MemberDir } from '../../src/member/state/directory.ts'
import { readLastRevision } from '../../src/member/storage/database.ts'
import { readDataVersion, readLocalMember, readOtherPeerUrls } from '../../src/member/storage/local-member.ts'
import { countStoredLearners } from '../../src/member/storage/stored-learners.ts'
import { findTestEtcd, startCluster, startMember } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { createRawClient } from '../support/raw-client.ts'
import { temporaryDirectory } from '../support/server.ts'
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
  t.equal(await countStoredLearners(second.dataDir), 1)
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

/** Erases the records after the one with this text, as if etcd had been killed before it flushed its commit index. */
async function cutWalAfter (dataDir: string, text: string): Promise<void> {
  const walDir = join(dataDir, 'member', 'wal')
  const path = join(walDir, (await readdir(walDir)).find(name => name.endsWith('.wal')) ?? '')
  const segment = await readFile(path)
  const position = segment.indexOf(text)
  let offset = 0
  while (offset < position) offset += 8 + Math.ceil(segment.readUInt32LE(offset) / 8) * 8
  await writeFile(path, segment.subarray(0, offset))
}

t.test('the copy for a restore has the writes above the commit index', async t => {
  const { first } = await startCluster(t, { extraArgs: ['--backend-batch-interval=1h'] })
  const { client } = createRawClient(t, first.clientUrl)
  await client.put('key').value('committed')
  const { header: { revision, cluster_id: clusterId } } = await client.put('key').value('acknowledged')
  const httpClient = createEtcdHttpClient({})
  const request = { peerUrl: first.peerUrl, clusterId: BigInt(clusterId).toString(16), timeoutMs: 10_000 }
  const response = await fetchHash(httpClient, request).finally(httpClient.close)
  process.kill(first.pid, 'SIGKILL')
  await first.exited
  await cutWalAfter(first.dataDir, 'acknowledged')
  const etcdBinary = await findTestEtcd()

  /** Returns the revision of the copy, and the codes of the warnings. */
  async function copy (fields: Partial<ReplaySpec>, binary = etcdBinary): Promise<unknown[]> {
    const memberDir = new MemberDir(await temporaryDirectory(t))
    const spec = { memberDir, sourceDir: first.dataDir, survivors: [], isForced: false, ...fields }
    const identity = { node: 'copy', peerUrl: 'https://127.0.0.1:1', clientUrl: 'https://127.0.0.1:2' }
    const files = { binary, etcdDir: memberDir.join('etcd'), pidFile: memberDir.pidFile, certsFrom: memberDir }
    const args = ['--heartbeat-interval=10', '--election-timeout=50']
    const etcd = { ...files, identity, args, timeoutMs: 60_000, signal: new AbortController().signal }
    const warnings: string[] = []
    const database = await copyLocalData(spec, memberDir, etcd, event => {
      if (event.kind === 'warning') warnings.push(event.code)
    })
    return [await readLastRevision(database), ...warnings]
  }

  assert(response.kind === 'hash')
  const compactRevision = String(response.compactRevision)
  const survivor = { url: 'https://other:2380', revision, compactRevision, hash: response.hash }
  t.strictSame(await copy({ survivors: [survivor] }), [BigInt(revision)], 'like a survivor that has applied them')
  const survivors = [{ ...survivor, hash: '1' }]
  await t.rejects(copy({ survivors }), { code: 'NewerMemberExists' }, 'one with other writes at that revision is newer')
  const compacted = [{ ...survivor, compactRevision: revision, hash: '1' }]
  await t.rejects(copy({ survivors: compacted }), { code: 'NewerMemberExists' }, 'so is one with a later compaction')
  t.strictSame(await copy({ survivors, isForced: true }), [BigInt(revision), 'NewerMemberExists'])

  const failsOnce = join(await temporaryDirectory(t), 'etcd')
  await writeFile(failsOnce, `#!/bin/sh\nmkdir "$0.failed" && exit 1\nexec ${etcdBinary} "$@"\n`, { mode: 0o755 })
  t.strictSame(await copy({}, failsOnce), [BigInt(revision) - 1n, 'WalNotReplayed'], 'or else the committed writes')
})
