/** Lockkeeper in the place of a k0s controller's own join API. */
import t from 'tap'
import { createRawClient } from '../support/raw-client.ts'
import type { RawClient } from '../support/raw-client.ts'
import { joinAsK0s, startK0s } from '../support/k0s.ts'
import type { K0sController } from '../support/k0s.ts'
import { lockkeeper, startServer } from '../support/server.ts'
import type { TestServer } from '../support/server.ts'
import { startMember } from '../support/etcd.ts'
import type { Teardown } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { until } from '../support/until.ts'

const K0S_PROMOTES_EVERY_MS = 10_000
const YEAR_MS = 365 * 24 * 3_600_000

async function standIn (t: Teardown, k0s: K0sController): Promise<TestServer> {
  return await startServer(t, { flags: [`--k0s=${k0s.dir}`, `--etcd-endpoints=${k0s.etcd.clientUrl}`] })
}

async function voters (etcd: RawClient, number: number): Promise<void> {
  await until(`there are ${number} voters`, async () => {
    const members = await etcd.list(true)
    return members.length === number && members.every(({ isLearner, name }) => !isLearner && name !== '')
  })
}

t.test('five controllers join at once, each within three attempts, while k0s promotes learners too', async t => {
  const k0s = await startK0s(t)
  const server = await standIn(t, k0s)
  const etcd = createRawClient(t, k0s.etcd.clientUrl, k0s.etcdTls)
  const promoteLearners = async (): Promise<void> => {
    const started = (await etcd.list()).filter(({ isLearner, name }) => isLearner && name !== '')
    await Promise.all(started.map(async ({ id }) => etcd.promote(id)))
  }
  const promoter = setInterval(() => { void promoteLearners().catch(() => undefined) }, K0S_PROMOTES_EVERY_MS)
  t.teardown(() => { clearInterval(promoter) })
  const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
  const joiners = await Promise.all([2, 3, 4, 5, 6].map(async at => joinAsK0s(t, k0s, token, `controller-${at}`)))
  await voters(etcd, 6)
  const attempts = joiners.map(joiner => joiner.attempts)
  t.comment(`attempts: ${attempts.join(', ')}; calls of Kubernetes: ${k0s.kubernetes.calls.length}`)
  t.ok(attempts.every(count => count <= 3))
})

t.test('k0s starts again underneath, with new certificates, and the next controller joins', async t => {
  const k0s = await startK0s(t)
  const server = await standIn(t, k0s)
  const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
  k0s.kubernetes.responseStatus = 503
  await k0s.etcd.stop()
  await k0s.renewCertificates()
  await until('the server is not ready', async () => (await server.request('GET', '/readyz')).status === 503)
  const request = { node: 'x', peerAddress: 'https://127.0.0.1:1' }
  const { status } = await server.request('POST', '/v1beta1/etcd/members', 'ctrl01.0123456789abcdef', request)
  t.match(status, 503, 'not 401')
  k0s.etcd.restart()
  k0s.kubernetes.responseStatus = 200
  await joinAsK0s(t, k0s, token, 'controller-2')
  await voters(createRawClient(t, k0s.etcd.clientUrl, k0s.etcdTls), 2)
  await server.waitForOutput(/the certificate for etcd has been renewed/)
})

t.test('certificates that have expired are told, and mended by their renewal alone', async t => {
  const k0s = await startK0s(t)
  const server = await standIn(t, k0s)
  await k0s.renewCertificates(new Date(Date.now() - 2 * YEAR_MS))
  // Only new connections use the new certificates.
  await k0s.etcd.stop()
  k0s.etcd.restart()
  await until('the server says why', async () => {
    const { text } = await server.request('GET', '/readyz?verbose')
    return text.includes('certificate has expired')
  })
  await server.waitForOutput(/certificate has expired.*nobody can be let in/)
  await k0s.renewCertificates()
  await until('the server is ready', async () => (await server.request('GET', '/readyz')).status === 200)
})

t.test('a controller that began its own cluster keeps nobody else out, and all are told what to do', async t => {
  const k0s = await startK0s(t)
  const server = await standIn(t, k0s)
  const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
  const peerUrl = await freeUrl('https')
  const request = { node: 'controller-2', peerAddress: peerUrl }
  const { status } = await server.request('POST', '/v1beta1/etcd/members', 'ctrl01.0123456789abcdef', request)
  t.equal(status, 200)
  await (await startMember(t, { name: 'controller-2', peerUrl, tls: k0s.etcdTls })).ready()
  await server.waitForOutput(/controller-2.*another cluster.*2380.*k0s reset/)
  await joinAsK0s(t, k0s, token, 'controller-3')
  const removal = /controller-2 was let in, and removed again: an etcd of another cluster answers/
  for (const command of ['status', 'doctor']) {
    t.match(await lockkeeper(command, `--data-dir=${server.dataDir}`), { stdout: removal }, command)
  }
})
