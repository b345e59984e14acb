/** The figures that the product is held to. For a machine that has nothing else to do. */
import t from 'tap'
import https from 'node:https'
import { setTimeout as pause } from 'node:timers/promises'
import { freeUrl } from '../support/free-url.ts'
import { createRawClient } from '../support/raw-client.ts'
import { startCluster, startMember } from '../support/etcd.ts'
import { createBearerToken, joinByPolling, startServer } from '../support/server.ts'
import { until } from '../support/until.ts'

const NODES = ['a', 'b', 'c', 'd']
const RETRY_MS = 20

async function insist<T> (work: () => Promise<T>): Promise<T> {
  for (;;) {
    try { return await work() } catch { await pause(RETRY_MS) }
  }
}

t.test('growing from one voter to five takes at most a tenth longer than etcd itself needs', async t => {
  const bare = await startCluster(t)
  const etcd = createRawClient(t, bare.first.clientUrl)
  const initialCluster = [...bare.initialCluster]
  const bareBeganMs = performance.now()
  for (const name of NODES) {
    const peerUrl = await freeUrl()
    const { id } = await insist(() => etcd.addLearner(peerUrl))
    initialCluster.push(`${name}=${peerUrl}`)
    await startMember(t, { name, peerUrl, initialCluster: [...initialCluster], state: 'existing' })
    await insist(() => etcd.promote(id))
  }
  const bareMs = performance.now() - bareBeganMs

  const { first } = await startCluster(t)
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const token = await createBearerToken(server)
  const truth = createRawClient(t, first.clientUrl)
  const beganMs = performance.now()
  await Promise.all(NODES.map(async node => joinByPolling(t, server, token, node)))
  await until('there are five voters', async () => {
    const members = await truth.list(true)
    return members.filter(({ isLearner, name }) => !isLearner && name !== '').length === 5
  })
  const ms = performance.now() - beganMs
  t.comment(`${(ms / 1000).toFixed(1)} s, etcd alone ${(bareMs / 1000).toFixed(1)} s: ${(ms / bareMs).toFixed(2)}`)
  t.ok(ms / bareMs <= 1.1)
})

t.test('of a thousand joiners that poll, 99 of 100 are answered within 50 ms', async t => {
  const server = await startServer(t)
  const token = await createBearerToken(server)
  const agent = new https.Agent({ keepAlive: true, maxSockets: 16, rejectUnauthorized: false })
  t.teardown(() => { agent.destroy() })
  const ask = async (node: string): Promise<number> => new Promise((resolve, reject) => {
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
  t.equal(await ask('n0'), 200)
  // Not measured: the first requests fill the line, and meet a server whose code is not compiled yet.
  for (let warming = 0; warming < 500; warming++) await ask(`n${warming + 1}`)
  const times: number[] = []
  const beganMs = performance.now()
  // Each asks about every five seconds, the average Retry-After.
  await Promise.all(Array.from({ length: 1_000 }, async (_, at) => {
    for (let round = 0; round < 3; round++) {
      await pause(Math.random() * 5_000)
      const sentMs = performance.now()
      if (await ask(`n${at + 1}`) !== 503) throw new Error('let in')
      times.push(performance.now() - sentMs)
    }
  }))
  times.sort((a, b) => a - b)
  const p99 = times[Math.floor(times.length * 0.99)] ?? Infinity
  const median = times[times.length >> 1]
  t.comment(`${times.length} answers in ${((performance.now() - beganMs) / 1000).toFixed(1)} s: ` +
    `median ${median?.toFixed(1)} ms, p99 ${p99.toFixed(1)} ms`)
  t.ok(p99 <= 50)
})
