import { once } from 'node:events'
import { truncate } from 'node:fs/promises'
import { createServer } from 'node:net'
import t from 'tap'
import type { Test } from 'tap'
import type { Settings } from '../../../../../src/config/settings.ts'
import { MIN_ETCD_VERSION } from '../../../../../src/etcd/version.ts'
import { parseExtraFlags, renderFlags } from '../../../../../src/member/etcd/config.ts'
import { findFreePort } from '../../../../../src/member/etcd/free-port.ts'
import { isMetricsPortPending } from '../../../../../src/member/etcd/metrics-port.ts'
import type { JoinEvent } from '../../../../../src/member/events.ts'
import { configureMember } from '../../../../../src/member/join/phases/configure.ts'
import { recoverService } from '../../../../../src/member/join/phases/recover.ts'
import { createEnvFileRunner } from '../../../../../src/member/join/runners/env-file.ts'
import { CLUSTER_CACHE_FILE, writeClusterCache } from '../../../../../src/member/state/cluster-cache.ts'
import { MemberDir } from '../../../../../src/member/state/directory.ts'
import { writeEnvFile } from '../../../../../src/member/state/env-file.ts'
import { readMemberFile } from '../../../../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../../../../src/member/state/member-file.ts'
import { startMember } from '../../../../support/etcd.ts'
import { freeUrl } from '../../../../support/free-url.ts'
import { writeMemberFile } from '../../../../support/member-file.ts'
import { createRawClient } from '../../../../support/raw-client.ts'
import { joinPlatform } from '../../fixtures.ts'
import { collectMalformedFiles } from '../../../support/malformed-files.ts'
import { scratchDirectory } from '../../../../support/scratch.ts'

const QUOTA = 'quota-backend-bytes'
const METRICS_PORT = 'etcd-metrics-port'
const METRICS_FLAG = 'listen-metrics-urls'
const BINARY = { path: '/usr/bin/etcd', version: MIN_ETCD_VERSION, source: 'path' } as const

/** Sets up a service's member that has run with the given settings. */
async function setUp (t: Test, settings: Settings, state: Partial<AdmittedMember> = {}) {
  const memberDir = new MemberDir(scratchDirectory(t))
  const etcdEnvFile = memberDir.join('start.env')
  const events: JoinEvent[] = []
  const onEvent = (event: JoinEvent): void => { events.push(event) }
  const store = async (stored: Settings) => writeClusterCache(memberDir, { settings: stored, servers: [] })
  async function start (...args: string[]) {
    const context = {
      memberDir,
      defaultName: 'm1',
      token: async () => Promise.reject(new Error('no token')),
      isNamed: true,
      extraFlags: parseExtraFlags(args),
      platform: joinPlatform(memberDir),
      runner: createEnvFileRunner(memberDir, onEvent, etcdEnvFile),
      signal: new AbortController().signal,
      onEvent
    }
    const member = await readMemberFile(memberDir) as AdmittedMember
    const prepared = await configureMember(context, { member, stored: member }, undefined, BINARY)
    await context.runner.start(prepared)
    return renderFlags(prepared.config)
  }
  const urls = { peerUrl: await freeUrl(), clientUrl: await freeUrl() }
  await writeMemberFile(memberDir, { node: 'm1', ...urls, phase: 'joined', memberId: 'a', clusterId: 'c', ...state })
  await store(settings)
  const lastGood = await start()
  await writeEnvFile(memberDir.lastGoodFile, BINARY.path, lastGood)
  const fail = async (): Promise<void> => recoverService(joinPlatform(memberDir), etcdEnvFile, onEvent)
  return { memberDir, lastGood, events, store, start, fail }
}

t.test('after a failure with new flags, starts once with the last ones that worked', async t => {
  const { memberDir, lastGood, store, start, fail } = await setUp(t, { [QUOTA]: '4294967296' })
  await store({ [QUOTA]: '8589934592' })
  await start('--snapshot-count=10k')
  await fail()
  t.same(await start('--snapshot-count=10k'), lastGood)
  t.same((await readMemberFile(memberDir))?.failedFlags, { [QUOTA]: '8589934592', 'snapshot-count': '10k' })
  t.equal((await start('--snapshot-count=10k')).get(QUOTA), '8589934592')
})

t.test('a move that fails falls back, even if the cluster lists another URL for the member', async t => {
  const { memberDir, lastGood, start, fail } = await setUp(t, {})
  const member = await readMemberFile(memberDir) as AdmittedMember
  const move = { peerUrl: await freeUrl(), previousPeerUrl: 'http://other.invalid:1', movedFrom: member.peerUrl }
  await writeMemberFile(memberDir, { ...member, ...move })
  await start()
  await fail()
  t.same(await start(), lastGood)
})

t.test('does not fall back if the flags were corrected, or if etcd did not fail', async t => {
  const { start, fail } = await setUp(t, {})
  await start('--snapshot-count=10k')
  await fail()
  t.equal((await start('--snapshot-count=10')).get('snapshot-count'), '10')
  t.equal((await start('--snapshot-count=10')).get('snapshot-count'), '10')
})

t.test('does not blame new flags for a port conflict', async t => {
  const { lastGood, store, start, fail } = await setUp(t, {})
  await store({ [QUOTA]: '8589934592' })
  await start()
  const server = createServer().listen(Number(new URL(lastGood.get('listen-client-urls')!).port), '127.0.0.1')
  await once(server, 'listening')
  await fail().finally(() => server.close())
  t.equal((await start()).get(QUOTA), '8589934592')
})

