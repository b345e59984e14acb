import { rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { decodeJoinToken } from '../../src/api/tokens/join-token.ts'
import { createCa } from '../../src/pki/certificates.ts'
import { findControllersWithData, readCaCert } from '../../src/server/k0s/controllers.ts'
import { readStartRecord } from '../../src/server/k0s/record.ts'
import { freeUrl } from '../support/free-url.ts'
import { joinAsK0s, startK0s, startK0sServer } from '../support/k0s.ts'
import { createRawClient } from '../support/raw-client.ts'
import { MEMBERS_PATH, readStatus, startCommand, temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

t.test('serve --k0s reads the k0s data directory and admits concurrent controllers', async t => {
  const k0s = await startK0s(t)
  const server = await startK0sServer(t, k0s)
  const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
  await Promise.all(['controller-2', 'controller-3'].map(async node => joinAsK0s(t, k0s, token, node)))
  const etcd = createRawClient(t, k0s.etcd.clientUrl, k0s.etcdTls)
  const members = await until('all three members are voters', async () => {
    const current = await etcd.list()
    return current.length === 3 && current.every(({ isLearner }) => !isLearner) && current
  })
  const clientUrls = new Set(members.flatMap(member => member.clientUrls))
  t.same(clientUrls, new Set([k0s.etcd.clientUrl]), 'all members advertise the same client URL')
})

t.test('a controller that has bootstrapped again admits no joiners, even with a cached token', async t => {
  const k0s = await startK0s(t)
  const decoded = decodeJoinToken(k0s.createToken('https://127.0.0.1:9443'))
  const bearer = decoded.ok ? decoded.token.bearer : ''
  const server = await startK0sServer(t, k0s)
  await server.waitForLog({ event: 'cluster-recorded' })
  const requestCa = async (): Promise<number> => (await server.request('GET', '/v1beta1/ca', bearer)).status
  async function expectBlocked (detail: RegExp): Promise<void> {
    const joiner = { node: 'controller-2', peerAddress: 'https://127.0.0.1:1' }
    t.match(await server.request('POST', MEMBERS_PATH, bearer, joiner), { status: 503, text: detail })
    t.equal(await requestCa(), 503)
  }
  t.equal(await requestCa(), 200)

  // As while a new etcd is serving, and Kubernetes is not yet.
  k0s.kubernetes.responseStatus = 503
  await expectBlocked(/kube-system|token store/)

  const originalUid = k0s.kubernetes.clusterUid
  k0s.kubernetes.responseStatus = 200
  k0s.kubernetes.clusterUid = 'another'
  await expectBlocked(/bootstrapped a new one/)
  t.equal((await createRawClient(t, k0s.etcd.clientUrl, k0s.etcdTls).list()).length, 1)
  t.match((await readStatus(server)).admission, {
    blocker: { reason: 'ClusterUnconfirmed' }, protection: { controllers: [{ reason: 'Rebootstrapped' }] }
  })

  // As after `k0s restore`.
  k0s.kubernetes.clusterUid = originalUid
  t.equal(await requestCa(), 200)
})

t.test('the server records a voter, and reports a CA that is not the cluster\'s', async t => {
  const k0s = await startK0s(t)
  const server = await startK0sServer(t, k0s)
  t.has(await until('there is a record', async () => readStartRecord(server.dataDir)), { role: 'voter' })

  const readReason = async (): Promise<unknown> =>
    (await readStatus(server)).admission.protection?.controllers[0]?.reason
  t.not(await readReason(), 'CaMismatch')
  const keyFile = join(k0s.dir, 'pki', 'ca.key')
  await rename(keyFile, `${keyFile}.saved`)
  t.equal(await readReason(), 'CaMismatch', 'the key is missing')
  await rename(`${keyFile}.saved`, keyFile)

  const olderCa = await createCa('kubernetes-ca')
  k0s.kubernetes.clientCas = olderCa.cert + k0s.kubernetes.clientCas
  t.equal(await readReason(), 'CaMismatch')
})

t.test('serve --k0s waits until k0s has created its files', async t => {
  const k0sDir = await temporaryDirectory(t)
  const dataDir = await temporaryDirectory(t)
  const server = startCommand(t, ['serve', `--k0s=${k0sDir}`, `--data-dir=${dataDir}`, '--listen=127.0.0.1:0',
    `--etcd-endpoints=${await freeUrl('https')}`])
  await until('the server is waiting', () => server.output().includes('waiting for k0s'))
  await startK0s(t, k0sDir)
  t.ok(await server.waitForLog({ event: 'ready' }))
})

t.test('the server of a stopped controller states that it has data, until a reset deletes that', async t => {
  const dir = await temporaryDirectory(t)
  const k0s = await startK0s(t, dir, { dataDir: join(dir, 'etcd') })
  const server = await startK0sServer(t, k0s)
  const urls = [`https://127.0.0.1:${server.port}`]
  const caCert = await readCaCert(dir)
  k0s.kubernetes.responseStatus = 503
  await k0s.etcd.stop()
  t.same(await findControllersWithData([...urls, await freeUrl('https')], caCert), urls)
  t.same(await findControllersWithData(urls, (await createCa('kubernetes-ca')).cert), [], 'another cluster')
  for (const name of ['etcd', 'pki']) await rm(join(dir, name), { recursive: true })
  t.same(await findControllersWithData(urls, caCert), [])
})
