import { once } from 'node:events'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import type { Test } from 'tap'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../../../src/pki/certificates.ts'
import {
  dialFormerPeers, findControllersWithData, isAnyControllerServing, listCandidateUrls
} from '../../../../src/server/k0s/controllers.ts'
import { freeUrl } from '../../../support/free-url.ts'

const [ca, otherCa] = await Promise.all([createCa('kubernetes-ca'), createCa('kubernetes-ca')])
const READY = { status: 200, server: 'lockkeeper', issuer: ca, name: '127.0.0.1' }

async function listen (t: Test, { status, server, issuer, name }: typeof READY): Promise<string> {
  const { cert, key } = await issueCertificate(issuer, { ...MEMBER_PROFILE, commonName: 'k0s-api', names: [name] })
  const listener = createServer({ cert, key }, (request, response) => {
    response.writeHead(request.url === '/readyz' ? status : 200, { server }).end('{"hasData":true}')
  })
  await once(listener.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => listener.close())
  return `https://127.0.0.1:${(listener.address() as AddressInfo).port}`
}

t.test('only a join API that is verified and ready shows that a controller is serving', async t => {
  const k0sDir = t.testdir({ pki: { 'ca.crt': ca.cert } })
  const cases: Array<[responder: string, Partial<typeof READY>, isServing: boolean]> = [
    ['a ready server', {}, true],
    ['the built-in API of k0s', { status: 404, server: '' }, true],
    ['a server whose etcd is down', { status: 503 }, false],
    ['another program', { server: 'nginx' }, false],
    ['a server of another cluster', { issuer: otherCa }, false],
    ['a certificate for another host', { name: '192.0.2.1' }, false]
  ]
  for (const [responder, change, isServing] of cases) {
    const urls = ['no URL', await freeUrl('https'), await listen(t, { ...READY, ...change })]
    t.equal(await isAnyControllerServing(urls, k0sDir, undefined), isServing, responder)
  }
})

t.test('a host that has lost its CA verifies with the recorded one', async t => {
  const urls = [await listen(t, READY)]
  const k0sDir = t.testdir()
  t.ok(await isAnyControllerServing(urls, k0sDir, ca.cert))
  t.notOk(await isAnyControllerServing(urls, k0sDir, otherCa.cert))
  t.notOk(await isAnyControllerServing(urls, k0sDir, undefined))
})

t.test('a controller behind NAT has data, although its certificate lacks the address that is dialed', async t => {
  const behindNat = await listen(t, { ...READY, name: '192.0.2.1' })
  const ofOtherCluster = await listen(t, { ...READY, issuer: otherCa })
  t.strictSame(await findControllersWithData([behindNat, ofOtherCluster], ca.cert), [behindNat])
})

t.test('the other hosts in the k0s configuration are asked too', async t => {
  const record = { role: 'voter', otherControllers: ['https://198.51.100.2:9444'] } as const
  const sans = ['127.0.0.1', '*.example.com', '198.51.100.2', '2001:db8::4']
  const urls = listCandidateUrls(record, { sans, apiPort: 9444 })
  t.strictSame(urls, ['https://198.51.100.2:9444', 'https://[2001:db8::4]:9444'])
})

t.test('so are the hosts that have connected to the peer port', async t => {
  const urls = listCandidateUrls({ role: 'voter' }, { sans: [], apiPort: 9443 }, ['127.0.0.1', '198.51.100.7'])
  t.strictSame(urls, ['https://198.51.100.7:9443'])
})

t.test('a host that the record does not name counts as a former peer only if its peer port is open', async t => {
  const openPort = Number(new URL(await listen(t, READY)).port)
  const closedPort = Number(new URL(await freeUrl()).port)
  const urls = ['https://127.0.0.1:9443']
  t.strictSame(await dialFormerPeers({ role: 'voter' }, urls, openPort), ['open'])
  t.strictSame(await dialFormerPeers({ role: 'voter' }, urls, closedPort), [])
  t.strictSame(await dialFormerPeers({ role: 'voter', otherControllers: urls }, urls, closedPort), ['closed'])
})
