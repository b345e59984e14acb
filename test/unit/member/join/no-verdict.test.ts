/** A response without a verdict says nothing about the cluster or the joiner's address. */
import t from 'tap'
import { parseExtraFlags } from '../../../../src/member/etcd/config.ts'
import { findReachablePeerUrl } from '../../../../src/member/join/preflight/reachability.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import type { MemberFile } from '../../../../src/member/state/member-file.ts'
import { checkCanRejoin } from '../../../../src/platforms/systemd/preflight/rejoin.ts'
import { startStubServer } from '../../../support/joiner.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

const LIMITED = [429, { reason: 'TooManyRequests' }] as const

t.test('a joiner that is rate-limited keeps its preferred peer URL', async t => {
  const { token } = await startStubServer(t, [LIMITED, [200, { verdict: 'admit' }]])
  t.match(await findReachablePeerUrl(token, 'm2', undefined), /^https:/)
})

t.test('a rejoin without a verdict is refused, because the cluster may have no quorum', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  const member = { node: 'm2', peerUrl: 'https://m2:2380' } as MemberFile
  const context = { signal: new AbortController().signal, onEvent: () => undefined }
  for (const response of [LIMITED, [200, '<html>maintenance</html>'], [404, 'no such page']] as const) {
    const { token } = await startStubServer(t, [response])
    const check = checkCanRejoin(memberDir, member, { extraFlags: parseExtraFlags([]), token }, context)
    await t.rejects(check, { code: 'ServerUnavailable' }, JSON.stringify(response))
  }
})

t.test('a rejoin is refused before any data is moved if the server refuses the token', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  const member = { phase: 'intended', node: 'm2', peerUrl: 'https://m2:2380' } as MemberFile
  const context = { signal: new AbortController().signal, onEvent: () => undefined }
  for (const reason of ['TokenExhausted', 'WrongNode', 'WrongRole']) {
    const { token } = await startStubServer(t, [[403, { reason }]])
    const check = checkCanRejoin(memberDir, member, { extraFlags: parseExtraFlags([]), token }, context)
    await t.rejects(check, { code: reason })
  }
})

t.test('a rejoin suggests lost quorum only if the server reports that', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  const member = { phase: 'intended', node: 'm2', peerUrl: 'https://m2:2380' } as MemberFile
  const context = { signal: new AbortController().signal, onEvent: () => undefined }
  const cases = [[429, 'TooManyRequests'], [503, 'TokenStoreUnavailable'], [503, 'NoQuorum']] as const
  for (const [status, reason] of cases) {
    const { token } = await startStubServer(t, [[status, { reason }]])
    const check = checkCanRejoin(memberDir, member, { extraFlags: parseExtraFlags([]), token }, context)
    await t.rejects(check, { message: reason === 'NoQuorum' ? /"Quorum is lost"/ : /^(?!.*quorum)/i }, reason)
  }
})
