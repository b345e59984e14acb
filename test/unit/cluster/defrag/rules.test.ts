import t from 'tap'
import { decideRemoval } from '../../../../src/admission/rules/removal.ts'
import { admissionBlocker } from '../../../../src/admission/rules/verdict.ts'
import { findCompetingOperation, findDegradation } from '../../../../src/cluster/defrag/rules.ts'
import { hexId } from '../../../../src/lib/etcd.ts'
import {
  dead, learner, lockHeldFor, policy, records, restarting, unstarted, view, voter
} from '../../../support/views.ts'

const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
const joinLock = lockHeldFor('m4')
const defragLock = { ...joinLock, value: { ...joinLock.value, operation: 'defrag' } } as const

t.test('joins, removals and other defragmentations wait for a defragmentation', async t => {
  const locked = view([m1, m2, m3], { lock: defragLock })
  for (const wait of [admissionBlocker(locked, policy), decideRemoval(locked, m3), findCompetingOperation(locked)]) {
    t.match(wait, { reason: 'Defragmenting' })
  }
})

t.test('a defragmentation waits for any membership change that can finish', async t => {
  const joining = [m1, learner('m4')]
  t.equal(findCompetingOperation(view([m1])), undefined)
  t.match(findCompetingOperation(view([m1, m2, m3], restarting(m3))), { reason: 'MaintenanceInProgress' })
  t.match(findCompetingOperation(view(joining)), { reason: 'JoinInProgress' })
  t.match(findCompetingOperation(view([m1], { lock: joinLock, alarms: ['NOSPACE'] })), { reason: 'JoinInProgress' })
  t.equal(findCompetingOperation(view(joining, { lock: joinLock, alarms: ['NOSPACE'] })), undefined)
})

t.test('a defragmentation or removal that waits for an unstarted joiner names it, if its name is known', async t => {
  const members = [m1, m2, m3, unstarted('m4')]
  const admitted = view(members, { records: records({ m4: {} }) })
  for (const wait of [findCompetingOperation(admitted), decideRemoval(admitted, m3)]) {
    t.match(wait, { detail: / m4 is joining/ })
  }
  t.match(findCompetingOperation(view(members)), { detail: `${hexId(members[3]!.id)} is joining` })
})

t.test('any unhealthy voter makes the cluster degraded, but NOSPACE does not', async t => {
  t.equal(findDegradation(view([m1, m2, m3, dead(learner('m4'))], { alarms: ['NOSPACE'] })), undefined)
  t.match(findDegradation(view([m1, m2, dead(m3)])), { reason: 'MemberDown' })
  t.match(findDegradation(view([m1, m2, { ...m3, disconnectedPeers: [m2.id] }])), { reason: 'MemberDown' })
  t.match(findDegradation(view([m1, m2, m3], { stale: true })), { reason: 'QuorumUnknown' })
  t.match(findDegradation(view([m1, m2, m3], { alarms: ['CORRUPT'] })), { reason: 'Alarm' })
})
