import t from 'tap'
import { fail, NOOP_LOGGER } from '../../../src/admission/ports.ts'
import type { Txn } from '../../../src/admission/ports.ts'
import type { Clock } from '../../../src/lib/clock.ts'
import { createEtcdTokenStore } from '../../../src/tokens/etcd-store.ts'
import type { TokenSpec, TokenStore } from '../../../src/tokens/store.ts'
import { systemClock } from '../../../src/lib/clock.ts'
import { createMemoryStore } from '../../support/memory-store.ts'
import type { MemoryStore } from '../../support/memory-store.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createVirtualClock } from '../../support/virtual-clock.ts'

const { failure: NO_ANSWER } = fail('ambiguous', 'no answer within 2000 ms')
const { failure: NO_QUORUM } = fail('no-quorum', 'etcdserver: request timed out')
const ALICE = { node: 'alice', peerUrl: 'https://192.0.2.1:2380' }
const BOB = { node: 'bob', peerUrl: 'https://192.0.2.2:2380' }

function build (t: Teardown, clock: Clock = systemClock): { store: MemoryStore, tokens: TokenStore } {
  const store = createMemoryStore()
  const tokens = createEtcdTokenStore(store, clock, NOOP_LOGGER, 'CA key')
  t.teardown(() => { tokens.close() })
  return { store, tokens }
}

async function make (tokens: TokenStore, wanted: Partial<TokenSpec> = {}): Promise<{ id: string, token: string }> {
  const made = await tokens.create({ role: 'controller', ttlMs: undefined, ...wanted })
  if (!made.ok) throw new Error(made.message)
  return { id: made.info.id, token: made.token }
}

t.test('a token that was made is known, with all that was said of it', async t => {
  const { tokens } = build(t)
  const { token, id } = await make(tokens, { role: 'admin', node: 'alice', uses: 2, description: 'for alice' })
  const found = await tokens.authenticate(token)
  t.match(found, {
    kind: 'known',
    token: { id, role: 'admin', node: 'alice', uses: 2, used: 0, description: 'for alice' }
  })
})

t.test('the secret stands nowhere in the store', async t => {
  const { tokens, store } = build(t)
  const { token } = await make(tokens)
  t.notMatch(JSON.stringify(store.keys().map(pair => pair.value)), token.slice(7))
})

t.test('a known token costs the store no call', async t => {
  const { tokens, store } = build(t)
  const { token } = await make(tokens)
  await tokens.authenticate(token)
  const before = store.calls.length
  t.equal((await tokens.authenticate(token)).kind, 'known')
  t.equal((await tokens.authenticate('no token at all')).kind, 'unknown')
  t.equal(store.calls.length, before)
})

t.test('nobody can tell by the time or the answer which IDs exist', async t => {
  let wall = Date.parse('2030-01-01T00:00:00Z')
  const { tokens, store } = build(t, { ...systemClock, date: () => new Date(wall).toISOString() })
  const [{ id }, expired] = [await make(tokens), await make(tokens, { ttlMs: 60_000 })]
  wall += 2 * 3_600_000
  const wrong = [`${id}.0000000000000000`, expired.token, 'zzzzzz.0000000000000000']
  const ask = async (token: string) => {
    const before = store.calls.length
    return [(await tokens.authenticate(token)).kind, store.calls.length - before]
  }
  await ask(expired.token)
  for (const token of wrong) t.same(await ask(token), ['unknown', 1], token)
  store.emit({ kind: 'lost' })
  store.injectFaults(call => call === 'txn' ? { failure: NO_QUORUM } : undefined)
  for (const token of wrong) t.same(await ask(token), ['unavailable', 2], token)
})