t.test('keeps the settings that last worked if the cache is damaged', async t => {
  const { memberDir, lastGood, start } = await setUp(t, { [QUOTA]: '8589934592', 'election-timeout': '3000' })
  await truncate(memberDir.join(CLUSTER_CACHE_FILE))
  const warnings = collectMalformedFiles()
  t.same(await start(), lastGood)
  t.match(warnings, [CLUSTER_CACHE_FILE])
})

t.test('does not lower the quota below the size of the database', async t => {
  const { memberDir, store, start } = await setUp(t, { [QUOTA]: '4294967296' })
  const etcd = await startMember(t, { name: 'm1', dataDir: memberDir.join('etcd') })
  await etcd.ready()
  await createRawClient(t, etcd.clientUrl).client.put('key').value(Buffer.alloc(1_200_000))
  await etcd.stop()
  await store({ [QUOTA]: '1000000' })
  t.equal((await start()).get(QUOTA), '4294967296')
  await store({ [QUOTA]: '8000000' })
  t.equal((await start()).get(QUOTA), '8000000', 'preallocated space does not count')
})

t.test('an existing member starts with a warning if an open port is on all interfaces by default', async t => {
  const { events, start } = await setUp(t, {}, { peerUrl: 'http://m1.test:2380', clientUrl: 'http://m1.test:2379' })
  const takeWarnings = (): JoinEvent[] => events.splice(0).filter(({ kind }) => kind === 'warning')
  t.match(takeWarnings(), [{ code: 'AccessFlagsDiffer', message: '--listen-client-urls=http://ADDRESS:2379' }])
  await start('--listen-client-urls=http://127.0.0.1:2379', '--listen-peer-urls=http://127.0.0.1:2380')
  t.strictSame(takeWarnings(), [])
})

async function occupy (t: Test, port: number): Promise<void> {
  const server = createServer(socket => socket.destroy()).listen(port, '127.0.0.1')
  t.teardown(() => { server.close() })
  await once(server, 'listening')
}

t.test('opens the metrics port only by the setting, and only on the addresses of the client port', async t => {
  const { memberDir, lastGood, store, start } = await setUp(t, {})
  const port = await findFreePort()
  const isPending = async (wanted: number | undefined, ...args: string[]): Promise<boolean> =>
    isMetricsPortPending(wanted, (await readMemberFile(memberDir))?.runningFlags ?? {}, parseExtraFlags(args))
  t.notOk(lastGood.has(METRICS_FLAG))
  t.same([await isPending(undefined), await isPending(port)], [false, true])

  await store({ [METRICS_PORT]: String(port) })
  const flags = await start('--listen-client-urls=http://127.0.0.1:2379,http://127.0.0.2:2379,unix://etcd.sock')
  t.equal(flags.get(METRICS_FLAG), `http://127.0.0.1:${port},http://127.0.0.2:${port}`)
  t.same([await isPending(undefined), await isPending(port)], [true, false])

  const ownFlag = `--${METRICS_FLAG}=http://127.0.0.1:9379`
  t.equal((await start(ownFlag)).get(METRICS_FLAG), 'http://127.0.0.1:9379')
  t.same([await isPending(undefined, ownFlag), await isPending(port, ownFlag)], [false, false])
  t.notOk(isMetricsPortPending(undefined, {}, parseExtraFlags([])), 'an upgrade from an older version restarts nothing')
})

t.test('binds the metrics port once on each address', async t => {
  const port = await findFreePort()
  const { start } = await setUp(t, { [METRICS_PORT]: String(port) })
  for (const [first, second, expected] of [
    ['127.0.0.1', '0.0.0.0', '0.0.0.0'], ['0.0.0.0', '[::]', '0.0.0.0'], ['localhost', '127.0.0.1', '127.0.0.1']
  ]) {
    const flags = await start(`--listen-client-urls=http://${first}:2379,http://${second}:2378`)
    t.equal(flags.get(METRICS_FLAG), `http://${expected}:${port}`, `${first} and ${second}`)
  }
})

t.test('starts without a metrics port that it cannot have, also with the last flags that worked', async t => {
  const port = await findFreePort()
  const { memberDir, lastGood, events, store, start, fail } = await setUp(t, { [METRICS_PORT]: String(port) })
  t.ok(lastGood.has(METRICS_FLAG))
  await occupy(t, port)
  t.notOk((await start('--snapshot-count=10k')).has(METRICS_FLAG))
  const warning = events.findLast(({ kind }) => kind === 'warning')
  t.match(warning, { code: 'OptionIgnored', message: `port ${port} is in use` })
  t.equal((await readMemberFile(memberDir))?.runningFlags?.[METRICS_PORT], 'off')

  await fail()
  t.same(await start('--snapshot-count=10k'), new Map([...lastGood].filter(([name]) => name !== METRICS_FLAG)))

  await store({ [METRICS_PORT]: new URL(lastGood.get('listen-peer-urls')!).port })
  t.notOk((await start()).has(METRICS_FLAG), 'its own peer port')
})

t.test('keeps the metrics port of a service whose etcd is running', async t => {
  const port = await findFreePort()
  const { lastGood, start } = await setUp(t, { [METRICS_PORT]: String(port) })
  await occupy(t, port)
  await occupy(t, Number(new URL(lastGood.get('listen-peer-urls')!).port))
  t.same(await start(), lastGood)
})
