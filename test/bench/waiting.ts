/** Loads a server with joiners that wait behind a learner that never starts. */
import { fork } from 'node:child_process'
import { on } from 'node:events'
import { REASONS } from '../../src/admission/rules/reasons.ts'
import { startCluster } from '../support/etcd.ts'
import type { Teardown, TestCluster } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { createBearerToken, MEMBERS_PATH, startServer } from '../support/server.ts'
import type { TestServer } from '../support/server.ts'
import { until } from '../support/until.ts'
import { measureUsage, percentile, round, sum, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'
import type { LoadOptions, Sample } from './load-generator.ts'

const LOADS = [
  // These joiners ignore Retry-After.
  ...[10, 100, 1_000, 5_000].map(joiners => ({ joiners, intervalMs: 2_500, keepAlive: true })),
  // These obey the Retry-After of a full queue, and pay for a TLS handshake each time.
  { joiners: 5_000, intervalMs: REASONS.QueueFull.retryAfter * 1_000, keepAlive: false }
]
const WARM_UP_MS = 4_000
const DURATION_MS = 10_000

type WaitingRow = Record<'connections', string> & Record<
  | 'joiners' | 'intervalSeconds' | 'requestsPerSecond' | 'p50Ms' | 'p99Ms' | 'errors' | 'cpuPercent' | 'rssMb'
  | 'etcdCallsPerSecond', number
>

export const waiting: Benchmark<WaitingRow> = {
  title: 'Waiting joiners',
  columns: {
    joiners: 'Joiners',
    intervalSeconds: 'Interval (s)',
    connections: 'Connections',
    requestsPerSecond: 'Requests/s',
    p50Ms: 'p50 (ms)',
    p99Ms: 'p99 (ms)',
    errors: 'Errors',
    cpuPercent: 'CPU (%)',
    rssMb: 'RSS (MB)',
    etcdCallsPerSecond: 'etcd calls/s'
  },
  run: async () => withTeardown(async scope => {
    const cluster = await startCluster(scope, { size: 3 })
    const server = await startServer(scope, { flags: [`--etcd-endpoints=${cluster.endpoints.join(',')}`] })
    const token = await createBearerToken(server)
    const blocker = { node: 'never-starts', peerAddress: await freeUrl() }
    await until('the first joiner is admitted', async () =>
      (await server.request('POST', MEMBERS_PATH, token, blocker)).status === 200)
    const rows: WaitingRow[] = []
    for (const load of LOADS) {
      const options = { ...load, port: server.port, token, warmUpMs: WARM_UP_MS, durationMs: DURATION_MS }
      rows.push(await measureLoad(scope, cluster, server, options))
    }
    return rows
  })
}

async function measureLoad (
  scope: Teardown, cluster: TestCluster, server: TestServer, options: LoadOptions
): Promise<WaitingRow> {
  const generator = fork(new URL('load-generator.ts', import.meta.url), [JSON.stringify(options)])
  scope.teardown(() => generator.kill())
  const messages = on(generator, 'message', { close: ['close'] })
  const nextMessage = async (): Promise<unknown> => {
    const message = await messages.next() as IteratorResult<[unknown]>
    if (message.done === true) throw new Error('the load generator failed')
    return message.value[0]
  }

  await nextMessage()
  const startMs = performance.now()
  const [readUsage, callsBefore] = await Promise.all([measureUsage(server.pid), countEtcdCalls(cluster)])
  const samples = await nextMessage() as Sample[]
  const latenciesMs = samples.map(sample => sample.latencyMs)
  const seconds = (performance.now() - startMs) / 1_000
  const [usage, callsAfter] = await Promise.all([readUsage(), countEtcdCalls(cluster)])
  return {
    joiners: options.joiners,
    intervalSeconds: options.intervalMs / 1_000,
    connections: options.keepAlive ? 'reused' : 'new',
    requestsPerSecond: round(latenciesMs.length / seconds),
    p50Ms: round(percentile(latenciesMs, 50), 1),
    p99Ms: round(percentile(latenciesMs, 99), 1),
    errors: samples.filter(({ status }) => status !== 503).length,
    cpuPercent: round(usage.cpuPercent),
    rssMb: usage.rssMb,
    etcdCallsPerSecond: round((callsAfter - callsBefore) / seconds)
  }
}

/** Returns the number of gRPC messages that all members have received, according to their own metrics. */
async function countEtcdCalls ({ endpoints }: TestCluster): Promise<number> {
  const metrics = await Promise.all(endpoints.map(async url => (await fetch(`${url}/metrics`)).text()))
  return sum(metrics.map(text => {
    const samples = [...text.matchAll(/^grpc_server_msg_received_total\{.*\} (\S+)$/gm)]
    if (samples.length === 0) throw new Error('a member does not report grpc_server_msg_received_total')
    return sum(samples.map(([, value]) => Number(value)))
  }))
}
