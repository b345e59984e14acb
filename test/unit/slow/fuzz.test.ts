/**
 * Fuzzes the parsers that handle input from clients, peers and etcd. No parser may hang or throw. The seed is fixed;
 * set FUZZ_SEED and FUZZ_RUNS to explore further.
 */
import t from 'tap'
import fc from 'fast-check'
import assert from 'node:assert/strict'
import { gunzipSync, gzipSync } from 'node:zlib'
import { parsePeerUrl, validateNodeName } from '../../../src/admission/rules/peer-url.ts'
import { startViewCache } from '../../../src/admission/view.ts'
import { renderSections } from '../../../src/api/page/sections.ts'
import { parsePreferWait } from '../../../src/api/plugins/hold.ts'
import { reportAdmission, reportJoins, reportMembers } from '../../../src/api/status/report.ts'
import { decodeSecret } from '../../../src/api/tokens/bootstrap-secret.ts'
import { createEtcdTokenStore } from '../../../src/api/tokens/etcd-store.ts'
import { decodeJoinToken, encodeJoinToken } from '../../../src/api/tokens/join-token.ts'
import { parseToken } from '../../../src/api/tokens/token.ts'
import { classifyGrpcError } from '../../../src/etcd/client/errors.ts'
import { connectEtcd } from '../../../src/etcd/connect.ts'
import { fetchPeerMembers } from '../../../src/etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../../src/etcd/probe/http-client.ts'
import { fetchSettings } from '../../../src/etcd/probe/member-settings.ts'
import { createMetricsCache } from '../../../src/etcd/probe/metrics-cache.ts'
import { parseVersion } from '../../../src/etcd/version.ts'
import { parseDuration } from '../../../src/lib/duration.ts'
import { LOG_OPTIONS } from '../../../src/lib/logger.ts'
import { urlHost, normalizeHost } from '../../../src/lib/net.ts'
import { parseRetryAfterMs } from '../../../src/member/api/client.ts'
import { chainsTo } from '../../../src/pki/authority.ts'
import { signCertificate, createCa, MEMBER_PROFILE, createCsr } from '../../../src/pki/certificates.ts'
import { parseCsr } from '../../../src/pki/csr.ts'
import { decodePem } from '../../../src/pki/pem.ts'
import { createTestApp } from '../../support/app.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import { policy, voter } from '../../support/views.ts'

const FUZZ_OPTIONS = { seed: Number(process.env['FUZZ_SEED'] ?? 1), numRuns: Number(process.env['FUZZ_RUNS'] ?? 150) }
const BEARER = 'abcdef.0123456789abcdef'
const DATE = '2030-01-01T00:00:00Z'
const ca = await createCa('etcd-ca')
const { request: csr } = await createCsr(['m2.example', '192.0.2.2'])
const joinToken = encodeJoinToken({ server: 'https://192.0.2.1:9443', ca: ca.cert, bearer: BEARER })

async function fuzz<T> (inputs: fc.Arbitrary<T>, parse: (input: T) => unknown, ...examples: T[]): Promise<void> {
  const property = fc.asyncProperty(inputs, async input => { await parse(input) })
  await fc.assert(property, { ...FUZZ_OPTIONS, examples: examples.map((example): [T] => [example]) })
}

/** Repeats or deletes a slice of a valid input, then inserts noise. Such input provokes regex backtracking. */
function mutatedText (valid: string): fc.Arbitrary<string> {
  const counts = fc.constantFrom(0, 1, 60, 1_000)
  const edits = fc.tuple(fc.nat(valid.length), fc.nat(12), counts, fc.string({ unit: 'binary-ascii' }))
  return edits.map(([start, length, count, noise]) => {
    const end = start + length
    return valid.slice(0, start) + valid.slice(start, end).repeat(count) + noise + valid.slice(end)
  })
}

/** Overwrites some bytes of the DER within a PEM block. */
function corruptedPem (pem: string, label: string): fc.Arbitrary<string> {
  return fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 3 }).map(edits => {
    const der = decodePem(pem, label)[0]!
    for (const [offset, byte] of edits) der[offset % der.length] = byte
    return `-----BEGIN ${label}-----\n${der.toString('base64')}\n-----END ${label}-----\n`
  })
}

