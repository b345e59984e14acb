import { once } from 'node:events'
import { createServer } from 'node:https'
import { createServer as createTcpServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { TLSSocket } from 'node:tls'
import { pino } from 'pino'
import t from 'tap'
import { CLUSTER_ID_HEADER, SERVER_NAME } from '../../../../src/api/client/identify.ts'
import { surveySharedUrl } from '../../../../src/api/status/shared-url.ts'
import { hexId, memberId } from '../../../../src/lib/etcd.ts'
import { createCa, issueCertificate } from '../../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../../src/pki/certificates.ts'
import { monitorSharedUrl } from '../../../../src/server/shared-url-monitor.ts'
import { createTestApp } from '../../../support/app.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { until } from '../../../support/until.ts'

const NAME = 'etcd.example.test'
const TIMEOUT_MS = 30_000
const [ca, otherCa] = await Promise.all([createCa('ours'), createCa('theirs')])

interface FakeServer {
  readonly address: string
  readonly port?: number
  readonly issuer?: CertifiedKey
  /** Returns the cluster ID for a connection with this server name. */
  readonly getId: (serverName: unknown) => string | undefined
}

async function serve (t: Teardown, { address, port = 0, issuer = ca, getId }: FakeServer): Promise<number> {
  const tls = await issueCertificate(issuer, { commonName: 'api', names: [NAME, address], usages: ['server'] })
  const server = createServer(tls, (request, response) => {
    const id = getId(request.socket instanceof TLSSocket && request.socket.servername)
    response.writeHead(200, { server: SERVER_NAME, ...id && { [CLUSTER_ID_HEADER]: id } }).end()
  }).listen(port, address)
  t.teardown(() => server.close())
  await once(server, 'listening')
  return (server.address() as AddressInfo).port
}

t.test('each address of the name is asked, and only another cluster\'s ID is evidence', async t => {
  const port = await serve(t, { address: '127.0.1.1', getId: name => name === NAME ? 'a' : 'dead' })
  await serve(t, { address: '127.0.1.2', port, getId: () => 'b' })
  await serve(t, { address: '127.0.1.3', port, getId: () => 'b' })
  await serve(t, { address: '127.0.1.4', port, issuer: otherCa, getId: () => 'c' })
  await serve(t, { address: '127.0.1.5', port, getId: () => undefined })
  await serve(t, { address: '127.0.1.6', port, getId: () => '$(id)' })
  const query = { url: `https://${NAME}:${port}`, ca: ca.cert, clusterId: 'a' }
  const find = async (...hosts: number[]): Promise<unknown> =>
    (await surveySharedUrl(query, TIMEOUT_MS, async () => hosts.map(host => `127.0.1.${host}`))).namesakes

  t.same(await find(1, 5, 6, 7), [], 'this cluster, no quorum, a malformed ID and silence')
  t.same(await find(), [], 'a name without addresses')
  t.same(await find(1, 2, 3, 4), [
    { clusterId: 'b', addresses: ['127.0.1.2', '127.0.1.3'], isVerified: true },
    { clusterId: 'c', addresses: ['127.0.1.4'], isVerified: false }
  ])
})

t.test('a load balancer with one address is asked several times', async t => {
  const backends = ['a', 'a', 'b', 'a']
  const port = await serve(t, { address: '127.0.0.1', getId: () => backends.pop() })
  const query = { url: `https://127.0.0.1:${port}`, ca: ca.cert, clusterId: 'a' }
  t.match(await surveySharedUrl(query, TIMEOUT_MS), { namesakes: [{ clusterId: 'b' }], gaps: { length: 0 } })
})

t.test('an address that may hide another cluster is reported as unchecked', async t => {
  const survey = async (port: number, addresses: string[], timeoutMs = TIMEOUT_MS): Promise<unknown> => {
    const query = { url: `https://${NAME}:${port}`, ca: ca.cert, clusterId: 'a' }
    return (await surveySharedUrl(query, timeoutMs, async () => addresses)).gaps
  }
  const silent = createTcpServer(socket => socket.resume().on('error', () => undefined)).listen(0, '127.0.0.1')
  t.teardown(() => silent.close())
  await once(silent, 'listening')
  t.match(await survey((silent.address() as AddressInfo).port, ['127.0.0.1'], 100), [/127.0.0.1 gave no response/])

  const port = await serve(t, { address: '127.0.1.1', getId: () => undefined })
  t.match(await survey(port, ['127.0.1.1']), [/127.0.1.1 cannot confirm its cluster/])
  t.match(await survey(port, []), [/was not resolved/])
  t.same(await survey(port, ['127.0.1.2']), [], 'a refused connection shows that no server is there')
})

t.test('a server exports its cluster ID, and the number of other clusters', async t => {
  const { app, cluster: { clock } } = await createTestApp(t)
  const { metrics, joinServices: { admission: { views } } } = app
  const ownId = hexId(memberId(views.latest()!.clusterId))
  t.equal((await app.inject('/livez')).headers[CLUSTER_ID_HEADER], ownId)

  let id = 'bad'
  const url = `https://127.0.0.1:${await serve(t, { address: '127.0.0.1', getId: () => id })}`
  const stop = new AbortController()
  t.teardown(() => { stop.abort() })
  const context = { metrics, logger: pino({ level: 'silent' }), shutdownSignal: stop.signal }
  void monitorSharedUrl({ ...context, settings: () => ({ 'external-url': url }) }, views, ca.cert, clock)
  const waitFor = async (line: string): Promise<unknown> => until(line, async () => {
    await clock.advance(5_000)
    return (await metrics.registry.metrics()).includes(`\n${line}\n`)
  })
  await t.resolves(waitFor(`lockkeeper_cluster_info{cluster_id="${ownId}",external_url="${url}"} 1`))
  await t.resolves(waitFor('lockkeeper_external_url_other_clusters 1'))
  id = ownId
  await t.resolves(waitFor('lockkeeper_external_url_other_clusters 0'))
})
