/** Loads a server with joiners that wait behind a learner that never starts, and a bare server likewise. */
import { fork } from 'node:child_process'
import type { ChildProcess } from 'node:child_process'
import { on } from 'node:events'
import { REASONS } from '../../../src/lib/reasons.ts'
import { createCa, issueCertificate } from '../../../src/pki/certificates.ts'
import { serverTlsOptions } from '../../../src/pki/tls.ts'
import { startCluster } from '../../support/etcd.ts'
import type { Teardown, TestCluster } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { createBearerToken, MEMBERS_PATH, startServer } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { interleave, measureUsage, median, percentile, round, sum, toRange, withTeardown } from './benchmark.ts'
import type { Benchmark, ProcessUsage, Range } from './benchmark.ts'
import type { LoadOptions, LoadResult, RecordedResponse } from './load-generator.ts'

const LOADS = [
  // These joiners ignore Retry-After.
  ...[10, 100, 1_000, 5_000].map(joiners => ({ joiners, intervalMs: 2_500, keepAlive: true })),
  // These obey the Retry-After of a full queue, and pay for a TLS handshake each time.
  { joiners: 5_000, intervalMs: REASONS.QueueFull.retryAfter * 1_000, keepAlive: false }
]
const WARM_UP_MS = 3_000
const DURATION_MS = 8_000

type Load = typeof LOADS[number]

type WaitingRow = Record<'connections' | 'server', string> & Record<'p50Ms' | 'p99Ms', Range> &
  Record<'joiners' | 'intervalSeconds' | 'requestsPerSecond' | 'errors' | 'cpuPercent' | 'rssMb', number> &
  Record<'etcdCallsPerSecond', number | ''>

interface Target {
  readonly name: string
  readonly pid: number
  readonly port: number
  /** Undefined if the server does not use etcd. */
  readonly cluster?: TestCluster
}

interface LoadRun extends LoadResult, ProcessUsage {
  readonly seconds: number
  readonly etcdCalls: number
}

export const waiting: Benchmark<WaitingRow> = {
  title: 'Waiting joiners',
  columns: {
    joiners: 'Joiners',
    intervalSeconds: 'Interval (s)',
    connections: 'Connections',
    server: 'Server',
    requestsPerSecond: 'Requests/s',
    p50Ms: 'p50 (ms)',
    p99Ms: 'p99 (ms)',
    errors: 'Errors',
    cpuPercent: 'CPU (%)',
    rssMb: 'RSS (MB)',
    etcdCallsPerSecond: 'etcd calls/s'
  },
  run: async ({ runs }) => withTeardown(async scope => {
    const cluster = await startCluster(scope, { size: 3 })
    // The learner must not be evicted before the last run.
    const flags = [`--etcd-endpoints=${cluster.endpoints.join(',')}`, '--start-timeout=24h']
    const server = await startServer(scope, { flags })
    const token = await createBearerToken(server)
    const blocker = { node: 'never-starts', peerAddress: await freeUrl() }
    await until('the first joiner is admitted', async () =>
      (await server.request('POST', MEMBERS_PATH, token, blocker)).status === 200)
    const ours: Target = { name: 'Lockkeeper', pid: server.pid, port: server.port, cluster }
    const bare = await startBareServer(scope)
    const rows: WaitingRow[] = []
    for (const load of LOADS) {
      const measured = await interleave(runs, [ours, bare], async target => {
        const options = { ...load, port: target.port, token, warmUpMs: WARM_UP_MS, durationMs: DURATION_MS }
        const run = await measureLoad(scope, target, options)
        if (target === ours) await bare.respondWith(run.response)
        return run
      })
      rows.push(...measured.map(([target, loadRuns]) => summarize(load, target, loadRuns)))
    }
    return rows
  })
}

async function startBareServer (
  scope: Teardown
): Promise<Target & { respondWith: (response: RecordedResponse) => Promise<void> }> {
  const pair = await issueCertificate(await createCa('bench'), { commonName: 'bare', names: [], usages: ['server'] })
  const args = [JSON.stringify(serverTlsOptions(pair))]
  const child = fork(new URL('bare-server.mjs', import.meta.url), args, { execArgv: [] })
  const nextMessage = receiveFrom(scope, child, 'the bare server')
  return {
    name: 'bare Fastify',
    pid: child.pid!,
    port: await nextMessage() as number,
    async respondWith (response) {
      child.send(response)
      await nextMessage()
    }
  }
}

/** Returns a function that waits for the next message of a process. The process is stopped at teardown. */
function receiveFrom (scope: Teardown, child: ChildProcess, name: string): () => Promise<unknown> {
  scope.teardown(() => child.kill())
  const messages = on(child, 'message', { close: ['close'] })
  return async () => {
    const message = await messages.next() as IteratorResult<[unknown]>
    if (message.done === true) throw new Error(`${name} failed`)
    return message.value[0]
  }
}

async function measureLoad (scope: Teardown, { pid, cluster }: Target, options: LoadOptions): Promise<LoadRun> {
  const generator = fork(new URL('load-generator.ts', import.meta.url), [JSON.stringify(options)])
  const nextMessage = receiveFrom(scope, generator, 'the load generator')
  const endpoints = cluster?.endpoints ?? []
  await nextMessage()
  const startMs = performance.now()
  const [readUsage, callsBefore] = await Promise.all([measureUsage(pid), countEtcdCalls(endpoints)])
  const result = await nextMessage() as LoadResult
  const seconds = (performance.now() - startMs) / 1_000
  const [usage, callsAfter] = await Promise.all([readUsage(), countEtcdCalls(endpoints)])
  return { ...result, ...usage, seconds, etcdCalls: callsAfter - callsBefore }
}

/** Errors are summed over all runs. The other figures without a range are medians. */
function summarize (load: Load, { name, cluster }: Target, runs: readonly LoadRun[]): WaitingRow {
  const medianOf = (figure: (run: LoadRun) => number): number => round(median(runs.map(figure)))
  const latencyAt = (rank: number): Range =>
    toRange(runs.map(({ samples }) => percentile(samples.map(sample => sample.latencyMs), rank)), 1)
  return {
    joiners: load.joiners,
    intervalSeconds: load.intervalMs / 1_000,
    connections: load.keepAlive ? 'reused' : 'new',
    server: name,
    requestsPerSecond: medianOf(run => run.samples.length / run.seconds),
    p50Ms: latencyAt(50),
    p99Ms: latencyAt(99),
    errors: runs.flatMap(run => run.samples).filter(({ status }) => status !== 503).length,
    cpuPercent: medianOf(run => run.cpuPercent),
    rssMb: medianOf(run => run.rssMb),
    etcdCallsPerSecond: cluster === undefined ? '' : medianOf(run => run.etcdCalls / run.seconds)
  }
}

/** Returns the number of gRPC messages that all members have received, according to their own metrics. */
async function countEtcdCalls (endpoints: readonly string[]): Promise<number> {
  const metrics = await Promise.all(endpoints.map(async url => (await fetch(`${url}/metrics`)).text()))
  return sum(metrics.map(text => {
    const samples = [...text.matchAll(/^grpc_server_msg_received_total\{.*\} (\S+)$/gm)]
    if (samples.length === 0) throw new Error('a member does not report grpc_server_msg_received_total')
    return sum(samples.map(([, value]) => Number(value)))
  }))
}
