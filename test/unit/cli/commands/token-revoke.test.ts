import t from 'tap'
import type { RevokeTokenResult, TokenStore } from '../../../../src/api/tokens/store.ts'
import { revokeAll, revokeEach } from '../../../../src/cli/commands/token-revoke.ts'
import type { Revocation } from '../../../../src/cli/commands/token-revoke.ts'
import type { TokenAccess } from '../../../../src/cli/token-store.ts'

type Revoke = (id: string) => Promise<RevokeTokenResult>

const REVOKED = { ok: true, existed: true } as const
const ignore = (): void => undefined

function setUp (revoke: Revoke, stored = new Set<string>()): [Pick<TokenAccess, 'tokens' | 'toError'>, Revocation] {
  const list = async (): Promise<unknown> => ({ ok: true, tokens: [...stored].map(id => ({ id })) })
  const tokens = { revoke, list } as unknown as TokenStore
  return [{ tokens, toError: operation => new Error(operation) }, { ids: [], hasSentKeys: false }]
}

t.test('a deletion that hangs and then fails keeps no other token valid', async t => {
  const deleted: string[] = []
  let onLast = ignore
  const last = new Promise<void>(resolve => { onLast = resolve })
  const [store, done] = setUp(async id => {
    if (id === 'a') return last.then(() => ({ ok: false, message: 'timed out' }))
    deleted.push(id)
    if (id === 'c') onLast()
    return REVOKED
  })
  await t.rejects(revokeEach(store, ['a', 'b', 'c'], done, ignore), { message: 'revoke token a' })
  t.same([deleted, done.ids], [['b', 'c'], ['b', 'c']])
})

t.test('--all also revokes a token that was created meanwhile', async t => {
  const stored = new Set(Array.from({ length: 100 }, (_, index) => String(index)))
  const [store, done] = setUp(async id => {
    stored.delete(id)
    if (id === '99') stored.add('late')
    return REVOKED
  }, stored)
  await revokeAll(store, done, ignore)
  t.same([stored.size, done.ids.length], [0, 101])
})

t.test('--all fails if tokens remain', async t => {
  const [store, done] = setUp(async () => REVOKED, new Set(['a']))
  await t.rejects(revokeAll(store, done, ignore), { message: 'keep appearing' })
})
