/** The fallback for certificates that OpenSSL rejects must not accept an invalid one. */
import 'reflect-metadata'
import t from 'tap'
import { once } from 'node:events'
import { createSecureServer } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { ExtendedKeyUsage, ExtendedKeyUsageExtension, Extension } from '@peculiar/x509'
import { createEndpoint } from '../../../src/etcd/client/endpoint.ts'
import { createEtcdHttpClient } from '../../../src/etcd/probe/http-client.ts'
import { newCa, newLeaf, permitOnly, RSA } from '../../support/foreign-certificates.ts'
import type { LeafOptions } from '../../support/foreign-certificates.ts'

const TIMEOUT_MS = 30_000
const ca = await newCa('etcd')

/** Starts a server with this certificate, and reports whether the gRPC client and the HTTP client each accept it. */
async function isAccepted (options: LeafOptions, issuer = ca, trusted = issuer): Promise<boolean[]> {
  const { cert, key } = await newLeaf(issuer, options)
  let sawGrpc = false
  const tls = { cert, key, allowHTTP1: true, ciphers: 'DEFAULT:@SECLEVEL=0' }
  const server = createSecureServer(tls, (request, response) => {
    sawGrpc ||= request.method === 'POST'
    response.end()
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`
  const credentials = { ca: Buffer.from(trusted.cert) }
  const [endpoint, httpClient] = [createEndpoint(url, credentials), createEtcdHttpClient(credentials)]
  await endpoint.unary('Maintenance.Status', {}, { timeoutMs: TIMEOUT_MS })
  const response = await httpClient.get(url, '/', TIMEOUT_MS)
  for (const resource of [endpoint, httpClient, server]) resource.close()
  return [sawGrpc, typeof response === 'object' && response.isVerified]
}

t.test('accepts a certificate that has the same subject as its CA', async t => {
  t.same(await isAccepted({}), [true, true])
})

t.test('rejects a certificate that has the same subject as its CA but is otherwise invalid', async t => {
  const weakRsa = { ...RSA, modulusLength: 768 }
  const unknownCritical = new Extension('1.2.3.4', true, Uint8Array.of(5, 0))
  const clientsOnly = new ExtendedKeyUsageExtension([ExtendedKeyUsage.clientAuth])
  const defects: Record<string, Parameters<typeof isAccepted>> = {
    'signed by another key': [{}, await newCa('etcd'), ca],
    'for another host': [{ ip: '192.0.2.1' }],
    'expired': [{ validDays: -1 }],
    'for clients only': [{ usages: [ExtendedKeyUsage.clientAuth] }],
    'weak key': [{ algorithm: weakRsa }],
    'issuer has a weak key': [{}, await newCa('etcd', { algorithm: weakRsa })],
    'issuer has an unknown critical extension': [{}, await newCa('etcd', { extensions: [unknownCritical] })],
    'issuer is for clients only': [{}, await newCa('etcd', { extensions: [clientsOnly] })],
    'unknown name constraint': [{}, await newCa('etcd', { extensions: [permitOnly({ registeredID: '1.2' })] })],
    'signed with SHA-1': [{ hash: 'SHA-1' }],
    'unknown critical extension': [{ extensions: [unknownCritical] }],
    'expired issuer': [{}, await newCa('etcd', { validDays: -1 })],
    'issuer is not a CA': [{}, await newLeaf(ca)],
    'outside the name constraints': [{}, await newCa('etcd', { extensions: [permitOnly({ iPAddress: '10.0.0.0/8' })] })]
  }
  for (const [name, args] of Object.entries(defects)) t.same(await isAccepted(...args), [false, false], name)
})

t.test('rejects a key that OpenSSL accepts but Go does not, anywhere in the chain', async t => {
  const algorithm = { ...RSA, modulusLength: 1_000 }
  t.same(await isAccepted({ commonName: 'm1', algorithm }), [false, false])
  t.same(await isAccepted({ commonName: 'm1' }, await newCa('etcd', { algorithm })), [false, false])
})
