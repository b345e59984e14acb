import t from 'tap'
import { chooseState, isServersCluster } from '../../../src/cli/state-rules.ts'
import type { EndpointFacts, StateChoice, StoppedServer } from '../../../src/cli/state-rules.ts'

const ATTACHED = { isAttached: true, clusterId: 'a' }
const OWN = { isAttached: false, clusterId: 'a' }

t.test('a stopped server decides only if the host has no member of another cluster', async t => {
  const cases: Record<string, [StoppedServer | undefined, string[], StateChoice]> = {
    'an empty host': [undefined, [], 'none'],
    'only a server': [ATTACHED, [], 'server'],
    'only a member': [undefined, ['b'], 'member'],
    'two members of one cluster': [undefined, ['a', 'a'], 'member'],
    'members of two clusters': [undefined, ['a', 'b'], 'ambiguous'],
    'an attached server with a member of its cluster': [ATTACHED, ['a'], 'server'],
    'an attached server with another member': [ATTACHED, ['b'], 'ambiguous'],
    'an attached server with both': [ATTACHED, ['a', 'b'], 'ambiguous'],
    'an attached server whose cluster is unknown': [{ ...ATTACHED, clusterId: undefined }, ['a'], 'ambiguous'],
    'a stopped node': [OWN, ['a'], 'server'],
    'a node that has moved since its server ran': [OWN, ['b'], 'member'],
    'a stopped node with a member of another cluster': [OWN, ['a', 'b'], 'ambiguous']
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
