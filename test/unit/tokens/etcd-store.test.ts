import t from 'tap'
import { NOOP_LOGGER } from '../../../src/admission/ports.ts'
import { systemClock } from '../../../src/lib/clock.ts'
import type { Clock } from '../../../src/lib/clock.ts'
import { fail } from '../../../src/lib/etcd.ts'
import type { Txn } from '../../../src/lib/etcd.ts'
import { createEtcdTokenStore } from '../../../src/tokens/etcd-store.ts'
import type { TokenSpec, TokenStore } from '../../../src/tokens/store.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createMemoryStore } from '../../support/memory-store.ts'
import type { MemoryStore } from '../../support/memory-store.ts'
import { createVirtualClock } from '../../support/virtual-clock.ts'

const { failure: TIMEOUT } = fail('ambiguous', 'timed out after 2000 ms')
const { failure: NO_QUORUM } = fail('no-quorum', 'etcdserver: request timed out')
const ALICE = { node: 'alice', peerUrl: 'https://192.0.2.1:2380' }
const BOB = { node: 'bob', peerUrl: 'https://192.0.2.2:2380' }

function setUp (t: Teardown, clock: Clock = systemClock): { store: MemoryStore, tokens: TokenStore } {
  const store = createMemoryStore()
  const tokens = createEtcdTokenStore(store, clock, NOOP_LOGGER, 'CA key')
  t.teardown(() => { tokens.close() })
  return { store, tokens }
}

async function createToken (tokens: TokenStore, overrides: Partial<TokenSpec> = {}) {
  const created = await tokens.create({ role: 'controller', ttlMs: undefined, ...overrides })
  if (!created.ok) throw new Error(created.message)
  return { id: created.info.id, token: created.token }
}

t.test('authenticates a new token and returns its metadata', async t => {
  const { tokens } = setUp(t)
  const { token, id } = await createToken(tokens, { role: 'admin', node: 'alice', uses: 2, description: 'for alice' })
  const found = await tokens.authenticate(token)
  t.match(found, {
    kind: 'known',
    token: { id, role: 'admin', node: 'alice', uses: 2, used: 0, description: 'for alice' }
  })
})

t.test('does not store the secret', async t => {
  const { tokens, store } = setUp(t)
  const { token } = await createToken(tokens)
  t.notMatch(JSON.stringify(store.keys().map(pair => pair.value)), token.slice(7))
})

t.test('does not query etcd for a cached or malformed token', async t => {
  const { tokens, store } = setUp(t)
  const { token } = await createToken(tokens)
  await tokens.authenticate(token)
  const callsBefore = store.calls.length
  t.equal((await tokens.authenticate(token)).kind, 'known')
  t.equal((await tokens.authenticate('malformed')).kind, 'unknown')
  t.equal(store.calls.length, callsBefore)
})

t.test('does not reveal which token IDs exist through timing or results', async t => {
  let nowMs = Date.parse('2030-01-01T00:00:00Z')
  const { tokens, store } = setUp(t, { ...systemClock, date: () => new Date(nowMs).toISOString() })
  const [{ id }, expired] = [await createToken(tokens), await createToken(tokens, { ttlMs: 60_000 })]
  nowMs += 2 * 3_600_000
  const invalidTokens = [`${id}.0000000000000000`, expired.token, 'zzzzzz.0000000000000000']
  const authenticate = async (token: string) => {
    const callsBefore = store.calls.length
    return [(await tokens.authenticate(token)).kind, store.calls.length - callsBefore]
  }
  await authenticate(expired.token)
  for (const token of invalidTokens) t.same(await authenticate(token), ['unknown', 1], token)
  store.emit({ kind: 'lost' })
  store.injectFaults(call => call === 'txn' ? { failure: NO_QUORUM } : undefined)
  for (const token of invalidTokens) t.same(await authenticate(token), ['unavailable', 2], token)
})

t.test('coalesces concurrent lookups of unknown tokens', async t => {
  const { tokens, store } = setUp(t)
  await tokens.authenticate('aaaaaa.0000000000000000')
  const callsBefore = store.calls.length
  const unknown = Array.from({ length: 100 }, (_, index) => `a${String(index).padStart(5, '0')}.0000000000000000`)
  const found = await Promise.all(unknown.map(token => tokens.authenticate(token)))
  t.ok(found.every(({ kind }) => kind === 'unknown'))
  t.ok(store.calls.length - callsBefore <= 2, `${store.calls.length - callsBefore} calls`)
})

