import t from 'tap'
import { parseExtraFlags } from '../../../../src/member/etcd/config.ts'
import type { JoinEventListener } from '../../../../src/member/events.ts'
import type { JoinOptions } from '../../../../src/member/join/context.ts'
import { moveMemberAside } from '../../../../src/member/join/move-aside.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { createMember, joinPlatform } from '../fixtures.ts'

/** Nothing listens on this port. */
const PEER_URL = 'https://127.0.0.1:1'

t.test('a member that is moved aside keeps its membership only under the same name and peer URL', async t => {
  const cases: Record<string, [Pick<JoinOptions, 'name' | 'peerUrl'>, memberId: string | undefined]> = {
    'no options': [{}, '1'],
    'the same name and peer URL': [{ name: 'm1', peerUrl: PEER_URL }, '1'],
    'another peer URL': [{ peerUrl: 'https://127.0.0.2:1' }, undefined],
    'another name': [{ name: 'm2' }, undefined]
  }
  for (const [name, [options, memberId]] of Object.entries(cases)) {
    await t.test(name, async t => {
      const memberDir = await createMember(new MemberDir(scratchDirectory(t)), { peerUrl: PEER_URL, secret: 'secret' })
      const context = { memberDir, platform: joinPlatform(memberDir), extraFlags: parseExtraFlags([]) }
      const warnings: string[] = []
      const onEvent: JoinEventListener = event => { if (event.kind === 'warning') warnings.push(event.code) }
      await moveMemberAside({ ...context, ...options, onEvent })
      t.has(await readMemberFile(memberDir), { node: 'm1', secret: 'secret', memberId })
      t.strictSame(warnings, memberId === undefined ? ['MemberNotReplaced'] : [])
    })
  }
})
