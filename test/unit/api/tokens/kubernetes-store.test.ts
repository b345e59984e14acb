import { join } from 'node:path'
import t from 'tap'
import { decodeSecret } from '../../../../src/api/tokens/bootstrap-secret.ts'
import { createSecretsClient } from '../../../../src/api/tokens/kubernetes-api.ts'
import { createKubernetesTokenStore } from '../../../../src/api/tokens/kubernetes-store.ts'
import type { TokenStore } from '../../../../src/api/tokens/store.ts'
import { systemClock } from '../../../../src/lib/clock.ts'
import type { Clock } from '../../../../src/lib/clock.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { startKubernetes } from '../../../support/kubernetes.ts'
import type { TestKubernetes } from '../../../support/kubernetes.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { until } from '../../../support/until.ts'

const ca = await createCa('kubernetes-ca')
const TOKEN = 'abc123.0123456789abcdef'
/** The Secret data that k0s writes for a controller token. */
const SECRET = {
  'token-id': 'abc123',
  'token-secret': '0123456789abcdef',
  'expiration': '2030-01-01T00:00:00Z',
  'usage-bootstrap-controller-join': 'true',
  'usage-controller-join': 'true'
}
const UNKNOWN_TOKEN = 'new000.0123456789abcdef'

/** Runs 50 times faster than real time, to shorten the store's delay between reads. */
const fastClock: Clock = {
  ...systemClock,
  now: () => systemClock.now() * 50,
  sleep: async (ms, signal) => systemClock.sleep(ms / 50, signal)
}

interface Fixture {
  readonly kubernetes: TestKubernetes
  readonly tokens: TokenStore
  readonly log: readonly string[]
}

async function setUp (t: Teardown, clock = fastClock): Promise<Fixture> {
  const kubernetes = await startKubernetes(t, ca)
  const kubeconfig = join(scratchDirectory(t), 'admin.conf')
  await kubernetes.writeKubeconfig(kubeconfig)
  const log: string[] = []
  const capture = (fields: object, message: string): void => { log.push(`${message} ${JSON.stringify(fields)}`) }
  const tokens = createKubernetesTokenStore(createSecretsClient(kubeconfig), clock, { info: capture, warn: capture })
  t.teardown(() => { tokens.close() })
  return { kubernetes, tokens, log }
}

t.test('decodes Secrets by the same rules as k0s', async t => {
  const worker = {
    'usage-bootstrap-controller-join': 'false',
    'usage-controller-join': 'yes',
    'usage-bootstrap-authentication': 'true'
  }
  const cases: Record<string, readonly [overrides: Record<string, string>, expected: object]> = {
    'controller token': [{}, { info: { id: 'abc123', role: 'controller', caKeys: true } }],
    'legacy usage key only': [{ 'usage-bootstrap-controller-join': '' }, { info: { role: 'controller' } }],
    'expiration with a UTC offset':
      [{ expiration: '2030-01-01T02:00:00+02:00' }, { info: { expiresAt: '2030-01-01T00:00:00.000Z' } }],
    'no expiration': [{ expiration: '' }, { info: { expiresAt: undefined } }],
    'worker token': [worker, { info: { role: 'worker', caKeys: false } }],
    'malformed expiration': [{ expiration: 'tomorrow' }, { ok: false, message: /expiration.*tomorrow/ }],
    'nonexistent date': [{ expiration: '2030-13-01T00:00:00Z' }, { ok: false, message: /expiration/ }],
    'ID that differs from the Secret name':
      [{ 'token-id': 'abc124' }, { ok: false, message: /does not match.*abc124/ }],
    'missing secret': [{ 'token-secret': '' }, { ok: false, message: /token-secret/ }]
  }
  for (const [name, [overrides, expected]] of Object.entries(cases)) {
    const secret = { name: 'bootstrap-token-abc123', createdAt: '', data: { ...SECRET, ...overrides } }
    t.match(decodeSecret(secret), expected, name)
  }
})

t.test('accepts a token with the correct secret until its exact expiration time', async t => {
  let date = '2029-12-31T23:59:59Z'
  const { kubernetes, tokens, log } = await setUp(t, { ...fastClock, date: () => date })
  kubernetes.secrets.set('bootstrap-token-abc123', SECRET)
  kubernetes.secrets.set('bootstrap-token-bad000', SECRET)
  t.match(await tokens.authenticate(TOKEN), { kind: 'known', token: { role: 'controller' } })
  t.equal((await tokens.authenticate('abc123.0123456789abcdee')).kind, 'unknown')
  date = '2030-01-01T00:00:00Z'
  t.equal((await tokens.authenticate(TOKEN)).kind, 'unknown')
  t.match(log, [/invalid token.*bootstrap-token-bad000.*does not match/])
})

