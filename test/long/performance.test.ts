/** Checks the performance targets. Run this suite on an otherwise idle machine. */
import https from 'node:https'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { startCluster, startMember } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { createRawClient } from '../support/raw-client.ts'
import { createBearerToken, joinByPolling, startServer } from '../support/server.ts'
import { until } from '../support/until.ts'

const NODES = ['a', 'b', 'c', 'd']
const RETRY_INTERVAL_MS = 20

const formatSeconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`

/** Retries on any error: etcd rejects membership changes until the cluster is stable and the learner is in sync. */
async function retryUntilSuccess<T> (operation: () => Promise<T>): Promise<T> {
  for (;;) {
    try { return await operation() } catch { await sleep(RETRY_INTERVAL_MS) }
  }
}

t.test('growing from one voter to five takes at most 10% longer than with direct etcd calls', async t => {
  const baseline = await startCluster(t)
  const baselineClient = createRawClient(t, baseline.first.clientUrl)
  const initialCluster = [...baseline.initialCluster]
  const baselineStartMs = performance.now()
  for (const name of NODES) {
    const peerUrl = await freeUrl()
    const { id } = await retryUntilSuccess(() => baselineClient.addLearner(peerUrl))
    initialCluster.push(`${name}=${peerUrl}`)
    await startMember(t, { name, peerUrl, initialCluster: [...initialCluster], state: 'existing' })
    await retryUntilSuccess(() => baselineClient.promote(id))
  }
  const baselineMs = performance.now() - baselineStartMs

  const { first } = await startCluster(t)
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const token = await createBearerToken(server)
  const client = createRawClient(t, first.clientUrl)
  const startMs = performance.now()
  await Promise.all(NODES.map(async node => joinByPolling(t, server, token, node)))
  await until('the cluster has five voters', async () => {
    const members = await client.list(true)
    return members.filter(({ isLearner, name }) => !isLearner && name !== '').length === 5
  })
  const durationMs = performance.now() - startMs
  const ratio = durationMs / baselineMs
  t.comment(`${formatSeconds(durationMs)}, baseline ${formatSeconds(baselineMs)}, ratio ${ratio.toFixed(2)}`)
  t.ok(ratio <= 1.1)
})

t.test('p99 latency is at most 50 ms with 1,000 polling joiners', async t => {
  const server = await startServer(t)
  const token = await createBearerToken(server)
  const agent = new https.Agent({ keepAlive: true, maxSockets: 16, rejectUnauthorized: false })
  t.teardown(() => { agent.destroy() })
  const requestJoin = async (node: string): Promise<number> => new Promise((resolve, reject) => {
    const request = https.request({
      agent,
      host: '127.0.0.1',
      port: server.port,
      method: 'POST',
      path: '/v1beta1/etcd/members',
      headers: { authorization: `Bearer ${token}`, prefer: 'wait=0' }
    }, response => {
      response.resume().on('end', () => resolve(response.statusCode ?? 0))
    })
    request.on('error', reject)
    request.end(JSON.stringify({ node, peerAddress: `https://127.0.0.1:${10_000 + Number(node.slice(1))}` }))
  })
  t.equal(await requestJoin('n0'), 200)
  // Fill the queue and warm up the server's JIT compiler before measuring.
  for (let index = 0; index < 500; index++) await requestJoin(`n${index + 1}`)
  const latenciesMs: number[] = []
  const startMs = performance.now()
  // Each joiner waits up to five seconds, the average Retry-After, between requests.
  await Promise.all(Array.from({ length: 1_000 }, async (_, index) => {
    for (let round = 0; round < 3; round++) {
      await sleep(Math.random() * 5_000)
      const sentAtMs = performance.now()
      const status = await requestJoin(`n${index + 1}`)
      if (status !== 503) throw new Error(`expected status 503, got ${status}`)
      latenciesMs.push(performance.now() - sentAtMs)
    }
  }))
  latenciesMs.sort((a, b) => a - b)
  const p99 = latenciesMs[Math.floor(latenciesMs.length * 0.99)] ?? Infinity
  const median = latenciesMs[latenciesMs.length >> 1]
  t.comment(`${latenciesMs.length} responses in ${formatSeconds(performance.now() - startMs)}: ` +
    `median ${median?.toFixed(1)} ms, p99 ${p99.toFixed(1)} ms`)
  t.ok(p99 <= 50)
})
