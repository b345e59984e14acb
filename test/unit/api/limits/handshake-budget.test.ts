import { once } from 'node:events'
import { connect } from 'node:net'
import type { AddressInfo, Socket } from 'node:net'
import tls from 'node:tls'
import t from 'tap'
import { MAX_HANDSHAKE_BYTES } from '../../../../src/api/limits/handshake-budget.ts'
import { createTestApp } from '../../../support/app.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { until } from '../../../support/until.ts'

const hex = (text: string): Buffer => Buffer.from(text, 'hex')

/** Prefixes the parts with their length. */
function vector (lengthBytes: number, ...parts: readonly Buffer[]): Buffer {
  const result = Buffer.concat([Buffer.alloc(lengthBytes), ...parts])
  result.writeUIntBE(result.length - lengthBytes, 0, lengthBytes)
  return result
}

/** Builds a ClientHello (RFC 8446, 4.1.2). In TLS 1.3, one without a key share causes a HelloRetryRequest. */
function buildHello ({ hasKeyShare = true, paddingBytes = 0, version = '0304' } = {}): Buffer {
  const x25519 = hex('001d')
  const p256 = hex('0017')
  const extensions = {
    versions: [hex('002b'), vector(2, vector(1, hex(version)))],
    groups: [hex('000a'), vector(2, vector(2, x25519, p256))],
    signatures: [hex('000d'), vector(2, vector(2, hex('0403')))],
    keyShare: [hex('0033'), vector(2, hasKeyShare ? vector(2, x25519, vector(2, Buffer.alloc(32, 9))) : vector(2))],
    padding: [hex('0015'), vector(2, Buffer.alloc(paddingBytes))]
  }
  const sessionId = vector(1, Buffer.alloc(32))
  const fields = [hex('0303'), Buffer.alloc(32), sessionId, vector(2, hex('1301c02b')), vector(1, hex('00'))]
  return Buffer.concat([hex('01'), vector(3, ...fields, vector(2, ...Object.values(extensions).flat()))])
}

function toRecord (message: Buffer): Buffer {
  return Buffer.concat([hex('160303'), vector(2, message)])
}

async function serve (t: Teardown) {
  const { app } = await createTestApp(t)
  await app.listen({ port: 0, host: '127.0.0.1' })
  const { port } = app.server.address() as AddressInfo
  return async function open () {
    const client = connect({ host: '127.0.0.1', port }).on('error', () => undefined)
    const [accepted] = await once(app.server, 'connection') as [Socket]
    t.teardown(() => { client.destroy() })
    const send = async (...records: readonly Buffer[]): Promise<'answered' | 'closed'> => new Promise(resolve => {
      client.once('data', () => resolve('answered')).once('close', () => resolve('closed'))
      client.write(Buffer.concat(records))
    })
    return { client, accepted, send, closed: new Promise(resolve => accepted.once('close', resolve)) }
  }
}

t.test('answers a ClientHello only if it is within the budget, however it is framed', async t => {
  const open = await serve(t)
  const large = buildHello({ hasKeyShare: false, paddingBytes: MAX_HANDSHAKE_BYTES })
  t.equal(await (await open()).send(toRecord(buildHello({ paddingBytes: 3_500 }))), 'answered')
  t.equal(await (await open()).send(toRecord(large)), 'closed')
  t.equal(await (await open()).send(toRecord(large.subarray(0, 1_000))), 'closed', 'in a record that has only a part')
  const small = toRecord(buildHello({ hasKeyShare: false }))
  t.equal(await (await open()).send(small, toRecord(large)), 'closed', 'in the same write as a small one')
})

t.test('answers a second ClientHello that is within the budget', async t => {
  const { send } = await (await serve(t))()
  await send(toRecord(buildHello({ hasKeyShare: false })))
  t.equal(await send(toRecord(buildHello())), 'answered')
})

for (const hasKeyShare of [true, false]) {
  t.test(`a large, ${hasKeyShare ? 'valid' : 'invalid'} second ClientHello ends all retried handshakes`, async t => {
    const open = await serve(t)
    const [attacker, accomplice, ordinary] = [await open(), await open(), await open()]
    await ordinary.send(toRecord(buildHello()))
    for (const { send } of [attacker, accomplice]) await send(toRecord(buildHello({ hasKeyShare: false })))
    await attacker.send(toRecord(buildHello({ hasKeyShare, paddingBytes: MAX_HANDSHAKE_BYTES })))
    t.same([attacker, accomplice, ordinary].map(({ accepted }) => accepted.destroyed), [true, true, false])
  })
}

t.test('answers an ordinary client while another is over the budget', async t => {
  const open = await serve(t)
  const attacker = await open()
  await attacker.send(toRecord(buildHello({ hasKeyShare: false })))
  attacker.client.write(toRecord(buildHello({ paddingBytes: MAX_HANDSHAKE_BYTES })).subarray(0, -1))
  await until('the server has read it', () => attacker.accepted.bytesRead > MAX_HANDSHAKE_BYTES)
  t.equal(await (await open()).send(toRecord(buildHello())), 'answered')
})

t.test('an attack does not end a handshake that is in TLS 1.2, or has sent part of its ClientHello', async t => {
  const open = await serve(t)
  const [attacker, older, slow] = [await open(), await open(), await open()]
  const hello = toRecord(buildHello())
  slow.client.write(hello.subarray(0, 20))
  await older.send(toRecord(buildHello({ version: '0303' })))
  await attacker.send(toRecord(buildHello({ hasKeyShare: false })))
  await attacker.send(toRecord(buildHello({ paddingBytes: MAX_HANDSHAKE_BYTES })))
  t.same([attacker, older, slow].map(({ accepted }) => accepted.destroyed), [true, false, false])
  t.equal(await slow.send(hello.subarray(20)), 'answered')
})

t.test('survives a client that closes or resets before its ClientHello', async t => {
  const open = await serve(t)
  const [closing, resetting] = [await open(), await open()]
  closing.client.end(hex('1603'))
  resetting.client.resetAndDestroy()
  await Promise.all([closing.closed, resetting.closed])
  t.equal(await (await open()).send(toRecord(buildHello())), 'answered')
})

t.test('serves TLS 1.2, but does not renegotiate', async t => {
  const { client } = await (await serve(t))()
  const secure = tls.connect({ socket: client, maxVersion: 'TLSv1.2', rejectUnauthorized: false }).resume()
  await once(secure, 'secureConnect')
  const error = await new Promise(resolve => secure.on('error', resolve).renegotiate({}, resolve))
  t.match(error, { message: /no renegotiation/ })
})