t.test('makes only a few API calls for a thousand valid or guessed tokens', async t => {
  const { kubernetes, tokens } = await setUp(t, systemClock)
  kubernetes.secrets.set('bootstrap-token-abc123', SECRET)
  await Promise.all(Array.from({ length: 1_000 }, () => tokens.authenticate(TOKEN)))
  const guesses = Array.from({ length: 1_000 }, (_, index) => `a${String(index).padStart(5, '0')}.0000000000000000`)
  await Promise.all(guesses.map(guess => tokens.authenticate(guess)))
  t.ok(kubernetes.calls.length < 20, `${kubernetes.calls.length} calls`)
})

t.test('reports unavailable rather than unknown while Kubernetes is failing', async t => {
  const { kubernetes, tokens, log } = await setUp(t)
  kubernetes.secrets.set('bootstrap-token-abc123', SECRET)
  const viewer = await tokens.create({ role: 'viewer', ttlMs: undefined })
  if (!viewer.ok) throw new Error(viewer.message)
  t.equal((await tokens.authenticate(viewer.token)).kind, 'known')
  t.equal((await tokens.authenticate(TOKEN)).kind, 'known')
  kubernetes.responseStatus = 403
  t.match(await tokens.authenticate(UNKNOWN_TOKEN), {
    kind: 'unavailable',
    message: /403: request rejected/
  })
  t.equal((await tokens.authenticate(viewer.token)).kind, 'known', 'a cached viewer token stays valid')
  t.equal((await tokens.authenticate(TOKEN)).kind, 'unavailable', 'a controller token may have been deleted')
  t.equal((await tokens.confirm('abc123')).kind, 'unavailable')
  kubernetes.responseStatus = 0
  const timeout = AbortSignal.timeout.bind(AbortSignal)
  t.capture(AbortSignal, 'timeout', (ms: number) => timeout(kubernetes.responseStatus === 0 ? ms / 50 : ms))
  t.match(await tokens.authenticate(UNKNOWN_TOKEN), { kind: 'unavailable', message: /within 3 s/ })
  kubernetes.responseStatus = 200
  t.equal((await tokens.authenticate(UNKNOWN_TOKEN)).kind, 'unknown')
  t.match(log, [/cannot read.*403/, /recovered/])
})

t.test('creates Secrets in the k0s format', async t => {
  const { kubernetes, tokens } = await setUp(t)
  const created = await tokens.create({ role: 'controller', ttlMs: 3_600_000 })
  if (!created.ok) throw new Error(created.message)
  const [[name, data] = ['', {}]] = [...kubernetes.secrets]
  t.equal(name, `bootstrap-token-${created.info.id}`)
  t.match(data, {
    'token-id': created.info.id,
    'token-secret': created.token.slice(7),
    'expiration': /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ$/,
    'usage-bootstrap-controller-join': 'true',
    'usage-controller-join': 'true'
  })
  t.match(await tokens.create({ role: 'controller', ttlMs: undefined, uses: 1 }), { ok: false, message: /--uses/ })
})

t.test('refuses a token without the CA keys, because it would grant them', async t => {
  const { kubernetes, tokens } = await setUp(t)
  for (const role of ['controller', 'admin'] as const) {
    t.match(await tokens.create({ role, ttlMs: undefined, caKeys: false }), { ok: false, isUnsupported: true }, role)
  }
  t.equal(kubernetes.secrets.size, 0)
})

t.test('stops accepting a deleted token within ten seconds, even if the next poll is late', async t => {
  let nowMs = 0
  const sleep: Clock['sleep'] = async (ms, signal) => systemClock.sleep(ms > 1_000 ? 2 ** 30 : 0, signal)
  const { kubernetes, tokens } = await setUp(t, { ...systemClock, now: () => nowMs, sleep })
  kubernetes.secrets.set('bootstrap-token-abc123', { ...SECRET, expiration: '' })
  await until('the token is known', async () => (await tokens.authenticate(TOKEN)).kind === 'known')
  kubernetes.secrets.clear()
  nowMs += 9_000
  await until('the token is rejected', async () => (await tokens.authenticate(TOKEN)).kind === 'unknown')
  t.same(await tokens.confirm('abc123'), { kind: 'invalid' })
})