t.test('a hundred unknown tokens at once share a reading', async t => {
  const { tokens, store } = build(t)
  await tokens.authenticate('aaaaaa.0000000000000000')
  const before = store.calls.length
  const unknown = Array.from({ length: 100 }, (_, at) => `a${String(at).padStart(5, '0')}.0000000000000000`)
  const found = await Promise.all(unknown.map(token => tokens.authenticate(token)))
  t.ok(found.every(({ kind }) => kind === 'unknown'))
  t.ok(store.calls.length - before <= 2, `${store.calls.length - before} calls`)
})

t.test('a token made by another replica is known even before the watch tells of it', async t => {
  const store = createMemoryStore()
  const slow: MemoryStore = {
    ...store,
    onChange: listener => store.onChange(change => { if (change.kind !== 'keys') listener(change) })
  }
  const here = createEtcdTokenStore(slow, systemClock, NOOP_LOGGER)
  const there = createEtcdTokenStore(store, systemClock, NOOP_LOGGER)
  t.teardown(() => { here.close(); there.close() })
  await here.authenticate('aaaaaa.0000000000000000')
  const { token } = await make(there)
  t.equal((await here.authenticate(token)).kind, 'known')
})

t.test('a revoked token is unknown at once', async t => {
  const { tokens } = build(t)
  const { token, id } = await make(tokens)
  await tokens.authenticate(token)
  t.same(await tokens.revoke(id), { ok: true, existed: true })
  t.equal((await tokens.authenticate(token)).kind, 'unknown')
  t.same(await tokens.revoke(id), { ok: true, existed: false }, 'revoking twice does no harm')
})

t.test('revoking gives the lease back', async t => {
  const { tokens, store } = build(t)
  const { id } = await make(tokens, { ttlMs: 60_000 })
  await tokens.revoke(id)
  t.ok(store.calls.includes('leaseRevoke'))
})

t.test('a token is gone when its lease ends', async t => {
  const { tokens, store } = build(t)
  const { token } = await make(tokens, { ttlMs: 60_000 })
  t.equal((await tokens.authenticate(token)).kind, 'known')
  const [pair] = store.keys()
  t.not(pair?.leaseId, '0')
  store.expire(pair?.leaseId ?? '')
  t.equal((await tokens.authenticate(token)).kind, 'unknown')
})

t.test('a lease that etcd keeps starting anew does not keep a token for ever', async t => {
  let wall = Date.parse('2030-01-01T00:00:00Z')
  const { tokens } = build(t, { ...systemClock, date: () => new Date(wall).toISOString() })
  const { token } = await make(tokens, { ttlMs: 60_000 })
  wall += 2 * 3_600_000
  t.equal((await tokens.authenticate(token)).kind, 'unknown')
})

t.test('a clock that jumps by an hour leaves tokens valid, however short their lives', async t => {
  let wall = Date.parse('2030-01-01T00:00:00Z')
  const { tokens } = build(t, { ...systemClock, date: () => new Date(wall).toISOString() })
  const made = await Promise.all([60_000, 600_000, 3_600_000].map(ttlMs => make(tokens, { ttlMs })))
  wall += 3_600_000
  for (const { token } of made) t.equal((await tokens.authenticate(token)).kind, 'known')
})

t.test('a store that does not answer makes tokens unavailable, never unknown', async t => {
  const { tokens, store } = build(t)
  store.injectFaults(() => ({ failure: NO_ANSWER }))
  t.equal((await tokens.authenticate('aaaaaa.0000000000000000')).kind, 'unavailable')
  t.match(await tokens.create({ role: 'viewer', ttlMs: undefined }), { ok: false })
  t.match(await tokens.list(), { ok: false })
  t.match(await tokens.revoke('aaaaaa'), { ok: false })
})

t.test('a known token stays known while the store does not answer', async t => {
  const { tokens, store } = build(t)
  const { token } = await make(tokens)
  await tokens.authenticate(token)
  store.injectFaults(() => ({ failure: NO_ANSWER }))
  t.equal((await tokens.authenticate(token)).kind, 'known')
})