t.test('finds a token created by another replica before the watch event arrives', async t => {
  const store = createMemoryStore()
  const withoutKeyEvents: MemoryStore = {
    ...store,
    onChange: listener => store.onChange(change => { if (change.kind !== 'keys') listener(change) })
  }
  const local = createEtcdTokenStore(withoutKeyEvents, systemClock, NOOP_LOGGER)
  const remote = createEtcdTokenStore(store, systemClock, NOOP_LOGGER)
  t.teardown(() => { local.close(); remote.close() })
  await local.authenticate('aaaaaa.0000000000000000')
  const { token } = await createToken(remote)
  t.equal((await local.authenticate(token)).kind, 'known')
})

t.test('rejects a revoked token immediately', async t => {
  const { tokens } = setUp(t)
  const { token, id } = await createToken(tokens)
  await tokens.authenticate(token)
  t.same(await tokens.revoke(id), { ok: true, existed: true })
  t.equal((await tokens.authenticate(token)).kind, 'unknown')
  t.same(await tokens.revoke(id), { ok: true, existed: false }, 'revocation is idempotent')
})

t.test('revokes the lease along with the token', async t => {
  const { tokens, store } = setUp(t)
  const { id } = await createToken(tokens, { ttlMs: 60_000 })
  await tokens.revoke(id)
  t.ok(store.calls.includes('leaseRevoke'))
})

t.test('rejects a token after its lease expires', async t => {
  const { tokens, store } = setUp(t)
  const { token } = await createToken(tokens, { ttlMs: 60_000 })
  t.equal((await tokens.authenticate(token)).kind, 'known')
  const [pair] = store.keys()
  t.not(pair?.leaseId, '0')
  store.expire(pair?.leaseId ?? '')
  t.equal((await tokens.authenticate(token)).kind, 'unknown')
})

t.test('expires a token by wall clock if its lease keeps being renewed', async t => {
  let nowMs = Date.parse('2030-01-01T00:00:00Z')
  const { tokens } = setUp(t, { ...systemClock, date: () => new Date(nowMs).toISOString() })
  const { token } = await createToken(tokens, { ttlMs: 60_000 })
  nowMs += 2 * 3_600_000
  t.equal((await tokens.authenticate(token)).kind, 'unknown')
})

t.test('tolerates a one-hour clock jump, even for short-lived tokens', async t => {
  let nowMs = Date.parse('2030-01-01T00:00:00Z')
  const { tokens } = setUp(t, { ...systemClock, date: () => new Date(nowMs).toISOString() })
  const created = await Promise.all([60_000, 600_000, 3_600_000].map(ttlMs => createToken(tokens, { ttlMs })))
  nowMs += 3_600_000
  for (const { token } of created) t.equal((await tokens.authenticate(token)).kind, 'known')
})

t.test('reports unavailable rather than unknown while etcd is unreachable', async t => {
  const { tokens, store } = setUp(t)
  store.injectFaults(() => ({ failure: TIMEOUT }))
  t.equal((await tokens.authenticate('aaaaaa.0000000000000000')).kind, 'unavailable')
  t.match(await tokens.create({ role: 'viewer', ttlMs: undefined }), { ok: false })
  t.match(await tokens.list(), { ok: false })
  t.match(await tokens.revoke('aaaaaa'), { ok: false })
})

t.test('accepts a cached token while requests fail but the watch is connected', async t => {
  const { tokens, store } = setUp(t)
  const { token } = await createToken(tokens)
  await tokens.authenticate(token)
  store.injectFaults(() => ({ failure: TIMEOUT }))
  t.equal((await tokens.authenticate(token)).kind, 'known')
})

t.test('accepts cached viewer tokens, but not controller tokens, for the first ten minutes of an outage', async t => {
  const clock = createVirtualClock()
  const { tokens, store } = setUp(t, clock)
  const authenticate = async (bearer = token): Promise<string> => {
    const result = tokens.authenticate(bearer)
    await clock.advance(1_000)
    return (await result).kind
  }
  const [{ token, id }, controller] = [await createToken(tokens, { role: 'viewer' }), await createToken(tokens)]
  t.equal(await authenticate(), 'known')
  t.equal(await authenticate(controller.token), 'known')
  store.emit({ kind: 'lost' })
  store.injectFaults(() => ({ failure: TIMEOUT }))
  t.equal(await authenticate(), 'known')
  t.equal(await authenticate(controller.token), 'unavailable', 'a controller token may have been revoked')
  await clock.advance(11 * 60_000)
  t.equal(await authenticate(), 'unavailable')
  store.injectFaults(undefined)
  t.equal(await authenticate(), 'known')
  await tokens.revoke(id)
  t.equal(await authenticate(), 'unknown', 'revocation takes effect without the watch')
})

