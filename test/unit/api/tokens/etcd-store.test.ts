import { createPrivateKey, generateKeyPairSync } from 'node:crypto'
import t from 'tap'
import { NOOP_LOGGER } from '../../../../src/admission/ports.ts'
import { createEtcdTokenStore } from '../../../../src/api/tokens/etcd-store.ts'
import type { TokenSpec, TokenStore } from '../../../../src/api/tokens/store.ts'
import { systemClock } from '../../../../src/lib/clock.ts'
import type { Clock } from '../../../../src/lib/clock.ts'
import { fail } from '../../../../src/lib/etcd.ts'
import type { Txn } from '../../../../src/lib/etcd.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'
import type { MemoryStore } from '../../../support/memory-store.ts'
import { advanceUntilSettled, createVirtualClock } from '../../../support/virtual-clock.ts'

const { failure: TIMEOUT } = fail('ambiguous', 'timed out after 2000 ms')
const { failure: NO_QUORUM } = fail('no-quorum', 'etcdserver: request timed out')
const { key: CA_KEY } = await createCa('test')

function setUp (t: Teardown, clock = systemClock): { store: MemoryStore, tokens: TokenStore } {
  const store = createMemoryStore()
  const tokens = createEtcdTokenStore(store, clock, NOOP_LOGGER, CA_KEY)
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

t.test('reads only the tokens in question, and a change of one does not delay the others', async t => {
  const clock = createVirtualClock()
  const { tokens, store } = setUp(t, clock)
  const [admin, other] = [await createToken(tokens, { role: 'admin' }), await createToken(tokens)]
  await clock.advance(1_000)
  const reads: unknown[] = []
  store.injectFaults((_call, txn) => { reads.push(...txn?.success ?? []); return undefined })
  t.match(await advanceUntilSettled(clock, tokens.authenticate('zzzzzz.0000000000000000')), { kind: 'unknown' })
  t.same(reads, [{ op: 'get', key: 'tokens/zzzzzz' }])

  await tokens.revoke(other.id)
  const startedAtMs = clock.now()
  t.match(await advanceUntilSettled(clock, tokens.authenticate(admin.token)), { kind: 'known' })
  t.equal(clock.now(), startedAtMs)
  t.match(await advanceUntilSettled(clock, tokens.authenticate(other.token)), { kind: 'unknown' })
})

t.test('does not trust a read that a revocation, or the loss of the watch, has overtaken', async t => {
  for (const isReported of [true, false]) {
    const clock = createVirtualClock()
    const store = createMemoryStore()
    let onRead: (() => Promise<unknown>) | undefined
    const slow: MemoryStore = {
      ...store,
      onChange: listener => store.onChange(change => { if (isReported || change.kind !== 'keys') listener(change) }),
      async txn (...args) {
        const [reply, overtake] = [await store.txn(...args), onRead]
        onRead = undefined
        await overtake?.()
        return reply
      }
    }
    const tokens = createEtcdTokenStore(slow, clock, NOOP_LOGGER)
    t.teardown(() => { tokens.close() })
    const { id, token } = await createToken(tokens)
    await clock.advance(10_000)
    onRead = async () => {
      await tokens.revoke(id)
      if (!isReported) store.emit({ kind: 'resync' })
    }
    t.match(await advanceUntilSettled(clock, tokens.authenticate(token)), { kind: 'known' }, 'a concurrent request')
    t.match(await advanceUntilSettled(clock, tokens.authenticate(token)), { kind: 'unknown' })
  }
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

for (const role of ['controller', 'viewer', 'admin'] as const) {
  t.test(`a token of the role ${role} ends at its listed expiry, although its lease lives on`, async t => {
    let nowMs = Date.parse('2030-01-01T00:00:00Z')
    const { tokens } = setUp(t, { ...systemClock, date: () => new Date(nowMs).toISOString() })
    const { id, token } = await createToken(tokens, { role, ttlMs: 60_000 })
    t.match(await tokens.list(), { tokens: [{ expiresAt: '2030-01-01T00:01:00.000Z' }] })
    const check = async (): Promise<string[]> =>
      [(await tokens.authenticate(token)).kind, (await tokens.confirm(id)).kind]
    nowMs += 59_999
    t.same(await check(), ['known', 'valid'])
    nowMs += 1
    t.same(await check(), ['unknown', 'invalid'])
  })
}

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

t.test('stops accepting a revoked token within ten seconds, even if the watch stays quiet', async t => {
  const clock = createVirtualClock()
  const store = createMemoryStore()
  const withQuietWatch: MemoryStore = {
    ...store,
    onChange: listener => store.onChange(change => { if (change.kind !== 'keys') listener(change) })
  }
  const tokens = createEtcdTokenStore(withQuietWatch, clock, NOOP_LOGGER)
  t.teardown(() => { tokens.close() })
  const { token, id } = await createToken(tokens)
  const authenticate = async () => advanceUntilSettled(clock, tokens.authenticate(token))
  t.match(await authenticate(), { kind: 'known' })
  await tokens.revoke(id)
  await clock.advance(9_000)
  const callsBefore = store.calls.length
  const results = advanceUntilSettled(clock, Promise.all(Array.from({ length: 100 }, async () => {
    return tokens.authenticate(token)
  })))
  t.ok((await results).every(({ kind }) => kind === 'unknown'))
  t.equal(store.calls.length - callsBefore, 1, 'all callers share one read')
})

/** Records that members have used a token, once the cache has it. */
async function recordUses (tokens: TokenStore, token: string, memberIds: readonly string[]): Promise<void> {
  await tokens.authenticate(token)
  await tokens.recordUses(new Set([token.slice(0, 6)]), () => memberIds)
}

t.test('counts each member once, even if a response is lost, and keeps the token\'s lease', async t => {
  const { tokens, store } = setUp(t)
  const { token } = await createToken(tokens, { uses: 3, ttlMs: 60_000 })
  const [original] = store.keys()
  await tokens.authenticate(token)
  store.injectFaults((_call, txn) => txn?.success[0]?.op === 'put' ? { failure: TIMEOUT, applied: true } : undefined)
  await recordUses(tokens, token, ['a'])
  await recordUses(tokens, token, ['a', 'b'])
  t.match(await tokens.list(), { tokens: [{ used: 2, usedBy: ['a', 'b'] }] })
  t.equal(store.keys()[0]?.leaseId, original?.leaseId)
})

t.test('does not confirm a token while etcd is unreachable or after revocation', async t => {
  const { tokens, store } = setUp(t)
  const { id } = await createToken(tokens, { uses: 1 })
  store.injectFaults(() => ({ failure: TIMEOUT }))
  t.equal((await tokens.confirm(id)).kind, 'unavailable')
  store.injectFaults(undefined)
  await tokens.revoke(id)
  t.same(await tokens.confirm(id), { kind: 'invalid' })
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
    recordUses: async (memberIds: readonly string[]) => recordUses(tokens, token, memberIds),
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
    const token = await createSealedToken(t, systemClock, 3)
    // Disguised as a use, so that the key's version is plausible.
    await token.writeBack({ usedBy: ['x'], ...change })
    t.notOk(await token.hasCaKeys(), Object.keys(change).join())
  }
})

t.test('rolling back or padding the use count invalidates the seal', async t => {
  for (const usedBy of [[], ['x'], ['x', 'y']]) {
    const token = await createSealedToken(t, systemClock, 2)
    await token.recordUses(['a'])
    t.ok(await token.hasCaKeys(), 'the seal is still valid after a use')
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

t.test('no write revives the seal of an exhausted token', async t => {
  for (const usedBy of [[], ['x'], ['x', 'y'], ['x', 'y', 'z']]) {
    const token = await createSealedToken(t, systemClock, 2)
    await token.recordUses(['a', 'b'])
    t.notOk(await token.hasCaKeys())
    await token.writeBack({ usedBy })
    t.notOk(await token.hasCaKeys())
  }
})

t.test('the seal depends on the CA\'s key, not on how its file encodes it', async t => {
  const rsa = generateKeyPairSync('rsa', { modulusLength: 1_024 }).privateKey
  const ec = generateKeyPairSync('ec', { namedCurve: 'P-256' }).privateKey
  for (const [key, type] of [[rsa, 'pkcs1'], [ec, 'sec1']] as const) {
    const store = createMemoryStore()
    const open = (caKey: string): TokenStore => {
      const tokens = createEtcdTokenStore(store, systemClock, NOOP_LOGGER, caKey)
      t.teardown(() => { tokens.close() })
      return tokens
    }
    const pem = String(key.export({ type: 'pkcs8', format: 'pem' }))
    const { token } = await createToken(open(pem), { caKeys: true })
    const otherFormat = String(createPrivateKey(pem).export({ type, format: 'pem' }))
    for (const copy of [pem.trimEnd(), pem.replaceAll('\n', '\r\n'), otherFormat]) {
      t.match(await open(copy).authenticate(token), { token: { caKeys: true } })
    }
    for (const other of [CA_KEY, 'no key']) t.match(await open(other).authenticate(token), { token: { caKeys: false } })
  }
})
