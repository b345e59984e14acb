import { once } from 'node:events'
import type { RequestListener } from 'node:http'
import { createServer } from 'node:https'
import type { AddressInfo, Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import t from 'tap'
import type { Test } from 'tap'
import { requestUnverified, requestVerified } from '../../../../src/api/client/http.ts'
import { MAX_RESPONSE_PIECES, MAX_TLS_EVENTS } from '../../../../src/lib/response-budget.ts'
import { createCa, issueCertificate } from '../../../../src/pki/certificates.ts'

const ca = await createCa('ca')
const { signal } = new AbortController()

async function serve (t: Test, listener: RequestListener, name = '127.0.0.1'): Promise<URL> {
  const pair = await issueCertificate(ca, { commonName: 'api', names: [name], usages: ['server'] })
  const server = createServer(pair, listener).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => { server.close().closeAllConnections() })
  return new URL(`https://127.0.0.1:${(server.address() as AddressInfo).port}`)
}

t.test('sends JSON, and returns the response with the certificate', async t => {
  const url = await serve(t, (request, response) => {
    void text(request).then(body => response.writeHead(201).end(`${request.headers['content-type']} ${body}`))
  })
  t.match(await requestVerified(url, ca.cert, { method: 'POST', json: { a: 1 }, signal }),
    { status: 201, text: 'application/json {"a":1}', cert: { subject: { CN: 'api' } } })
})

t.test('only an unverified request accepts another CA or host', async t => {
  const url = await serve(t, (_, response) => response.end('hello'), 'other.example')
  await t.rejects(requestVerified(url, ca.cert, { signal }), { code: 'ERR_TLS_CERT_ALTNAME_INVALID' })
  await t.rejects(requestVerified(url, (await createCa('other')).cert, { signal }), { code: /^UNABLE_TO/ })
  t.equal((await requestUnverified(url, { signal })).unverified.text, 'hello')
})

t.test('a body that never ends is bounded by its length or the signal, or is skipped', async t => {
  const url = await serve(t, (_, response) => response.write('12345'))
  await t.rejects(requestVerified(url, ca.cert, { signal, maxBodyLength: 4 }), /too large/)
  await t.rejects(requestVerified(url, ca.cert, { signal: AbortSignal.timeout(200) }))
  t.equal((await requestVerified(url, ca.cert, { signal, skipBody: true })).status, 200)
})

t.test('the timeout ends a response that trickles', async t => {
  const url = await serve(t, (_, response) => {
    const timer = setInterval(() => response.write(' '), 20)
    response.on('close', () => { clearInterval(timer) })
  })
  await t.rejects(requestVerified(url, ca.cert, { signal, timeoutMs: 300 }), { message: /^timed out$/ })
})

t.test('rejects a response in too many pieces', async t => {
  const url = await serve(t, (_, response) => {
    // Node 24 would join the writes of one tick into one chunk.
    function sendPieces (count: number): void {
      if (count === 0) response.end()
      else response.write(' ', () => { sendPieces(count - 1) })
    }
    sendPieces(MAX_RESPONSE_PIECES)
  })
  await t.rejects(requestUnverified(url, { signal }), /too many pieces/)
})

t.test('gives up on a server that keeps sending session tickets or key updates', async t => {
  const url = await serve(t, (_, response) => response.end())
  // Node's server can send neither on demand, so the test emits the events that they cause.
  for (const event of ['session', 'keylog']) {
    const onSocket = (socket: Socket): void => {
      for (let count = 0; count <= MAX_TLS_EVENTS; count++) socket.emit(event, Buffer.alloc(0))
    }
    await t.rejects(requestUnverified(url, { signal, onSocket }), /too many pieces/, event)
  }
})