t.test('without quorum, trusts a serializable read to accept a token but not to reject one', async t => {
  const { tokens, store } = setUp(t)
  const { token } = await createToken(tokens)
  await tokens.authenticate(token)
  store.emit({ kind: 'lost' })
  store.injectFaults(call => call === 'txn' ? { failure: NO_QUORUM } : undefined)
  t.equal((await tokens.authenticate(token)).kind, 'known')
  t.equal((await tokens.authenticate('zzzzzz.0000000000000000')).kind, 'unavailable')
})

t.test('counts one use per joiner, regardless of retries', async t => {
  const { tokens } = setUp(t)
  const { id } = await createToken(tokens, { uses: 1 })
  t.same(await tokens.redeem(id, BOB, /* isDryRun */ true), { kind: 'redeemed' }, 'a dry run is not counted')
  t.same(await tokens.redeem(id, ALICE, /* isDryRun */ false), { kind: 'redeemed' })
  t.same(await tokens.redeem(id, ALICE, /* isDryRun */ false), { kind: 'redeemed' })
  t.same(await tokens.redeem(id, BOB, /* isDryRun */ false), { kind: 'exhausted' })
  t.match(await tokens.list(), { ok: true, tokens: [{ id, used: 1 }] })
})

t.test('grants the last use to exactly one of several concurrent joiners', async t => {
  const { tokens } = setUp(t)
  const { id } = await createToken(tokens, { uses: 1 })
  const joiners = [ALICE, BOB, { ...BOB, node: 'carol' }]
  const results = await Promise.all(joiners.map(joiner => tokens.redeem(id, joiner, /* isDryRun */ false)))
  t.same(results.map(({ kind }) => kind).sort(), ['exhausted', 'exhausted', 'redeemed'])
})

t.test('counts a redemption once if its response is lost', async t => {
  const { tokens, store } = setUp(t)
  const { id } = await createToken(tokens, { uses: 2 })
  let txnCount = 0
  store.injectFaults(call => call === 'txn' && ++txnCount === 2 ? { failure: TIMEOUT, applied: true } : undefined)
  t.same(await tokens.redeem(id, ALICE, /* isDryRun */ false), { kind: 'redeemed' })
  store.injectFaults(undefined)
  t.match(await tokens.list(), { ok: true, tokens: [{ used: 1 }] })
})

t.test('preserves the token\'s lease on redemption', async t => {
  const { tokens, store } = setUp(t)
  const { id } = await createToken(tokens, { uses: 2, ttlMs: 60_000 })
  const [original] = store.keys()
  await tokens.redeem(id, ALICE, /* isDryRun */ false)
  t.equal(store.keys()[0]?.leaseId, original?.leaseId)
})

t.test('does not redeem a token while etcd is unreachable or after revocation', async t => {
  const { tokens, store } = setUp(t)
  const { id } = await createToken(tokens, { uses: 1 })
  store.injectFaults(() => ({ failure: TIMEOUT }))
  t.equal((await tokens.redeem(id, ALICE, /* isDryRun */ false)).kind, 'unavailable')
  store.injectFaults(undefined)
  await tokens.revoke(id)
  t.same(await tokens.redeem(id, ALICE, /* isDryRun */ false), { kind: 'exhausted' })
})

t.test('after a lost response, returns a new token only if it was stored', async t => {
  const { tokens, store } = setUp(t)
  let txnCount = 0
  store.injectFaults(call => call === 'txn' && ++txnCount === 1 ? { failure: TIMEOUT, applied: true } : undefined)
  const created = await createToken(tokens)
  t.equal((await tokens.authenticate(created.token)).kind, 'known')
  txnCount = 0
  store.injectFaults(call => call === 'txn' && ++txnCount === 1 ? { failure: TIMEOUT } : undefined)
  t.match(await tokens.create({ role: 'viewer', ttlMs: 60_000 }), { ok: false })
})

