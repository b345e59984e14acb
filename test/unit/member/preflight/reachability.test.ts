/** A joiner proves that it can take part, over real sockets. */
import t from 'tap'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { verifyChallenge } from '../../../../src/etcd/probe/challenge.ts'
import { createEtcdHttpClient } from '../../../../src/etcd/probe/peer-port.ts'
import { findFreePort } from '../../../../src/lib/free-port.ts'
import { beginProof, whyUnfit } from '../../../../src/member/preflight/reachability.ts'

const peerPorts = createEtcdHttpClient({})
t.teardown(() => { peerPorts.close() })

const trial = (json: object): Parameters<typeof whyUnfit>[0] => {
  return { status: 200, json: { verdict: 'admit', ...json }, text: '', retryAfterMs: undefined, clockAheadMs: 0 }
}

t.test('a joiner is found at its peer URL, looks like no etcd, and is gone before its etcd starts', async t => {
  const url = `https://127.0.0.1:${await findFreePort()}`
  const { challenge, end } = await beginProof([`--listen-peer-urls=${url}`])
  t.ok(await verifyChallenge(peerPorts, url, challenge, 1_000))
  t.notOk(await verifyChallenge(peerPorts, url, 'another joiner\'s', 1_000))
  for (const scheme of ['http', 'https']) {
    t.equal(await peerPorts.get(url.replace('https', scheme), '/version', 1_000), undefined, scheme)
  }
  await end()
  t.notOk(await verifyChallenge(peerPorts, url, challenge, 1_000))
})

t.test('a web server with a predictable response does not pass the challenge', async t => {
  const body = '404 page not found\n'
  for (const status of [404, 200]) {
    const server = createServer((_request, response) => { response.writeHead(status).end(body) }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    t.teardown(() => { server.close().closeAllConnections() })
    t.notOk(await verifyChallenge(peerPorts, `https://127.0.0.1:${(server.address() as AddressInfo).port}`, body, 5_000))
  }
})

t.test('preflight fails on the server\'s certificate error, unless the joiner needs no certificate', async t => {
  const dryRun = trial({ ca: true, certificateError: 'the CA has expired' })
  const args = ['--initial-advertise-peer-urls=https://a:2380']
  await t.rejects(whyUnfit(dryRun, args), { message: 'the CA has expired' })
  t.equal(await whyUnfit(dryRun, [...args, '--peer-auto-tls']), undefined)
})

t.test('what keeps this host from the members is said, with what to do', async t => {
  const member = createServer((_request, response) => { response.end('{}') }).listen(0, '127.0.0.1')
  await once(member, 'listening')
  t.teardown(() => { member.close() })
  const peerUrl = `http://127.0.0.1:${(member.address() as AddressInfo).port}`
  const closed = `https://127.0.0.1:${await findFreePort()}`
  t.equal(await whyUnfit(trial({ peerUrls: [peerUrl] }), []), undefined)
  t.equal(await whyUnfit(trial({}), []), undefined, 'an older server says nothing')
  t.match(await whyUnfit(trial({ peerUrls: [peerUrl, closed] }), []), /does not reach the member at https:.*open that/)
  t.match(await whyUnfit(trial({ peerUrls: ['https://m9.invalid:2380'] }), []), /does not know the name m9.invalid/)
  t.match(
    await whyUnfit(trial({ reason: 'JoinerUnreachable', detail: 'not found' }), []), /^JoinerUnreachable: not found/
  )
  const [etcd, args] = [{ databaseBytes: 1e15 }, [`--data-dir=${t.testdir()}/etcd`]]
  t.match(await whyUnfit(trial({ etcd }), args), /^only \S+ .B are free in .*, and etcd needs 1000000 GB to begin with/)
  t.equal(await whyUnfit(trial({ etcd: {} }), args), undefined)
  await t.rejects(whyUnfit(trial({ ca: false }), ['--initial-advertise-peer-urls=https://a:2380']), /--cert-dir/)
})
