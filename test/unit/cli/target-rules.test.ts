import t from 'tap'
import { chooseState } from '../../../src/cli/target-rules.ts'
import type { MemberFacts, ServerFacts, StateChoice } from '../../../src/cli/target-rules.ts'

const ATTACHED: ServerFacts = { status: 'stopped', isAttached: true, clusterId: 'a' }
const OWN: ServerFacts = { ...ATTACHED, isAttached: false }
const A: MemberFacts = { clusterId: 'a', isInUse: false }
const B: MemberFacts = { clusterId: 'b', isInUse: false }
const B_IN_USE: MemberFacts = { ...B, isInUse: true }
const UNREADABLE: MemberFacts = { clusterId: undefined, isInUse: false }

t.test('a command uses the one cluster that the host can mean, or none', async t => {
  const cases: Record<string, [ServerFacts | undefined, MemberFacts[], StateChoice]> = {
    'only a server': [ATTACHED, [], 'server'],
    'only a member': [undefined, [B], 'member'],
    'two members of one cluster': [undefined, [A, A], 'member'],
    'members of two clusters': [undefined, [A, B], 'ambiguous'],
    'the same, although only one is in use': [undefined, [A, B_IN_USE], 'ambiguous'],
    'a running server with another member': [{ ...ATTACHED, status: 'running' }, [B_IN_USE], 'server'],
    'an attached server with a member of its cluster': [ATTACHED, [A], 'server'],
    'an attached server with another member, both stopped': [ATTACHED, [B], 'ambiguous'],
    'a server that was left behind': [ATTACHED, [B_IN_USE], 'member'],
    'an installed server that is down': [{ ...ATTACHED, status: 'installed' }, [B_IN_USE], 'ambiguous'],
    'an attached server with both': [ATTACHED, [A, B_IN_USE], 'ambiguous'],
    'an attached server whose cluster is unknown': [{ ...ATTACHED, clusterId: undefined }, [A], 'ambiguous'],
    'a stopped node': [OWN, [A], 'server'],
    'a node that has moved since its server ran': [OWN, [B], 'member'],
    'a stopped node with a member of another cluster': [OWN, [A, B], 'ambiguous'],
    'a stopped node whose member is unreadable': [OWN, [UNREADABLE], 'server'],
    'an unreadable member beside one of another cluster': [ATTACHED, [UNREADABLE, B], 'ambiguous'],
    'an unreadable member, which may be the one that is meant': [undefined, [UNREADABLE, B_IN_USE], 'ambiguous']
  }
  for (const [name, [server, members, choice]] of Object.entries(cases)) {
    t.equal(chooseState(server, members), choice, name)
  }
})