t.test('skips malformed and misplaced records', async t => {
  const { tokens, store } = setUp(t)
  const { token } = await createToken(tokens)
  const [validEntry] = store.keys()
  await store.txn({
    compare: [],
    success: [
      { op: 'put', key: 'tokens/broken', value: '{' },
      { op: 'put', key: 'tokens/number', value: '7' },
      { op: 'put', key: 'tokens/foreign', value: validEntry?.value ?? '' }
    ]
  }, { timeoutMs: 1000 })
  t.equal((await tokens.authenticate(token)).kind, 'known')
})

/** Creates a token that grants the CA keys, with helpers that simulate an attacker who can write to etcd. */
async function createSealedToken (t: Teardown, clock?: Clock, uses = 1) {
  const { tokens, store } = setUp(t, clock)
  const { id, token } = await createToken(tokens, { caKeys: true, uses, node: 'alice', ttlMs: 60_000 })
  const original = store.keys()[0]!
  return {
    tokens,
    store,
    id,
    original,
    async writeBack (changes: object = {}) {
      const value = JSON.stringify({ ...JSON.parse(original.value) as object, ...changes })
      await store.txn({ compare: [], success: [{ op: 'put', key: original.key, value }] }, { timeoutMs: 1_000 })
    },
    async hasCaKeys () {
      const caller = await tokens.authenticate(token)
      return caller.kind === 'known' && caller.token.caKeys
    }
  }
}

for (const cause of ['revocation', 'expiry']) {
  t.test(`a record restored from history after ${cause} does not grant the CA keys`, async t => {
    const token = await createSealedToken(t)
    t.ok(await token.hasCaKeys())
    if (cause === 'revocation') await token.tokens.revoke(token.id)
    else token.store.expire(token.original.leaseId)
    for (const version of [1, 2, 3]) {
      await token.writeBack()
      t.notOk(await token.hasCaKeys(), `at key version ${version}`)
    }
  })
}

t.test('changing a limit invalidates the seal', async t => {
  for (const change of [{ uses: 9 }, { node: undefined }, { expiresAt: undefined }, { role: 'admin' }]) {
    const token = await createSealedToken(t)
    // Disguised as a redemption, so that the key's version is plausible.
    await token.writeBack({ usedBy: ['x'], ...change })
    t.notOk(await token.hasCaKeys(), Object.keys(change).join())
  }
})

t.test('rolling back or padding the use count invalidates the seal', async t => {
  for (const usedBy of [[], ['x'], ['x', 'y']]) {
    const token = await createSealedToken(t)
    await token.tokens.redeem(token.id, ALICE, /* isDryRun */ false)
    t.ok(await token.hasCaKeys(), 'the seal is still valid after a redemption')
    await token.writeBack({ usedBy })
    t.notOk(await token.hasCaKeys())
  }
})

t.test('a token that grants the CA keys expires on time even if its lease is kept alive', async t => {
  let nowMs = Date.parse('2030-01-01T00:00:00Z')
  const token = await createSealedToken(t, { ...systemClock, date: () => new Date(nowMs).toISOString() })
  nowMs += 61_000
  t.notOk(await token.hasCaKeys())
})

t.test('sealing survives lost responses, and leaves no record behind when it fails', async t => {
  const { tokens, store } = setUp(t)
  const isPut = (txn: Txn | undefined, text: string): boolean =>
    txn?.success.some(op => op.op === 'put' && op.value.includes(text)) === true
  store.injectFaults((_call, txn) => isPut(txn, 'caKeySeal') ? { failure: TIMEOUT } : undefined)
  await t.rejects(createToken(tokens, { caKeys: true }))
  t.same(store.keys(), [])
  store.injectFaults((_call, txn) => isPut(txn, '') ? { failure: TIMEOUT, applied: true } : undefined)
  const { token } = await createToken(tokens, { caKeys: true })
  t.match(await tokens.authenticate(token), { token: { caKeys: true } })
})

t.test('a retired token cannot be revived, even if some of its uses were never counted', async t => {
  const token = await createSealedToken(t, systemClock, 3)
  await token.tokens.redeem(token.id, ALICE, /* isDryRun */ false)
  t.ok(await token.hasCaKeys())
  await token.tokens.retire(() => true)
  await token.writeBack({ usedBy: ['x', 'y', 'z'] })
  t.notOk(await token.hasCaKeys())
})
