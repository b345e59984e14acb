/** Measures what the clients of the other members notice while each member of three is restarted in turn. */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { serverMemberDir } from '../../../src/member/state/discovery.ts'
import { connectTo, openWatch, planListeners } from '../../support/clients.ts'
import type { Listeners } from '../../support/clients.ts'
import { startEtcdFromEnvFile } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import type { RawClient } from '../../support/raw-client.ts'
import { RunNode } from '../../support/run-node.ts'
import { until } from '../../support/until.ts'
import { sum, toSecondsRange, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'

/** The mean, for each member. A fixed interval could fall into step with etcd's ticks. */
const WRITE_INTERVAL_MS = 50
/** Outlasts an election, so that a write that is only delayed does not count as failed. */
const WRITE_TIMEOUT_MS = 5_000
/** The writes continue this long after a member has exited, so that they see any election. */
const SETTLE_MS = 2_500
/** The default of `docker stop`. */
const KILL_AFTER_MS = 10_000

interface Host extends Listeners {
  readonly node: RunNode
}

/** Starts a host's member, and returns a function that stops it. */
type Starter = (scope: Teardown, host: Host) => Promise<() => Promise<void>>

interface Restart {
  readonly writes: number
  readonly failed: number
  readonly gapMs: number
  readonly stopMs: number
  readonly leaderChanges: number
}

const METHODS: Readonly<Record<string, Starter>> = {
  'etcd, SIGTERM': startPlainEtcd(),
  'etcd, SIGKILL after 10 s': startPlainEtcd(KILL_AFTER_MS),
  'lockkeeper run': async (_scope, { node, args }) => {
    await node.run(args)
    return async () => node.stop()
  }
}

export const rollingRestart: Benchmark = {
  title: 'Restarting each member of three with open watches, while writing through the other two',
  columns: {
    method: 'Method', leaderChanges: 'Leader changes', writes: 'Writes', failed: 'Failed',
    gapSeconds: 'Longest gap per stop (s)', stopSeconds: 'Stop (s)'
  },
  async run ({ runs }) {
    const rows = []
    for (const [method, start] of Object.entries(METHODS)) {
      const restarts = await withTeardown(async scope => restartAll(scope, start, runs))
      rows.push({
        method,
        leaderChanges: sum(restarts.map(({ leaderChanges }) => leaderChanges)),
        writes: sum(restarts.map(({ writes }) => writes)),
        failed: sum(restarts.map(({ failed }) => failed)),
        gapSeconds: toSecondsRange(restarts.map(({ gapMs }) => gapMs)),
        stopSeconds: toSecondsRange(restarts.map(({ stopMs }) => stopMs))
      })
    }
    return rows
  }
}

function startPlainEtcd (killAfterMs?: number): Starter {
  return async (scope, { node }) => {
    const etcd = await startEtcdFromEnvFile(scope, serverMemberDir(node.dataDir).lastGoodFile)
    return async () => {
      etcd.kill('SIGTERM')
      if (killAfterMs !== undefined) setTimeout(() => etcd.kill('SIGKILL'), killAfterMs).unref()
      await once(etcd, 'exit')
    }
  }
}

/** Creates a cluster, and leaves its members stopped, each with a configuration that plain etcd can start from. */
async function createCluster (scope: Teardown): Promise<Host[]> {
  const hosts: Host[] = []
  for (const node of await RunNode.startCluster(scope, ['a', 'b', 'c'])) {
    const listeners = await planListeners(node)
    await node.stop()
    await node.run(listeners.args)
    hosts.push({ node, ...listeners })
  }
  for (const { node } of hosts) await node.stop()
  return hosts
}

async function restartAll (scope: Teardown, start: Starter, runs: number): Promise<Restart[]> {
  const hosts = await createCluster(scope)
  const members = await Promise.all(hosts.map(async host => {
    return { host, stop: await start(scope, host), etcd: await connectTo(scope, host.node, WRITE_TIMEOUT_MS) }
  }))
  const restarts: Restart[] = []
  for (let run = 0; run < runs; run++) {
    for (const member of members) {
      for (const { etcd } of members) await until('etcd serves', async () => etcd.client.put('key').value('').exec())
      const others = members.filter(other => other !== member).map(({ etcd }) => etcd)
      restarts.push(await withTeardown(async watches => {
        await Promise.all(hosts.flatMap(({ node, urls }) => urls.map(async url => openWatch(watches, node, url))))
        return measureStop(others, member.stop)
      }))
      member.stop = await start(scope, member.host)
    }
  }
  return restarts
}

async function measureStop (others: readonly RawClient[], stop: () => Promise<void>): Promise<Restart> {
  const readTerm = async (): Promise<number> => Number((await others[0]!.client.maintenance.status()).raftTerm)
  const firstTerm = await readTerm()
  const done = new AbortController()
  const writers = others.map(async etcd => writeSteadily(etcd, done.signal))
  const startMs = performance.now()
  await stop()
  const stopMs = performance.now() - startMs
  await sleep(SETTLE_MS)
  done.abort()
  const results = await Promise.all(writers)
  return {
    writes: sum(results.map(({ writes }) => writes)),
    failed: sum(results.map(({ failed }) => failed)),
    gapMs: Math.max(...results.map(({ gapMs }) => gapMs)),
    stopMs,
    leaderChanges: await readTerm() > firstTerm ? 1 : 0
  }
}

/** Writes at random intervals, without retries, and whether or not earlier writes have completed. */
async function writeSteadily (
  { client }: RawClient, signal: AbortSignal
): Promise<Pick<Restart, 'writes' | 'failed' | 'gapMs'>> {
  const writes: Array<Promise<unknown>> = []
  let failed = 0
  let gapMs = 0
  let lastSuccessMs = performance.now()
  function endGap (): void {
    gapMs = Math.max(gapMs, performance.now() - lastSuccessMs)
    lastSuccessMs = performance.now()
  }
  while (!signal.aborted) {
    writes.push(client.put('key').value('value').exec().then(endGap, () => { failed++ }))
    await sleep(Math.random() * 2 * WRITE_INTERVAL_MS)
  }
  endGap()
  await Promise.all(writes)
  return { writes: writes.length, failed, gapMs }
}