t.test('without the watch tokens are read anew; while etcd is silent, viewers are known for ten minutes', async t => {
  const clock = createVirtualClock()
  const { tokens, store } = build(t, clock)
  const ask = async (bearer = token): Promise<string> => {
    const answer = tokens.authenticate(bearer)
    await clock.advance(1_000)
    return (await answer).kind
  }
  const [{ token, id }, controller] = [await make(tokens, { role: 'viewer' }), await make(tokens)]
  t.equal(await ask(), 'known')
  t.equal(await ask(controller.token), 'known')
  store.emit({ kind: 'lost' })
  store.injectFaults(() => ({ failure: NO_ANSWER }))
  t.equal(await ask(), 'known')
  t.equal(await ask(controller.token), 'unavailable', 'it is handed keys, and may have been revoked')
  await clock.advance(11 * 60_000)
  t.equal(await ask(), 'unavailable')
  store.injectFaults(undefined)
  t.equal(await ask(), 'known')
  await tokens.revoke(id)
  t.equal(await ask(), 'unknown', 'revoked meanwhile')
})

t.test('without a quorum a serializable read vouches for a token, and not against one', async t => {
  const { tokens, store } = build(t)
  const { token } = await make(tokens)
  await tokens.authenticate(token)
  store.emit({ kind: 'lost' })
  store.injectFaults(call => call === 'txn' ? { failure: NO_QUORUM } : undefined)
  t.equal((await tokens.authenticate(token)).kind, 'known')
  t.equal((await tokens.authenticate('zzzzzz.0000000000000000')).kind, 'unavailable')
})

t.test('one use is one membership, however often the same joiner asks', async t => {
  const { tokens } = build(t)
  const { id } = await make(tokens, { uses: 1 })
  t.same(await tokens.redeem(id, BOB, true), { kind: 'redeemed' }, 'a trial counts nothing')
  t.same(await tokens.redeem(id, ALICE, false), { kind: 'redeemed' })
  t.same(await tokens.redeem(id, ALICE, false), { kind: 'redeemed' })
  t.same(await tokens.redeem(id, BOB, false), { kind: 'exhausted' })
  t.match(await tokens.list(), { ok: true, tokens: [{ id, used: 1 }] })
})

t.test('the last use goes to one of many who want it at once', async t => {
  const { tokens } = build(t)
  const { id } = await make(tokens, { uses: 1 })
  const joiners = [ALICE, BOB, { ...BOB, node: 'carol' }]
  const answers = await Promise.all(joiners.map(joiner => tokens.redeem(id, joiner, false)))
  t.same(answers.map(({ kind }) => kind).sort(), ['redeemed', 'exhausted', 'exhausted'])
})

t.test('a redemption whose reply was lost is found again and counted once', async t => {
  const { tokens, store } = build(t)
  const { id } = await make(tokens, { uses: 2 })
  let txns = 0
  store.injectFaults(call => call === 'txn' && ++txns === 2 ? { failure: NO_ANSWER, applied: true } : undefined)
  t.same(await tokens.redeem(id, ALICE, false), { kind: 'redeemed' })
  store.injectFaults(undefined)
  t.match(await tokens.list(), { ok: true, tokens: [{ used: 1 }] })
})

t.test('a redemption keeps the token\'s lease', async t => {
  const { tokens, store } = build(t)
  const { id } = await make(tokens, { uses: 2, ttlMs: 60_000 })
  const [before] = store.keys()
  await tokens.redeem(id, ALICE, false)
  t.equal(store.keys()[0]?.leaseId, before?.leaseId)
})

t.test('a revoked token makes no membership, and an unreachable store says so', async t => {
  const { tokens, store } = build(t)
  const { id } = await make(tokens, { uses: 1 })
  store.injectFaults(() => ({ failure: NO_ANSWER }))
  t.equal((await tokens.redeem(id, ALICE, false)).kind, 'unavailable')
  store.injectFaults(undefined)
  await tokens.revoke(id)
  t.same(await tokens.redeem(id, ALICE, false), { kind: 'exhausted' })
})

