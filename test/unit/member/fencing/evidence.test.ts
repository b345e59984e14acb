import t from 'tap'
import { canRegainQuorum, hasStopped, judgeStop } from '../../../../src/member/fencing/evidence.ts'
import type { StopEvidence, StopVerdict } from '../../../../src/member/fencing/evidence.ts'

const THREE: StopEvidence = {
  memberLists: [['1', '2', '3']],
  stoppedUrls: [],
  reassignedUrls: [],
  runningUrls: [],
  servingUrls: [],
  claimingUrls: []
}
const verdict = (kind: Exclude<StopVerdict['kind'], 'unreached'>, ...urls: string[]): StopVerdict => ({ kind, urls })

/** The last column is the verdict with --assume-lost, if that differs. */
const TABLE: Record<string, [Partial<StopEvidence>, StopVerdict, StopVerdict?]> = {
  'every member has stopped': [{ stoppedUrls: ['1', '2', '3'] }, verdict('stopped')],
  'a majority has stopped': [{ stoppedUrls: ['1', '2'] }, verdict('stopped', '3')],
  'a retired member does not know who has replaced the hosts that run another cluster':
    [{ stoppedUrls: ['1'], reassignedUrls: ['2', '3'] }, { kind: 'unreached' }, verdict('declared-lost')],
  'a release has no other hosts':
    [{ nodeUrls: ['1', '2', '3'], stoppedUrls: ['1'], reassignedUrls: ['2', '3'] }, verdict('stopped')],
  'but a pod that no list names may run a member': [
    { nodeUrls: ['1', '2', '3', '4'], stoppedUrls: ['1'], reassignedUrls: ['2', '3'] },
    { kind: 'unreached' },
    verdict('declared-lost')
  ],
  'a silent member may know a later list than a retired one':
    [{ stoppedUrls: ['1'], reassignedUrls: ['2'] }, verdict('silent', '3'), verdict('declared-lost', '3')],
  'if the last member is running, it is named':
    [{ stoppedUrls: ['1'], reassignedUrls: ['2'], runningUrls: ['3'] }, verdict('running', '3')],
  'a running minority has no quorum': [{ stoppedUrls: ['1', '2'], runningUrls: ['3'] }, verdict('stopped', '3')],
  'a silent majority may be serving':
    [{ stoppedUrls: ['1'] }, verdict('silent', '2', '3'), verdict('declared-lost', '2', '3')],
  'so may a running member with a silent one':
    [{ stoppedUrls: ['1'], runningUrls: ['2'] }, verdict('silent', '3'), verdict('declared-lost', '2', '3')],
  'so may half, because one of the others may be a learner':
    [{ memberLists: [['1', '2']], stoppedUrls: ['1'] }, verdict('silent', '2'), verdict('declared-lost', '2')],
  'a running majority is never lost': [{ stoppedUrls: ['1'], runningUrls: ['2', '3'] }, verdict('running', '2', '3')],
  'a member that runs again has not stopped':
    [{ stoppedUrls: ['1', '2', '3'], runningUrls: ['2', '3'] }, verdict('running', '2', '3')],
  'the operator can overrule an unverified claim': [
    { stoppedUrls: ['1', '2'], claimingUrls: ['s'] },
    verdict('claimed', 's', '3'), verdict('declared-lost', 's', '3')
  ],
  'but not while a verified member runs': [{ runningUrls: ['3'], claimingUrls: ['s'] }, verdict('running', '3', 's')],
  'a server that proves quorum outweighs the lists':
    [{ stoppedUrls: ['1', '2', '3'], servingUrls: ['s'] }, verdict('running', 's')],
  'without a list, any silent pod may be the whole cluster': [
    { memberLists: [], nodeUrls: ['1', '2', '3'], reassignedUrls: ['1', '2'] },
    verdict('silent', '3'), verdict('declared-lost', '3')
  ],
  'but not if every pod runs another cluster':
    [{ memberLists: [], nodeUrls: ['1', '2'], reassignedUrls: ['1', '2'] }, verdict('stopped')],
  'every list counts': [
    { memberLists: [['1'], ['1', '2', '3']], stoppedUrls: ['1'] },
    verdict('silent', '2', '3'), verdict('declared-lost', '2', '3')
  ],
  'without a list, the members are unknown, even if every known host runs another cluster':
    [{ memberLists: [], reassignedUrls: ['1'] }, { kind: 'unreached' }, verdict('declared-lost')]
}

for (const [name, [facts, expected, ifAssumedLost = expected]] of Object.entries(TABLE)) {
  t.test(name, async t => {
    t.strictSame(judgeStop({ ...THREE, ...facts }, false), expected)
    t.strictSame(judgeStop({ ...THREE, ...facts }, true), ifAssumedLost)
  })
}

t.test('a fenced cluster can regain quorum only with a majority of its members', async t => {
  t.equal(canRegainQuorum(['1', '2', '3'], ['1', '2']), true)
  t.equal(canRegainQuorum(['1', '2', '3', '4'], ['1', '2']), false)
})

t.test('only evidence or the operator\'s word lets a command treat a cluster as stopped', async t => {
  const kinds = ['stopped', 'declared-lost', 'running', 'claimed', 'silent'] as const
  t.same(kinds.filter(kind => hasStopped(verdict(kind))), ['stopped', 'declared-lost'])
  t.notOk(hasStopped({ kind: 'unreached' }))
})
