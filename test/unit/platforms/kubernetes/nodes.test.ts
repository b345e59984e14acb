import t from 'tap'
import { collectFindings } from '../../../../src/api/status/cluster-findings.ts'
import { adviseOnAbsentPod, diagnosePlacement } from '../../../../src/platforms/kubernetes/nodes.ts'
import { findPod } from '../../../../src/platforms/kubernetes/pod.ts'
import { dead, policy, view, voter } from '../../../support/views.ts'

const pod = findPod({ LOCKKEEPER_POD_STATEFUL_SET: 'etcd', LOCKKEEPER_POD_NAMESPACE: 'prod' })!

t.test('a node is reported if its failure would cost the quorum', async t => {
  const cases: Record<string, string[]> = {
    'a b c': [],
    'a b b': ['b'],
    'a ? ?': [],
    'a a': [],
    'a a b b': ['a', 'b'],
    'a a b b c': [],
    'a a a b c': ['a']
  }
  for (const [nodes, expected] of Object.entries(cases)) {
    const placements = nodes.split(' ').map((node, n) => ({ name: `etcd-${n}`, node: node === '?' ? undefined : node }))
    t.same(diagnosePlacement(pod, placements).map(({ message }) => /the node (\w)/.exec(message)?.[1]), expected, nodes)
  }
})

t.test('the remedy for an absent pod deletes its node first, and its volume only with quorum', async t => {
  function advise (name: string, stale: boolean): string {
    const cluster = view([voter('etcd-0'), voter('etcd-1'), dead(voter(name))], { stale })
    const options = { adviseOnAbsence: adviseOnAbsentPod.bind(undefined, pod) }
    return collectFindings(cluster, policy, 0, options).map(({ remediation }) => remediation).join(' ')
  }
  t.match(advise('etcd-2', false), /kubectl delete node NODE.*prod delete pvc\/data-etcd-2 pod\/etcd-2/)
  t.match(advise('etcd-2', true), 'Recover from lost quorum')
  t.notMatch(advise('etcd-2', true), 'delete pvc')
  t.notMatch(advise('etcd-2;reboot', false), 'kubectl')
})
