import t from 'tap'
import { chooseState, isServersCluster } from '../../../src/cli/state-rules.ts'
import type { EndpointFacts, LocalMember, StateChoice, StoppedServer } from '../../../src/cli/state-rules.ts'

const ATTACHED = { isAttached: true }
const OWN = { isAttached: false }
const known = { clusterId: 'a', isInRoster: true }
const newer = { clusterId: 'a', isInRoster: false }
const foreign = { clusterId: 'b', isInRoster: false }

t.test('a stopped server decides only for members that it has seen', async t => {
  const cases: Record<string, [StoppedServer | undefined, LocalMember[], StateChoice]> = {
    'an empty host': [undefined, [], 'none'],
    'only a server': [ATTACHED, [], 'server'],
    'only a member': [undefined, [foreign], 'member'],
    'two members of one cluster': [undefined, [newer, newer], 'member'],
    'members of two clusters': [undefined, [newer, foreign], 'ambiguous'],
    'an attached server with a member of its cluster': [ATTACHED, [known], 'server'],
    'an attached server with another member': [ATTACHED, [foreign], 'ambiguous'],
    'an attached server with both': [ATTACHED, [known, foreign], 'ambiguous'],
    'a stopped node': [OWN, [known], 'server'],
    'a node that has moved since its server ran': [OWN, [foreign], 'member'],
    'a stopped node with a newer member of its cluster': [OWN, [known, newer], 'member'],
    'a stopped node with a member of another cluster': [OWN, [known, foreign], 'ambiguous']
  }
  for (const [name, [server, members, choice]] of Object.entries(cases)) {
    t.equal(chooseState(server, members), choice, name)
  }
})

t.test('the server\'s state is used with --etcd-endpoints only for its own cluster', async t => {
  const silent: EndpointFacts = { hasOtherCa: false, sharesMember: undefined, hasServerUrls: false }
  const cases: Record<string, [Partial<EndpointFacts>, boolean]> = {
    'another member of its cluster': [{ sharesMember: true }, true],
    'its own endpoint, which is down': [{ hasServerUrls: true }, true],
    'an unknown endpoint, which is down': [{}, false],
    'another cluster with the same CA': [{ sharesMember: false }, false],
    'another cluster at its own endpoint': [{ sharesMember: false, hasServerUrls: true }, false],
    'a re-created etcd with a new CA': [{ sharesMember: true, hasServerUrls: true, hasOtherCa: true }, false]
  }
  for (const [name, [facts, isOwn]] of Object.entries(cases)) {
    t.equal(isServersCluster({ ...silent, ...facts }), isOwn, name)
  }
})
