/** What every token store does, wherever it keeps the tokens. */
import { join } from 'node:path'
import t from 'tap'
import { fail, NOOP_LOGGER } from '../../../src/admission/ports.ts'
import type { Clock } from '../../../src/lib/clock.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { systemClock } from '../../../src/lib/clock.ts'
import { openTokenStore } from '../../../src/tokens/open.ts'
import type { TokenSpec, TokenStore } from '../../../src/tokens/store.ts'
import type { Teardown } from '../../support/etcd.ts'
import { startKubernetes } from '../../support/kubernetes.ts'
import { createMemoryStore } from '../../support/memory-store.ts'
import { temporaryDirectory } from '../../support/server.ts'

interface Opened {
  readonly tokens: TokenStore
  /** From now on what is behind the store does not answer. */
  readonly silence: () => void
}

const ca = await createCa('kubernetes-ca')

const STORES: Readonly<Record<string, (t: Teardown, clock: Clock) => Promise<Opened>>> = {
  async 'etcd' (_, clock) {
    const store = createMemoryStore()
    return {
      tokens: openTokenStore({ store, caKey: ca.key }, clock, NOOP_LOGGER),
      silence: () => { store.injectFaults(() => fail('ambiguous', 'no answer within 2000 ms')) }
    }
  },
  async 'Kubernetes' (t, clock) {
    const kubernetes = await startKubernetes(t, ca)
    const kubeconfig = join(await temporaryDirectory(t), 'admin.conf')
    await kubernetes.writeKubeconfig(kubeconfig)
    return { tokens: openTokenStore({ kubeconfig }, clock, NOOP_LOGGER), silence: () => { kubernetes.responseStatus = 503 } }
  }
}

/** Readings keep their distance; the tests need not. */
function hasty (date: () => string): Clock {
  return {
    now: () => systemClock.now() * 50,
    after: (ms, work) => systemClock.after(ms / 50, work),
    sleep: async (ms, signal) => systemClock.sleep(ms / 50, signal),
    date
  }
}

async function make (tokens: TokenStore, wanted: Partial<TokenSpec> = {}): Promise<{ id: string, token: string }> {
  const made = await tokens.create({ role: 'controller', ttlMs: undefined, ...wanted })
  if (!made.ok) throw new Error(made.message)
  return { id: made.info.id, token: made.token }
}

for (const [name, open] of Object.entries(STORES)) {
  t.test(`tokens in ${name}`, async t => {
    let date = '2030-01-01T00:00:00.000Z'
    const build = async (t: Teardown): Promise<Opened> => {
      date = '2030-01-01T00:00:00.000Z'
      const opened = await open(t, hasty(() => date))
      t.teardown(() => { opened.tokens.close() })
      return opened
    }

    t.test('a token is known by its whole secret, with its role and what it is for', async t => {
      const { tokens } = await build(t)
      for (const role of ['controller', 'viewer', 'admin'] as const) {
        const { token, id } = await make(tokens, { role, description: 'for the test' })
        const info = { id, role, description: 'for the test', expiresAt: undefined }
        t.match(await tokens.authenticate(token), { kind: 'known', token: info })
        t.equal((await tokens.authenticate(`${id}.0000000000000000`)).kind, 'unknown')
      }
      t.equal((await tokens.authenticate('no token at all')).kind, 'unknown')
    })

    t.test('a token is listed until it is revoked, and good for nothing afterwards', async t => {
      const { tokens } = await build(t)
      const { token, id } = await make(tokens)
      const joiner = { node: 'alice', peerUrl: 'https://192.0.2.1:2380' }
      await tokens.authenticate(token)
      t.match(await tokens.list(), { ok: true, tokens: [{ id }] })
      t.same(await tokens.redeem(id, joiner, false), { kind: 'redeemed' })
      t.same(await tokens.revoke(id), { ok: true, existed: true })
      t.same(await tokens.revoke(id), { ok: true, existed: false }, 'revoking twice does no harm')
      t.same(await tokens.revoke('no ID'), { ok: true, existed: false })
      t.same(await tokens.list(), { ok: true, tokens: [] })
    })

    t.test('a token expires', async t => {
      const { tokens } = await build(t)
      const { token } = await make(tokens, { ttlMs: 3_600_000 })
      t.match(await tokens.authenticate(token), { kind: 'known', token: { expiresAt: '2030-01-01T01:00:00.000Z' } })
      date = '2030-01-01T03:00:00.000Z'
      t.equal((await tokens.authenticate(token)).kind, 'unknown')
    })

    t.test('a store that does not answer says so, and calls no token wrong', async t => {
      const { tokens, silence } = await build(t)
      const { token } = await make(tokens, { role: 'viewer' })
      t.equal((await tokens.authenticate(token)).kind, 'known')
      silence()
      t.equal((await tokens.authenticate(token)).kind, 'known', 'what was read a moment ago counts')
      t.match(await tokens.authenticate('new000.0000000000000000'), { kind: 'unavailable', message: /\w/ })
      t.match(await tokens.create({ role: 'viewer', ttlMs: undefined }), { ok: false, message: /\w/ })
      t.match(await tokens.list(), { ok: false, message: /\w/ })
      t.match(await tokens.revoke('aaaaaa'), { ok: false, message: /\w/ })
    })
  })
}