/** Serializes a valid object with one field removed or replaced. */
function mutatedJson (valid: object): fc.Arbitrary<string> {
  const value = fc.oneof(fc.jsonValue({ maxDepth: 1 }), fc.string(), fc.constantFrom(undefined, { toString: 1 }))
  return fc.tuple(fc.constantFrom(...Object.keys(valid)), value)
    .map(([field, replacement]) => JSON.stringify({ ...valid, [field]: replacement }))
}

function stubHttpClient (text: string): EtcdHttpClient {
  const certificate = { isVerified: true, validity: undefined } as const
  const get = async () => ({ status: 200, text, clusterId: '1', date: '', ...certificate })
  return { get, post: get, renew: () => undefined, close: () => undefined }
}

const TEXT_PARSERS: Readonly<Record<string, readonly [valid: string, parse: (text: string) => unknown]>> = {
  'certificate requests': [csr.replace('\n', '\n a: b\n'), parseCsr],
  'certificates': [ca.cert, text => chainsTo(text, text)],
  'peer URLs': ['https://xn--mller-kva.example:2380', text => parsePeerUrl(text).ok && urlHost(text)],
  'requested names': [
    '::FFFF:192.0.2.1.', text => { assert.equal(normalizeHost(normalizeHost(text)), normalizeHost(text)) }
  ],
  'node names': ['m2', validateNodeName],
  'Prefer headers': ['respond-async, wait = "10" ; a=b', parsePreferWait],
  'Retry-After headers': ['Tue, 01 Jan 2030 00:00:00 GMT', parseRetryAfterMs],
  'durations': ['1h30.5m', parseDuration],
  'bearer tokens': [BEARER, parseToken],
  'join tokens': [joinToken, decodeJoinToken],
  'kubeconfigs in join tokens': [
    gunzipSync(Buffer.from(joinToken, 'base64')).toString(), text => decodeJoinToken(gzipSync(text).toString('base64'))
  ],
  'Kubernetes token expirations': [DATE, expiration => decodeSecret({
    name: 'bootstrap-token-abcdef',
    createdAt: DATE,
    data: { 'token-id': 'abcdef', 'token-secret': '0123456789abcdef', expiration }
  })],
  'etcd versions': ['3.6.0-rc.1', parseVersion],
  'gRPC status texts': [
    `No connection established. Last error: Error: refused (${DATE}). Resolution note: `,
    text => classifyGrpcError(14, text)
  ],
  'etcd metrics': [
    'etcd_network_active_peers{Local="a",Remote="b"} 0\n',
    async text => createMetricsCache(stubHttpClient(text)).read('', 1)
  ],
  'etcd command lines': [
    '{"cmdline":["etcd","--election-timeout=1000"]}',
    async text => fetchSettings(stubHttpClient(text), '', 1)
  ],
  'Lockkeeper log lines': [`{"url":"/${BEARER}/H4sIAAAA"}`, LOG_OPTIONS.hooks.streamWrite]
}

t.test('text parsers survive mutated input', async t => {
  for (const [name, [valid, parse]] of Object.entries(TEXT_PARSERS)) {
    await t.resolves(fuzz(mutatedText(valid), parse), name)
  }
})

t.test('DER parsers survive corrupted input', async t => {
  await t.resolves(fuzz(corruptedPem(csr, 'CERTIFICATE REQUEST'), async text => {
    const parsed = await parseCsr(text)
    if (parsed.ok) await signCertificate(ca, parsed.publicKey, { ...MEMBER_PROFILE, names: parsed.names })
  }))
  await t.resolves(fuzz(corruptedPem(ca.cert, 'CERTIFICATE'), text => {
    return [chainsTo(text, ca.cert), chainsTo(ca.cert, text)]
  }))
})

t.test('a peer\'s member list is either well-formed or ignored', async t => {
  const lists = mutatedJson({ id: 1, peerURLs: ['a'], clientURLs: ['b'], isLearner: true }).map(member => `[${member}]`)
  await t.resolves(fuzz(fc.oneof(lists, fc.json()), async text => {
    const list = await fetchPeerMembers(stubHttpClient(text), '', 1)
    list?.members.map(({ id, peerURLs }) => [BigInt(id), peerURLs.map(url => url.trim())])
  }))
})