t.test('a token whose creation got no answer is handed out only if it stands there', async t => {
  const { tokens, store } = build(t)
  let txns = 0
  store.injectFaults(call => call === 'txn' && ++txns === 1 ? { failure: NO_ANSWER, applied: true } : undefined)
  const made = await make(tokens)
  t.equal((await tokens.authenticate(made.token)).kind, 'known')
  txns = 0
  store.injectFaults(call => call === 'txn' && ++txns === 1 ? { failure: NO_ANSWER } : undefined)
  t.match(await tokens.create({ role: 'viewer', ttlMs: 60_000 }), { ok: false })
})

t.test('a record that is none of ours is passed over', async t => {
  const { tokens, store } = build(t)
  const { token } = await make(tokens)
  const [good] = store.keys()
  await store.txn({
    compare: [],
    success: [
      { op: 'put', key: 'tokens/broken', value: '{' },
      { op: 'put', key: 'tokens/number', value: '7' },
      { op: 'put', key: 'tokens/foreign', value: good?.value ?? '' }
    ]
  }, { timeoutMs: 1000 })
  t.equal((await tokens.authenticate(token)).kind, 'known')
})

/** Creates a token with CA keys, and the means of an attacker who can write to etcd. */
async function sealedToken (t: Teardown, clock?: Clock, uses = 1) {
  const { tokens, store } = build(t, clock)
  const { id, token } = await make(tokens, { caKeys: true, uses, node: 'alice', ttlMs: 60_000 })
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
  t.test(`a record restored from history after ${cause} yields no CA keys`, async t => {
    const token = await sealedToken(t)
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
    const token = await sealedToken(t)
    // Disguised as a redemption, so that the key's version is plausible.
    await token.writeBack({ usedBy: ['x'], ...change })
    t.notOk(await token.hasCaKeys(), Object.keys(change).join())
  }
})

t.test('rolling back or padding the use count invalidates the seal', async t => {
  for (const usedBy of [[], ['x'], ['x', 'y']]) {
    const token = await sealedToken(t)
    await token.tokens.redeem(token.id, ALICE, false)
    t.ok(await token.hasCaKeys(), 'a redemption keeps it valid')
    await token.writeBack({ usedBy })
    t.notOk(await token.hasCaKeys())
  }
})

t.test('a token with CA keys expires on time even if its lease is kept alive', async t => {
  let nowMs = Date.parse('2030-01-01T00:00:00Z')
  const token = await sealedToken(t, { ...systemClock, date: () => new Date(nowMs).toISOString() })
  nowMs += 61_000
  t.notOk(await token.hasCaKeys())
})

t.test('sealing survives lost responses, and leaves no record behind when it fails', async t => {
  const { tokens, store } = build(t)
  const isPut = (txn: Txn | undefined, text: string): boolean =>
    txn?.success.some(op => op.op === 'put' && op.value.includes(text)) === true
  store.injectFaults((_call, txn) => isPut(txn, 'caKeySeal') ? { failure: NO_ANSWER } : undefined)
  await t.rejects(make(tokens, { caKeys: true }))
  t.same(store.keys(), [])
  store.injectFaults((_call, txn) => isPut(txn, '') ? { failure: NO_ANSWER, applied: true } : undefined)
  const { token } = await make(tokens, { caKeys: true })
  t.match(await tokens.authenticate(token), { token: { caKeys: true } })
})

t.test('a retired token cannot be revived, even if some of its uses were never counted', async t => {
  const token = await sealedToken(t, systemClock, 3)
  await token.tokens.redeem(token.id, ALICE, false)
  t.ok(await token.hasCaKeys())
  await token.tokens.retire(() => true)
  await token.writeBack({ usedBy: ['x', 'y', 'z'] })
  t.notOk(await token.hasCaKeys())
})
