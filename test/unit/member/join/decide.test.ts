import t from 'tap'
import type { ExitCause } from '../../../../src/member/events.ts'
import { decideNextStep, findExitCause, planRecovery } from '../../../../src/member/join/decide.ts'
import type { NextStep, RecoveryPlan } from '../../../../src/member/join/decide.ts'
import type { MemberFile, MemberPhase } from '../../../../src/member/state/member-file.ts'

const MEMBER = { node: 'm2', peerUrl: 'https://m2:2380', clientUrl: 'https://127.0.0.1:2379' }

function inPhase (phase: MemberPhase): MemberFile {
  return phase === 'intended' ? { ...MEMBER, phase } : { ...MEMBER, phase, memberId: 'ab', clusterId: 'c' }
}

type StepCase = readonly [name: string, hasWal: boolean, phase: MemberPhase | undefined, expected: Partial<NextStep>]

const STEP_CASES: readonly StepCase[] = [
  ['empty directory', false, undefined, { kind: 'request', dataLost: undefined }],
  ['crashed before admission', false, 'intended', { kind: 'request', dataLost: undefined }],
  ['crashed before etcd started', false, 'admitted', { kind: 'request', dataLost: undefined }],
  ['learner that lost its data', false, 'started', { kind: 'request', dataLost: 'ab' }],
  ['voter that lost its data', false, 'joined', { kind: 'request', dataLost: 'ab' }],
  ['member whose start was not recorded', true, 'admitted', { kind: 'start' }],
  ['learner', true, 'started', { kind: 'start' }],
  ['voter', true, 'joined', { kind: 'start' }],
  ['data from another tool', true, undefined, { kind: 'adopt' }],
  ['data that appeared before admission', true, 'intended', { kind: 'adopt' }],
  ['former member with data', true, 'left', { kind: 'refuse' }],
  ['former member without data', false, 'left', { kind: 'refuse' }]
]

t.test('decides the next step from the WAL and the recorded phase', async t => {
  for (const [name, hasWal, phase, expected] of STEP_CASES) {
    t.match(decideNextStep(hasWal, phase && inPhase(phase)), expected, name)
  }
})

// Log lines from etcd 3.4.23, 3.5.16 and 3.6.14.
const LOG_CASES: ReadonlyArray<readonly [cause: ExitCause | undefined, line: string]> = [
  ['RaftLogLost', 'panic: tocommit(8) is out of range [lastIndex(0)]. Was the raft log corrupted, truncated, or lost?'],
  ['RaftLogLost', 'panic: tocommit(1208) is out of range [lastIndex(0)].'],
  ['AddressMissing', '{"level":"fatal","msg":"discovery failed","error":"bind: cannot assign requested address"}'],
  [
    'MembershipChanged',
    '{"level":"fatal","msg":"discovery failed","error":"error validating peerURLs {}: member count is unequal"}'
  ],
  ['MembershipChanged', '2026-01-02 03:04:05.6 C | etcdmain: unmatched member while checking PeerURLs'],
  [
    'PeerUnreachable',
    '{"level":"fatal","error":"cannot fetch cluster info from peer urls: ' +
    'could not retrieve cluster information from the given URLs"}'
  ],
  ['PortInUse', '{"level":"fatal","error":"listen tcp 127.0.0.1:2379: bind: address already in use"}'],
  [undefined, '{"level":"fatal","error":"no space left on device"}']
]

t.test('identifies the exit cause from etcd\'s log', async t => {
  for (const [cause, line] of LOG_CASES) {
    t.equal(findExitCause(['{"level":"info"}', line, 'goroutine 1 [running]:']), cause, line)
  }
})

t.test('ignores text that any client can put in etcd\'s log', async t => {
  const planted = 'x C | raft: tocommit(8) is out of range'
  t.equal(findExitCause([`{"level":"warn","msg":"rejected connection","server-name":"${planted}"}`]), undefined)
  t.equal(findExitCause([`2026-01-02 03:04:05.6 I | embed: rejected connection (ServerName "${planted}")`]), undefined)
})

const RECOVERY_CASES: ReadonlyArray<readonly [ExitCause, MemberPhase, RecoveryPlan]> = [
  ['AddressMissing', 'joined', { retry: true, moveDataAside: false, phase: 'joined' }],
  ['SettingsFailed', 'joined', { retry: true, moveDataAside: false, phase: 'joined' }],
  ['MemberRemoved', 'joined', { retry: false, moveDataAside: false, phase: 'left' }],
  ['MemberRemoved', 'started', { retry: true, moveDataAside: true, phase: 'intended' }],
  ['RaftLogLost', 'started', { retry: true, moveDataAside: true, phase: 'started' }],
  ['RaftLogLost', 'joined', { retry: true, moveDataAside: true, phase: 'joined' }],
  ['MembershipChanged', 'admitted', { retry: true, moveDataAside: false, phase: 'admitted' }],
  ['MembershipChanged', 'joined', { retry: false, moveDataAside: false, phase: 'joined' }],
  ['PeerUnreachable', 'admitted', { retry: true, moveDataAside: false, phase: 'admitted' }],
  ['PortInUse', 'joined', { retry: true, moveDataAside: false, phase: 'joined' }]
]

t.test('plans recovery from the exit cause and the phase', async t => {
  for (const [cause, phase, expected] of RECOVERY_CASES) {
    t.same(planRecovery(cause, phase), expected, `${cause}, ${phase}`)
  }
})
