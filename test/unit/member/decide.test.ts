import t from 'tap'
import { planRecovery, findExitCause, decideNextStep } from '../../../src/member/decide.ts'
import type { RecoveryPlan, ExitCause, NextStep } from '../../../src/member/decide.ts'
import type { MemberFile, MemberPhase } from '../../../src/member/state-file.ts'

const member = (phase: MemberPhase): MemberFile => ({
  node: 'm2',
  peerUrl: 'https://m2:2380',
  clientUrl: 'https://127.0.0.1:2379',
  phase,
  memberId: 'ab'
})

const onDisk: ReadonlyArray<readonly [name: string, hasWal: boolean, phase: MemberPhase | undefined, next: Partial<NextStep>]> = [
  ['nothing at all', false, undefined, { kind: 'request', dataLost: undefined }],
  ['it has asked, or was about to', false, 'intended', { kind: 'request', dataLost: undefined }],
  ['let in, and killed before etcd began', false, 'admitted', { kind: 'request', dataLost: undefined }],
  ['its data was lost before it was a voter', false, 'started', { kind: 'request', dataLost: 'ab' }],
  ['the data of a voter is lost', false, 'joined', { kind: 'request', dataLost: 'ab' }],
  ['a member that never got to say so', true, 'admitted', { kind: 'start' }],
  ['one that catches up', true, 'started', { kind: 'start' }],
  ['a voter', true, 'joined', { kind: 'start' }],
  ['the data of an etcd that somebody else has run', true, undefined, { kind: 'adopt' }],
  ['data that came from elsewhere while it asked', true, 'intended', { kind: 'adopt' }],
  ['one that has left', true, 'left', { kind: 'refuse' }],
  ['one that has left, and its data is gone', false, 'left', { kind: 'refuse' }]
]

t.test('what a joiner does, by what is on its disk', async t => {
  for (const [name, hasWal, phase, next] of onDisk) t.match(decideNextStep(hasWal, phase && member(phase)), next, name)
})

// As etcd 3.4.23, 3.5.16 and 3.6.14 write them.
const words: ReadonlyArray<readonly [cause: ExitCause | undefined, line: string]> = [
  ['log-lost', 'panic: tocommit(8) is out of range [lastIndex(0)]. Was the raft log corrupted, truncated, or lost?'],
  [
    'removed',
    '{"level":"warn","msg":"server error","error":"the member has been permanently removed from the cluster"}'
  ],
  [
    'removed',
    '{"level":"panic","msg":"failed to find local ID in cluster members","local-member-id":"3299ff5315a4be4b"}'
  ],
  [
    'membership-changed',
    '{"level":"fatal","msg":"discovery failed","error":"error validating peerURLs {}: member count is unequal"}'
  ],
  ['membership-changed', 'C | etcdmain: error validating peerURLs: unmatched member while checking PeerURLs'],
  [
    'unanswered',
    '{"level":"fatal","error":"cannot fetch cluster info from peer urls: ' +
    'could not retrieve cluster information from the given URLs"}'
  ],
  ['port-taken', '{"level":"fatal","error":"listen tcp 127.0.0.1:2379: bind: address already in use"}'],
  [undefined, '{"level":"fatal","error":"no space left on device"}']
]

t.test('why etcd has ended, by its last words', async t => {
  for (const [cause, line] of words) t.equal(findExitCause(['{"level":"info"}', line, 'goroutine 1 [running]:']), cause, line)
})

const ended: ReadonlyArray<readonly [cause: ExitCause | undefined, phase: MemberPhase, RecoveryPlan]> = [
  ['removed', 'joined', { retry: false, moveDataAside: false, phase: 'left' }],
  [undefined, 'left', { retry: false, moveDataAside: false, phase: 'left' }],
  ['removed', 'left', { retry: false, moveDataAside: false, phase: 'left' }],
  ['removed', 'started', { retry: true, moveDataAside: true, phase: 'intended' }],
  ['log-lost', 'started', { retry: true, moveDataAside: true, phase: 'started' }],
  ['log-lost', 'joined', { retry: true, moveDataAside: true, phase: 'joined' }],
  ['membership-changed', 'admitted', { retry: true, moveDataAside: false, phase: 'admitted' }],
  ['membership-changed', 'joined', { retry: false, moveDataAside: false, phase: 'joined' }],
  ['unanswered', 'admitted', { retry: true, moveDataAside: false, phase: 'admitted' }],
  ['port-taken', 'joined', { retry: true, moveDataAside: false, phase: 'joined' }],
  [undefined, 'joined', { retry: false, moveDataAside: false, phase: 'joined' }]
]

t.test('what an etcd that has ended leaves to be done', async t => {
  for (const [cause, phase, aftermath] of ended) {
    t.same(planRecovery(cause, phase), aftermath, `${cause ?? 'unknown'}, ${phase}`)
  }
})
