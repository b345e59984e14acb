/** Contract tests that every token store must pass. */
import { join } from 'node:path'
import t from 'tap'
import { NOOP_LOGGER } from '../../../../src/admission/ports.ts'
import { readEvents } from '../../../../src/admission/state/history.ts'
import type { NewEvent } from '../../../../src/admission/state/history.ts'
import { createEtcdTokenStore } from '../../../../src/api/tokens/etcd-store.ts'
import { createSecretsClient } from '../../../../src/api/tokens/kubernetes-api.ts'
import { createKubernetesTokenStore } from '../../../../src/api/tokens/kubernetes-store.ts'
import type { TokenSpec, TokenStore } from '../../../../src/api/tokens/store.ts'
import { systemClock } from '../../../../src/lib/clock.ts'
import type { Clock } from '../../../../src/lib/clock.ts'
import { fail } from '../../../../src/lib/etcd.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { startKubernetes } from '../../../support/kubernetes.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

interface Fixture {
  readonly tokens: TokenStore
  /** Makes all further backend requests fail. */
  readonly startOutage: () => void
  readonly listEvents: () => Promise<readonly NewEvent[]>
}

const ca = await createCa('kubernetes-ca')

const STORES: Readonly<Record<string, (t: Teardown, clock: Clock) => Promise<Fixture>>> = {
  async 'etcd' (_, clock) {
    const store = createMemoryStore()
    return {
      tokens: createEtcdTokenStore(store, clock, NOOP_LOGGER, ca.key),
      startOutage: () => { store.injectFaults(() => fail('ambiguous', 'timed out after 2000 ms')) },
      async listEvents () {
        const read = await readEvents(store)
        return read.ok ? read.value : []
      }
    }
  },
  async 'Kubernetes' (t, clock) {
    const kubernetes = await startKubernetes(t, ca)
    const kubeconfig = join(scratchDirectory(t), 'admin.conf')
    await kubernetes.writeKubeconfig(kubeconfig)
    const events: NewEvent[] = []
    const secrets = createSecretsClient(kubeconfig)
    return {
      tokens: createKubernetesTokenStore(secrets, clock, NOOP_LOGGER, event => events.push(event)),
      startOutage: () => { kubernetes.responseStatus = 503 },
      listEvents: async () => events
    }
  }
}

/** Returns a clock that runs 50 times faster than real time, to shorten the stores' delay between reads. */
function createFastClock (date: () => string): Clock {
  return {
    now: () => systemClock.now() * 50,
    after: (ms, callback) => systemClock.after(ms / 50, callback),
    sleep: async (ms, signal) => systemClock.sleep(ms / 50, signal),
    date
  }
}

async function createToken (tokens: TokenStore, overrides: Partial<TokenSpec> = {}) {
  const created = await tokens.create({ role: 'controller', ttlMs: undefined, ...overrides })
  if (!created.ok) throw new Error(created.message)
  return { id: created.info.id, token: created.token }
}

for (const [name, open] of Object.entries(STORES)) {
  t.test(`${name} token store`, async t => {
    let date = '2030-01-01T00:00:00.000Z'
    const setUp = async (t: Teardown): Promise<Fixture> => {
      date = '2030-01-01T00:00:00.000Z'
      const fixture = await open(t, createFastClock(() => date))
      t.teardown(() => { fixture.tokens.close() })
      return fixture
    }

    t.test('requires the correct secret, and returns the role and description', async t => {
      const { tokens } = await setUp(t)
      for (const role of ['controller', 'viewer', 'admin'] as const) {
        const { token, id } = await createToken(tokens, { role, description: 'for the test' })
        const info = { id, role, description: 'for the test', expiresAt: undefined }
        t.match(await tokens.authenticate(token), { kind: 'known', token: info })
        t.equal((await tokens.authenticate(`${id}.0000000000000000`)).kind, 'unknown')
      }
      t.equal((await tokens.authenticate('malformed')).kind, 'unknown')
    })

    t.test('records who creates and revokes a token, but no change that did not happen', async t => {
      const { tokens, listEvents } = await setUp(t)
      const created = await tokens.create({ role: 'admin', ttlMs: 60_000, caKeys: true, description: 'CI' }, 'dave@m1')
      const id = created.ok ? created.info.id : ''
      await tokens.revoke(id, 'token k3x9ab')
      await tokens.revoke(id, 'erin@m1')
      t.same((await listEvents()).map(({ actor, action, subject, reason }) => [actor, action, subject, reason]), [
        ['dave@m1', 'token-create', `admin token ${id}`, 'CI'],
        ['token k3x9ab', 'token-revoke', id, undefined]
      ])
    })

    t.test('lists a token until it is revoked', async t => {
      const { tokens } = await setUp(t)
      const { token, id } = await createToken(tokens)
      await tokens.authenticate(token)
      t.match(await tokens.list(), { ok: true, tokens: [{ id }] })
      t.same(await tokens.confirm(id), { kind: 'valid' })
      t.same(await tokens.revoke(id), { ok: true, existed: true })
      t.same(await tokens.revoke(id), { ok: true, existed: false }, 'revocation is idempotent')
      t.same(await tokens.revoke('no ID'), { ok: true, existed: false })
      t.same(await tokens.list(), { ok: true, tokens: [] })
    })

    t.test('rejects an expired token', async t => {
      const { tokens } = await setUp(t)
      const { token } = await createToken(tokens, { ttlMs: 3_600_000 })
      t.match(await tokens.authenticate(token), { kind: 'known', token: { expiresAt: '2030-01-01T01:00:00.000Z' } })
      date = '2030-01-01T03:00:00.000Z'
      t.equal((await tokens.authenticate(token)).kind, 'unknown')
    })

    t.test('reports a backend outage instead of rejecting tokens', async t => {
      const { tokens, startOutage } = await setUp(t)
      const { token } = await createToken(tokens, { role: 'viewer' })
      t.equal((await tokens.authenticate(token)).kind, 'known')
      startOutage()
      t.equal((await tokens.authenticate(token)).kind, 'known', 'cached tokens stay valid')
      t.match(await tokens.authenticate('new000.0000000000000000'), { kind: 'unavailable', message: /\w/ })
      t.match(await tokens.create({ role: 'viewer', ttlMs: undefined }), { ok: false, message: /\w/ })
      t.match(await tokens.list(), { ok: false, message: /\w/ })
      t.match(await tokens.revoke('aaaaaa'), { ok: false, message: /\w/ })
    })
  })
}
