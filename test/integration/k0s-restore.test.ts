/** Checks the data that a restore gives a k0s controller, on real etcd. test/long/k0s/survivor.test.ts runs k0s. */
import assert from 'node:assert'
import { join } from 'node:path'
import t from 'tap'
import { readLogEnd } from '../../src/member/storage/wal.ts'
import { replaceData, stageCopy } from '../../src/platforms/k0s/restore-data.ts'
import { findTestEtcd, startCluster } from '../support/etcd.ts'
import { createRawClient } from '../support/raw-client.ts'
import { until } from '../support/until.ts'

/** Keeps a leader in office for a while after it has lost its follower, and lets it propose any removal. */
const FLAGS = ['--election-timeout=5000', '--strict-reconfig-check=false']
const BLOCKING_KEYS = ['/lockkeeper/maintenance', '/lockkeeper/lock']

t.test('a leader that could commit neither a write nor its own removal serves alone, with that write', async t => {
  const { first, members } = await startCluster(t, { size: 2, extraArgs: FLAGS })
  const { client, list } = createRawClient(t, first.clientUrl)
  for (const key of BLOCKING_KEYS) await client.put(key).value('{}')
  const { leader: leaderId } = await client.maintenance.status()
  const leaderName = (await list()).find(({ id }) => id === leaderId)?.name
  const survivor = members.find(({ name }) => name === leaderName)
  const lost = members.find(({ name }) => name !== leaderName)
  assert(survivor !== undefined && lost !== undefined)
  const etcdDir = survivor.dataDir
  const leader = createRawClient(t, survivor.clientUrl)
  await lost.kill9()
  for (const propose of [async () => leader.client.put('last').value('kept'), async () => leader.remove(leaderId)]) {
    const { index } = await readLogEnd(etcdDir)
    propose().catch(() => undefined)
    await until('the entry is in the WAL', async () => (await readLogEnd(etcdDir)).index > index)
  }
  await survivor.kill9()

  const paths = { k0sDir: etcdDir, etcdDir, walDir: join(etcdDir, 'member', 'wal') }
  const warnings: string[] = []
  await stageCopy(paths, await findTestEtcd(), [], {
    signal: new AbortController().signal,
    onEvent: event => { if (event.kind === 'warning') warnings.push(event.message) }
  })
  await replaceData(paths)
  survivor.restart()
  await survivor.ready()

  const restored = createRawClient(t, survivor.clientUrl)
  t.strictSame(warnings, [])
  t.equal(await restored.client.get('last').string(), 'kept')
  t.has(await restored.list(), { length: 1, 0: { id: leaderId, name: leaderName, peerUrls: [survivor.peerUrl] } })
  for (const key of BLOCKING_KEYS) t.equal(await restored.client.get(key).string(), null, key)
})
