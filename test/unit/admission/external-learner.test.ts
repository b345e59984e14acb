/** A started learner that another tool added, such as a standby, is neither promoted nor evicted. */
import t from 'tap'
import { isExternalLearner } from '../../../src/admission/rules/ownership.ts'
import { decideRemoval } from '../../../src/admission/rules/removal.ts'
import type { ClusterView, ObservedMember } from '../../../src/admission/rules/types.ts'
import { collectFindings } from '../../../src/api/status/cluster-findings.ts'
import { findCompetingOperation } from '../../../src/cluster/defrag/rules.ts'
import { hexId } from '../../../src/lib/etcd.ts'
import { findLock, setUp } from '../support/admission.ts'
import { insertLearner, markStarted } from '../../support/fake-cluster.ts'
import { dead, fakePeerUrl, learner, policy, records, unstarted, view, voter } from '../../support/views.ts'

const voters = [voter('m1'), voter('m2'), voter('m3')]
const NO_RECORDS = { records: records({}) }
const standby = learner('n')
const adding = (node: string): Partial<ClusterView> => ({ pendingOwner: { node, peerAddress: fakePeerUrl(node) } })

t.test('decides whose a learner is', async t => {
  const cases: Record<string, readonly [ObservedMember, Partial<ClusterView>, isExternal: boolean]> = {
    'started, without a record': [standby, {}, true],
    'the same, while it is unreachable': [dead(standby, 10 * policy.startTimeoutMs), {}, true],
    'while another joiner is being added': [standby, adding('x'), true],
    'admitted by a server': [standby, { records: records({ n: {} }) }, false],
    'admitted, before its record is written': [standby, adding('n'), false],
    'claimed by a joiner': [standby, { records: records({ n: { origin: 'adopted', tokenId: 'abcdef' } }) }, false],
    'never started': [unstarted('n'), {}, false],
    'on k0s': [standby, { isK0s: true }, false],
    'a voter': [voter('n'), {}, false]
  }
  for (const [name, [member, state, isExternal]] of Object.entries(cases)) {
    t.equal(isExternalLearner(view([...voters, member], { ...NO_RECORDS, ...state }), member), isExternal, name)
  }
})

t.test('it is reported with both remedies, and blocks neither a removal nor a defragmentation', async t => {
  const withStandby = view([...voters, standby], NO_RECORDS)
  const id = hexId(standby.id)
  const message = new RegExp(`etcdctl member promote ${id}.*lockkeeper member remove ${id}`)
  t.match(collectFindings(withStandby, policy), { length: 1, 0: { code: 'ExternalLearner', message } })
  t.same(decideRemoval(withStandby, voters[2]!), { kind: 'remove' })
  t.equal(findCompetingOperation(withStandby), undefined)
})

t.test('one that starts under a running server is left alone until its removal is requested', async t => {
  const { cluster, join, removeMember } = await setUp(t, { policy: { startTimeoutMs: 20_000 } })
  const id = insertLearner(cluster, fakePeerUrl('standby'))
  await cluster.clock.advance(6_000)
  t.ok(findLock(cluster), 'until it starts, it would be evicted')
  markStarted(cluster, id, 'standby')
  await cluster.clock.advance(6_000)
  t.notOk(findLock(cluster))
  cluster.peerPorts.set(id, 'unreachable')
  const blocked = join('a', { holdMs: 0 })
  await cluster.clock.advance(60_000)
  t.match(blocked.result, { kind: 'wait', reason: 'ExternalLearner' })
  t.same(cluster.changes, [])

  const removal = removeMember(id, 'requested', 10_000)
  await cluster.clock.advance(10_000)
  t.equal(await removal, undefined)
  t.same(cluster.changes, [`remove ${id}`])
})
