/** Tests the findings for members that do not respond or belong to another cluster. */
import t from 'tap'
import {
  explainForeignLearner, explainNoContact, hasNoContact
} from '../../../../src/admission/rules/diagnosis.ts'
import type { JoinRecord, ObservedMember } from '../../../../src/admission/rules/types.ts'
import { collectFindings } from '../../../../src/api/status/cluster-findings.ts'
import { dead, lockHeldFor, policy, records, unstarted, view, voter } from '../../../support/views.ts'

function diagnose (member: ObservedMember, record: Partial<JoinRecord> = {}, { isK0s = true } = {}): string {
  const state = { isK0s, records: records({ n: record }), lock: lockHeldFor('n') }
  const cluster = view([voter('m1'), voter('m2'), member], state)
  return collectFindings(cluster, policy).map(({ message, remediation }) => `${message} ${remediation}`).join('\n')
}

t.test('names the port for an unresponsive learner, and `k0s reset` only if it may run k0s', async t => {
  const learner = unstarted('n', { unreachableForMs: 30_000 })
  t.match(diagnose(learner), /open port 2380.*k0s reset/)
  t.notMatch(diagnose(learner, { secretHash: 'secret' }), /k0s/)
})

t.test('suspects the port of a long-pending learner in the first probe of a command', async t => {
  const learner = unstarted('n', { unreachableForMs: 0 })
  t.match(diagnose(learner, { addedAt: new Date(0).toISOString() }), /or port 2380 is blocked/)
})

t.test('reports the grace period for a learner that belongs to another cluster', async t => {
  t.match(diagnose(unstarted('n', { peer: 'foreign' })), /port 2380.*persists for 30s/)
})

t.test('does not blame the port for a split that predates Lockkeeper', async t => {
  for (const member of [dead(voter('n')), unstarted('n', { isLearner: false }), unstarted('n')]) {
    const text = diagnose({ ...member, peer: 'foreign' }, { origin: 'adopted' })
    t.match(text, /another cluster.*k0s reset/)
    t.notMatch(text, /\bport\b/)
  }
})

t.test('suspects the network only if nothing has responded for five seconds', async t => {
  const others = [dead(voter('n')), unstarted('n', { alive: true }), unstarted('n', { peer: 'foreign' })]
  t.same([unstarted('n'), ...others].map(hasNoContact), [true, false, false, false])
  t.match(explainNoContact(unstarted('n', { unreachableForMs: 4_999 })), /not started$/)
  t.match(explainNoContact(unstarted('n', { unreachableForMs: 5_000, peerUrls: ['http://[::1]:70'] })), /port 70 is/)
  t.match(explainNoContact(unstarted('n', { unreachableForMs: 5_000, peerUrls: [] })), /the peer port is/)
})

t.test('does not mention k0s for a foreign learner that has a secret', async t => {
  const cluster = view([], { isK0s: true, records: records({ n: { secretHash: 'secret' } }) })
  t.match(explainForeignLearner(cluster, unstarted('n')), /cluster\. Back up .* data, and join/)
})

t.test('does not mention k0s in a cluster that k0s does not run', async t => {
  const foreign = { peer: 'foreign' } as const
  const members = [unstarted('n', { unreachableForMs: 30_000 }), unstarted('n', foreign)]
  for (const member of [...members, { ...dead(voter('n')), ...foreign }]) {
    t.match(diagnose(member), /k0s/)
    t.notMatch(diagnose(member, {}, { isK0s: false }), /k0s/)
  }
})