t.test('probing survives malformed URLs in the member list', async t => {
  const etcd = connectEtcd({ expected: 'private', endpoints: ['http://127.0.0.1:1'], credentials: {}, peerCredentials: {} })
  t.teardown(etcd.close)
  const urls = ['https://[', 'https://:2379', 'http://', 'https://xn--a:1', 'https://%ff@127.0.0.1:1', 'unix://a:1']
  for (const url of urls) {
    const members = [voter('m2', { peerUrls: [url], clientUrls: [url] })]
    await t.resolves(etcd.prober.probe({ clusterId: '1', members }, 100), url)
  }
})

t.test('a malformed request body never causes a 500', async t => {
  const { app, authorize } = await createTestApp(t)
  const joinBody = { node: 'a', peerAddress: 'https://a.example:2380', dataLost: 'a', challenge: 'c', waiting: true }
  for (const [url, role, body] of [
    ['/v1beta1/etcd/members/dry-run', 'controller', joinBody],
    ['/v1beta1/tokens', 'admin', { role: 'viewer', ttl: '1h', uses: 1, node: 'a', caKeys: false, description: '' }]
  ] as const) {
    const headers = { 'content-type': 'application/json' }
    let requestCount = 0
    await t.resolves(fuzz(fc.oneof(mutatedJson(body), mutatedText(JSON.stringify(body))), async payload => {
      // Change the token before a rate limit keeps the requests from the handler.
      if (requestCount++ % 100 === 0) Object.assign(headers, await authorize({ role, ttlMs: undefined }))
      const { statusCode } = await app.inject({ method: 'POST', url, headers, payload })
      if (![200, 201, 400, 403, 413].includes(statusCode)) throw new Error(`status ${statusCode}`)
    }, JSON.stringify({ ...body, peerAddress: 'https://xn--a:2380' })), url)
  }
})

const JOINER = { node: 'a', peerAddress: 'https://a.example:2380', tokenId: 'abcdef' }
const TIMES = { requestedAt: DATE, addedAt: DATE, promotedAt: DATE, durationMs: 1 }
const RECORDS: Readonly<Record<string, object>> = {
  'lock': { ...JOINER, memberId: '10', replica: 'r', since: DATE, message: 'w' },
  'pending-owner': JOINER,
  'queue/a': { ...JOINER, replica: 'r', since: DATE },
  'blocked/a': { ...JOINER, remoteAddress: '10.0.0.1', reason: 'NameInUse', detail: 'w' },
  'pause': { user: 'w', reason: 'w', since: DATE },
  'replicas/r': { id: 'r', address: 'https://r.example', version: '1', caFingerprint: 'f' },
  'joins/a': { ...JOINER, ...TIMES, memberId: '10', origin: 'request', replaces: '9' },
  'tokens/abcdef': {
    id: 'abcdef', hash: 'h', role: 'admin', usedBy: [], caKeySeal: 's', createdAt: DATE, expiresAt: DATE
  }
}

/** Stores a value in etcd, reads and renders everything twice, and returns the warnings. */
async function readBack (key: string, value: string): Promise<readonly object[]> {
  const cluster = createFakeCluster([voter('m1')])
  // Some keys are ignored unless they have a lease.
  const lease = await cluster.store.leaseGrant(60_000, { timeoutMs: 1_000 })
  const leaseId = lease.ok ? lease.value : undefined
  await cluster.store.txn({ compare: [], success: [{ op: 'put', key, value, leaseId }] }, { timeoutMs: 1_000 })
  const views = startViewCache(cluster)
  // Only a token has a seal, and parsing the key takes longer than all the rest.
  const caKey = key.startsWith('tokens/') ? ca.key : undefined
  const tokens = createEtcdTokenStore(cluster.store, cluster.clock, cluster.logger, caKey)
  for (let pass = 0; pass < 2; pass++) {
    const view = (await views.refresh())!
    JSON.stringify([reportMembers(view), reportAdmission(view, policy), reportJoins(view), await tokens.list()])
    renderSections(view, policy)
  }
  tokens.close()
  await views.close()
  return cluster.warnings
}

for (const [key, record] of Object.entries(RECORDS)) {
  t.test(`a malformed ${key} record causes one warning and no failure`, async t => {
    const valid = JSON.stringify(record)
    t.same(await readBack(key, valid), [])
    t.same(await readBack(key, '{}'), [{ key }])
    const deeplyNested = valid.replace('{', `{"extra":${'['.repeat(50_000)}${']'.repeat(50_000)},`)
    await t.resolves(fuzz(mutatedJson(record), async value => readBack(key, value), deeplyNested))
  })
}
