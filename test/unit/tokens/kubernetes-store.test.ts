import { join } from 'node:path'
import t from 'tap'
import type { Clock } from '../../../src/lib/clock.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { systemClock } from '../../../src/lib/clock.ts'
import { decodeSecret } from '../../../src/tokens/bootstrap-secret.ts'
import { createSecretsClient } from '../../../src/tokens/kubernetes-api.ts'
import { createKubernetesTokenStore } from '../../../src/tokens/kubernetes-store.ts'
import type { TokenStore } from '../../../src/tokens/store.ts'
import type { Teardown } from '../../support/etcd.ts'
import { startKubernetes } from '../../support/kubernetes.ts'
import type { TestKubernetes } from '../../support/kubernetes.ts'
import { temporaryDirectory } from '../../support/server.ts'

const ca = await createCa('kubernetes-ca')
const TOKEN = 'abc123.0123456789abcdef'
/** As k0s makes one for a controller; each test changes what it is about. */
const SECRET = {
  'token-id': 'abc123',
  'token-secret': '0123456789abcdef',
  'expiration': '2030-01-01T00:00:00Z',
  'usage-bootstrap-controller-join': 'true',
  'usage-controller-join': 'true'
}
/** A token that no Secret has. */
const UNKNOWN = 'new000.0123456789abcdef'

/** Fifty times as fast: the store waits between two readings. */
const hasty: Clock = {
  ...systemClock,
  now: () => systemClock.now() * 50,
  sleep: async (ms, signal) => systemClock.sleep(ms / 50, signal)
}

interface Stage {
  readonly kubernetes: TestKubernetes
  readonly tokens: TokenStore
  readonly log: readonly string[]
}

async function build (t: Teardown, clock: Clock = hasty): Promise<Stage> {
  const kubernetes = await startKubernetes(t, ca)
  const kubeconfig = join(await temporaryDirectory(t), 'admin.conf')
  await kubernetes.writeKubeconfig(kubeconfig)
  const log: string[] = []
  const note = (fields: object, message: string): void => { log.push(`${message} ${JSON.stringify(fields)}`) }
  const tokens = createKubernetesTokenStore(createSecretsClient(kubeconfig), clock, { info: note, warn: note })
  t.teardown(() => { tokens.close() })
  return { kubernetes, tokens, log }
}

t.test('the Secrets of k0s, k0smotron and others are read by k0s\'s rules', async t => {
  const worker = {
    'usage-bootstrap-controller-join': 'false',
    'usage-controller-join': 'yes',
    'usage-bootstrap-authentication': 'true'
  }
  const cases: Record<string, readonly [change: Record<string, string>, found: object | RegExp]> = {
    'a controller\'s': [{}, { info: { id: 'abc123', role: 'controller' } }],
    'the legacy usage alone': [{ 'usage-bootstrap-controller-join': '' }, { info: { role: 'controller' } }],
    'a local time zone':
      [{ expiration: '2030-01-01T02:00:00+02:00' }, { info: { expiresAt: '2030-01-01T00:00:00.000Z' } }],
    'one that never expires': [{ expiration: '' }, { info: { expiresAt: undefined } }],
    'a worker\'s': [worker, { info: { role: 'worker' } }],
    'a malformed expiry': [{ expiration: 'tomorrow' }, /expiration is not a time.*tomorrow/],
    'a date that does not exist': [{ expiration: '2030-13-01T00:00:00Z' }, /expiration is not a time/],
    'an ID that is not the name\'s': [{ 'token-id': 'abc124' }, /name does not match/],
    'no secret': [{ 'token-secret': '' }, /token-secret/]
  }
  for (const [what, [change, found]] of Object.entries(cases)) {
    const secret = { name: 'bootstrap-token-abc123', createdAt: '', data: { ...SECRET, ...change } }
    t.match(decodeSecret(secret), found, what)
  }
})

t.test('a token is known by its secret, until the second in which it expires', async t => {
  let date = '2029-12-31T23:59:59Z'
  const { kubernetes, tokens, log } = await build(t, { ...hasty, date: () => date })
  kubernetes.secrets.set('bootstrap-token-abc123', SECRET)
  kubernetes.secrets.set('bootstrap-token-bad000', SECRET)
  t.match(await tokens.authenticate(TOKEN), { kind: 'known', token: { role: 'controller' } })
  t.equal((await tokens.authenticate('abc123.0123456789abcdee')).kind, 'unknown')
  date = '2030-01-01T00:00:00Z'
  t.equal((await tokens.authenticate(TOKEN)).kind, 'unknown')
  t.match(log, [/not a valid token.*bootstrap-token-bad000.*does not match/])
})

t.test('a thousand joiners cost a handful of calls, and so does whoever guesses', async t => {
  const { kubernetes, tokens } = await build(t, systemClock)
  kubernetes.secrets.set('bootstrap-token-abc123', SECRET)
  await Promise.all(Array.from({ length: 1_000 }, () => tokens.authenticate(TOKEN)))
  const guesses = Array.from({ length: 1_000 }, (_, at) => `a${String(at).padStart(5, '0')}.0000000000000000`)
  await Promise.all(guesses.map(guess => tokens.authenticate(guess)))
  t.ok(kubernetes.calls.length < 20, `${kubernetes.calls.length} calls`)
})

t.test('a Kubernetes that does not answer makes nobody\'s token wrong', async t => {
  const { kubernetes, tokens, log } = await build(t)
  kubernetes.secrets.set('bootstrap-token-abc123', SECRET)
  t.equal((await tokens.authenticate(TOKEN)).kind, 'known')
  kubernetes.responseStatus = 403
  t.match(await tokens.authenticate(UNKNOWN), {
    kind: 'unavailable',
    message: /Kubernetes answers 403: secrets is refused/
  })
  t.equal((await tokens.authenticate(TOKEN)).kind, 'known', 'what was read a moment ago counts')
  kubernetes.responseStatus = 0
  t.match(await tokens.authenticate(UNKNOWN), { kind: 'unavailable', message: /has not answered within 3 s/ })
  kubernetes.responseStatus = 200
  t.equal((await tokens.authenticate(UNKNOWN)).kind, 'unknown')
  t.match(log, [/tokens cannot be checked.*403/, /answers again/])
})

t.test('a token is made as k0s makes it', async t => {
  const { kubernetes, tokens } = await build(t)
  const made = await tokens.create({ role: 'controller', ttlMs: 3_600_000 })
  if (!made.ok) throw new Error(made.message)
  const [[name, data] = ['', {}]] = [...kubernetes.secrets]
  t.equal(name, `bootstrap-token-${made.info.id}`)
  t.match(data, {
    'token-id': made.info.id,
    'token-secret': made.token.slice(7),
    'expiration': /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ$/,
    'usage-bootstrap-controller-join': 'true',
    'usage-controller-join': 'true'
  })
  t.match(await tokens.create({ role: 'controller', ttlMs: undefined, uses: 1 }), { ok: false, message: /--uses/ })
})
