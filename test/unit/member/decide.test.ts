import t from 'tap'
import { afterEnd, causeIn, decide } from '../../../src/member/decide.ts'
import type { Aftermath, Cause, Next } from '../../../src/member/decide.ts'
import type { MemberFile, Phase } from '../../../src/member/state-file.ts'

const member = (phase: Phase): MemberFile => ({
  node: 'm2',
  peerUrl: 'https://m2:2380',
  clientUrl: 'https://127.0.0.1:2379',
  phase,
  memberId: 'ab'
})

const onDisk: ReadonlyArray<readonly [name: string, hasWal: boolean, phase: Phase | undefined, next: Partial<Next>]> = [
  ['nothing at all', false, undefined, { kind: 'ask', dataLost: undefined }],
  ['it has asked, or was about to', false, 'intended', { kind: 'ask', dataLost: undefined }],
  ['let in, and killed before etcd began', false, 'admitted', { kind: 'ask', dataLost: undefined }],
  ['its data was lost before it was a voter', false, 'started', { kind: 'ask', dataLost: 'ab' }],
  ['the data of a voter is lost', false, 'joined', { kind: 'ask', dataLost: 'ab' }],
  ['a member that never got to say so', true, 'admitted', { kind: 'start' }],
  ['one that catches up', true, 'started', { kind: 'start' }],
  ['a voter', true, 'joined', { kind: 'start' }],
  ['the data of an etcd that somebody else has run', true, undefined, { kind: 'take-over' }],
  ['data that came from elsewhere while it asked', true, 'intended', { kind: 'take-over' }],
  ['one that has left', true, 'left', { kind: 'refuse' }],
  ['one that has left, and its data is gone', false, 'left', { kind: 'refuse' }]
]

t.test('what a joiner does, by what is on its disk', async t => {
  for (const [name, hasWal, phase, next] of onDisk) t.match(decide(hasWal, phase && member(phase)), next, name)
})

// As etcd 3.4.23, 3.5.16 and 3.6.14 write them.
const words: ReadonlyArray<readonly [cause: Cause | undefined, line: string]> = [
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
  for (const [cause, line] of words) t.equal(causeIn(['{"level":"info"}', line, 'goroutine 1 [running]:']), cause, line)
})

const ended: ReadonlyArray<readonly [cause: Cause | undefined, phase: Phase, Aftermath]> = [
  ['removed', 'joined', { again: false, isUseless: false, phase: 'left' }],
  [undefined, 'left', { again: false, isUseless: false, phase: 'left' }],
  ['removed', 'left', { again: false, isUseless: false, phase: 'left' }],
  ['removed', 'started', { again: true, isUseless: true, phase: 'intended' }],
  ['log-lost', 'started', { again: true, isUseless: true, phase: 'started' }],
  ['log-lost', 'joined', { again: true, isUseless: true, phase: 'joined' }],
  ['membership-changed', 'admitted', { again: true, isUseless: false, phase: 'admitted' }],
  ['membership-changed', 'joined', { again: false, isUseless: false, phase: 'joined' }],
  ['unanswered', 'admitted', { again: true, isUseless: false, phase: 'admitted' }],
  ['port-taken', 'joined', { again: true, isUseless: false, phase: 'joined' }],
  [undefined, 'joined', { again: false, isUseless: false, phase: 'joined' }]
]

t.test('what an etcd that has ended leaves to be done', async t => {
  for (const [cause, phase, aftermath] of ended) {
    t.same(afterEnd(cause, phase), aftermath, `${cause ?? 'unknown'}, ${phase}`)
  }
})
