/** Tests the join API beside a stand-in for k0s, under faults that are impractical to cause on real k0s. */
import t from 'tap'
import { startMember } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { joinAsK0s, startK0s, startK0sServer } from '../../support/k0s.ts'
import { createRawClient } from '../../support/raw-client.ts'
import type { RawClient } from '../../support/raw-client.ts'
import { lockkeeper, MEMBERS_PATH } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const YEAR_MS = 365 * 24 * 3_600_000
/** The bearer token inside the first join token that a test controller creates. */
const FIRST_BEARER_TOKEN = 'ctrl01.0123456789abcdef'

async function waitForStartedVoters (etcd: RawClient, count: number): Promise<void> {
  await until(`the cluster has ${count} voters`, async () => {
    const members = await etcd.list(true)
    return members.length === count && members.every(({ isLearner, name }) => !isLearner && name !== '')
  })
}

t.test('admits a controller after k0s restarts with new certificates', async t => {
  const k0s = await startK0s(t)
  const server = await startK0sServer(t, k0s)
  const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
  k0s.kubernetes.responseStatus = 503
  await k0s.etcd.stop()
  await k0s.renewCertificates()
  await until('the server is not ready', async () => (await server.request('GET', '/readyz')).status === 503)
  const request = { node: 'x', peerAddress: 'https://127.0.0.1:1' }
  const { status } = await server.request('POST', MEMBERS_PATH, FIRST_BEARER_TOKEN, request)
  t.equal(status, 503, 'the outage is not reported as an authentication failure')
  k0s.etcd.restart()
  k0s.kubernetes.responseStatus = 200
  await joinAsK0s(t, k0s, token, 'controller-2')
  await waitForStartedVoters(createRawClient(t, k0s.etcd.clientUrl, k0s.etcdTls), 2)
  await server.waitForLog({ event: 'certificate-reloaded' }, /etcd/)
})

t.test('reports expired certificates and recovers without a restart once they are renewed', async t => {
  const k0s = await startK0s(t)
  const server = await startK0sServer(t, k0s)
  await k0s.renewCertificates(new Date(Date.now() - 2 * YEAR_MS))
  // Restart etcd, because only new connections use the expired certificates.
  await k0s.etcd.stop()
  k0s.etcd.restart()
  await until('/readyz reports the expired certificate', async () => {
    const { text } = await server.request('GET', '/readyz?verbose')
    return text.includes('certificate has expired')
  })
  await server.waitForLog({ event: 'etcd-unavailable' }, /certificate has expired/)
  await k0s.renewCertificates()
  await until('the server is ready', async () => (await server.request('GET', '/readyz')).status === 200)
})

t.test('evicts and reports a controller that bootstrapped its own cluster, then admits the next joiner', async t => {
  const k0s = await startK0s(t)
  const server = await startK0sServer(t, k0s)
  const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
  const peerUrl = await freeUrl('https')
  const request = { node: 'controller-2', peerAddress: peerUrl }
  const { status } = await server.request('POST', MEMBERS_PATH, FIRST_BEARER_TOKEN, request)
  t.equal(status, 200)
  await (await startMember(t, { name: 'controller-2', peerUrl, tls: k0s.etcdTls })).ready()
  await server.waitForLog({ node: 'controller-2' }, /another cluster.*2380.*k0s reset/)
  await joinAsK0s(t, k0s, token, 'controller-3')
  const evictionFinding = /controller-2 .*evicted.*another cluster/
  for (const command of ['status', 'doctor']) {
    t.match(await lockkeeper(command, `--data-dir=${server.dataDir}`), { stdout: evictionFinding }, command)
  }
})
