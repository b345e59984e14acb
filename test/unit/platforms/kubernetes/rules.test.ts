import fc from 'fast-check'
import t from 'tap'
import type { FenceNotice } from '../../../../src/member/api/fence-schemas.ts'
import type { Fence } from '../../../../src/member/fencing/rules.ts'
import type { Claim, ClosedClaim, IdlePod, OpenClaim } from '../../../../src/platforms/kubernetes/claim.ts'
import {
  closeClaim, decideClaimFence, decidePodStart, decideRunningPod, findSupersedingNotice, hasSourceChanged, isOwnMember,
  listIdlePods, listNotices, listRivalIds
} from '../../../../src/platforms/kubernetes/rules.ts'
import type {
  ClaimFenceDecision, NoticeFacts, PodStart, ReleaseState, RunningPodFacts, RunningPodStep, Volume, PodWaitReason
} from '../../../../src/platforms/kubernetes/rules.ts'
import { describePod } from '../../../support/pod.ts'
import { replaced } from '../../member/notices.ts'

const PODS = ['etcd-0', 'etcd-1', 'etcd-2']
const statements = (...names: string[]): IdlePod[] =>
  names.map(name => ({ name, uid: `uid-${name}`, isEmpty: true }))
const OPEN: OpenClaim = { state: 'open', founder: 'etcd-1', volumeId: 'v', idlePods: statements(...PODS) }
const closed = (clusterId: string, notices: FenceNotice[] = [], idlePods: readonly IdlePod[] = []): ClosedClaim =>
  ({ state: 'closed', clusterId, notices, idlePods })
const write = <C extends Claim>(claim: C): { kind: 'write', claim: C } => ({ kind: 'write', claim })

/** A restore replaces `a` with `b`, an operator returns to `a`, and another restore replaces it with `c`. */
const [restore, withdrawal, secondRestore] = [replaced('a', 'b', 100), replaced('b', 'a', 200), replaced('a', 'c', 300)]
const byCommand = (notice: FenceNotice): Fence => ({ notice, cause: 'command' })

// Notices

t.test('a notice supersedes a cluster until that cluster replaces another', async t => {
  const cases: Record<string, [FenceNotice[], FenceNotice | undefined]> = {
    'none': [[], undefined],
    'against another cluster': [[replaced('c', 'd', 100)], undefined],
    'a restore': [[restore], restore],
    'withdrawn': [[withdrawal, restore], undefined],
    'withdrawn at the same time': [[restore, replaced('b', 'a', 100)], undefined],
    'superseded again': [[secondRestore, withdrawal, restore], secondRestore]
  }
  for (const [name, [notices, expected]] of Object.entries(cases)) {
    t.equal(findSupersedingNotice('a', notices), expected, name)
  }
})

t.test('the rivals of a cluster are the other successors that are not superseded', async t => {
  t.strictSame(listRivalIds('a', [restore, secondRestore, restore]), ['b', 'c'])
  t.strictSame(listRivalIds('a', [restore, replaced('b', 'c', 200)]), ['c'])
  t.strictSame(listRivalIds('a', [restore, withdrawal]), [])
})

t.test('only a closed claim has notices', async t => {
  t.strictSame([closed('b', [restore]), OPEN, undefined].map(listNotices), [[restore], [], []])
})

t.test('closing a claim keeps its notices and statements, and adds each notice once', async t => {
  const similar = [replaced('c', 'b', 100), replaced('a', 'c', 100), replaced('a', 'b', 101)]
  t.strictSame(closeClaim(undefined, 'b', [restore]), closed('b', [restore]))
  t.strictSame(closeClaim(OPEN, 'a', []), closed('a', [], OPEN.idlePods))
  t.strictSame(closeClaim(closed('a', [restore, withdrawal]), 'b', [{ ...restore, signature: 'again' }, ...similar]),
    closed('b', [restore, withdrawal, ...similar]))
})

const MEMBER: NoticeFacts = { clusterId: 'a', fence: undefined, claimed: [], published: [] }

t.test('the claim fences a member, and lifts its fence, only through notices', async t => {
  const [keep, fence] = [{ kind: 'keep' } as const, byCommand(restore)]
  const simultaneous = replaced('b', 'a', 100)
  const cases: Record<string, [Partial<NoticeFacts>, ClaimFenceDecision]> = {
    'no notice': [{}, keep],
    'a notice': [{ claimed: [restore] }, { kind: 'stop', fence }],
    'already fenced': [{ claimed: [restore], fence }, keep],
    'fenced, but a service record could lift that':
      [{ claimed: [restore], fence: { notice: restore, cause: 'notice' } }, { kind: 'stop', fence }],
    'an outdated claim': [{ claimed: [restore], published: [withdrawal] }, keep],
    'fenced, and the claim was deleted': [{ fence }, keep],
    'withdrawn before it was obeyed': [{ claimed: [restore, withdrawal] }, keep],
    'withdrawn': [{ claimed: [restore, withdrawal], fence }, { kind: 'lift', notice: withdrawal }],
    'withdrawn at the same time': [{ claimed: [simultaneous], fence }, { kind: 'lift', notice: simultaneous }],
    'an earlier notice was withdrawn': [{ claimed: [withdrawal], fence: byCommand(secondRestore) }, keep],
    'a notice in favor of another cluster': [{ claimed: [replaced('b', 'c', 200)], fence }, keep]
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    t.strictSame(decideClaimFence({ ...MEMBER, ...facts }), expected, name)
  }
})

// A running pod

function testRunning (title: string, cases: Record<string, [Partial<RunningPodFacts>, RunningPodStep]>): void {
  const running: RunningPodFacts = { ...MEMBER, podName: 'etcd-1', claim: closed('a'), hasQuorum: true }
  t.test(title, async t => {
    for (const [name, [facts, expected]] of Object.entries(cases)) {
      t.strictSame(decideRunningPod({ ...running, ...facts }), expected, name)
    }
  })
}

testRunning('only a signed notice stops a running pod', {
  'its own cluster': [{}, { kind: 'continue' }],
  'a signed notice':
    [{ claim: closed('b', [restore]), claimed: [restore] }, { kind: 'stop', fence: byCommand(restore) }],
  'a forged notice': [{ claim: closed('b', [restore]) }, { kind: 'report', claimedId: 'b' }],
  'another cluster': [{ claim: closed('b') }, { kind: 'report', claimedId: 'b' }]
})

testRunning('a running pod closes the claim, with or without quorum', {
  'deleted': [{ claim: undefined, published: [withdrawal] }, write(closed('a', [withdrawal]))],
  'open': [{ claim: OPEN }, write(closed('a'))],
  'without quorum': [{ claim: OPEN, published: [withdrawal], hasQuorum: false }, write(closed('a'))]
})

const published = [withdrawal, replaced('e', 'a', 50)]

testRunning('a running pod with quorum repairs an outdated claim', {
  'it names a predecessor': [{ published, claim: closed('b') }, write(closed('a', published))],
  'it has the notices too': [{ published, claim: closed('b', published) }, write(closed('a', published))],
  'it lacks a notice': [{ published, claim: closed('a', [withdrawal]) }, write(closed('a', published))],
  'it names an unknown cluster': [{ published, claim: closed('d') }, write(closed('d', published))],
  'it is complete': [{ published, claim: closed('a', published) }, { kind: 'continue' }],
  'without quorum': [{ published, claim: closed('b'), hasQuorum: false }, { kind: 'report', claimedId: 'b' }]
})

testRunning('a running pod withdraws its statement that it is empty', {
  'its own': [{ claim: closed('a', [], statements('etcd-1', 'etcd-2')) }, write(closed('a', [], statements('etcd-2')))],
  'that of another pod': [{ claim: closed('a', [], statements('etcd-2')) }, { kind: 'continue' }]
})

t.test('a statement lapses with the UID of its pod', async t => {
  const podUids = new Map([['etcd-0', describePod('etcd-0').uid], ['etcd-1', 'recreated']])
  t.strictSame(listIdlePods(OPEN, podUids), statements('etcd-0'))
  t.strictSame(listIdlePods(undefined, podUids), [])
})

// A starting pod

const RELEASE: ReleaseState =
  { claim: OPEN, claimed: [], replicas: 3, idlePods: OPEN.idlePods, trace: undefined, offeredId: undefined }
const EMPTY: Volume = { kind: 'empty', volumeId: 'v' }
const [START, JOIN, REPLACE, DISCARD] =
  [{ kind: 'start' }, { kind: 'join' }, { kind: 'replace' }, { kind: 'discard' }] as const
const wait = (reason: PodWaitReason): PodStart => ({ kind: 'wait', reason })

/** Each case is about etcd-1, with its changes to the release, or with `no API`. */
function testStart (
  title: string, volume: Volume, cases: Record<string, [Partial<ReleaseState> | 'no API', PodStart]>,
  mayBootstrap = true
): void {
  t.test(title, async t => {
    for (const [name, [changes, expected]] of Object.entries(cases)) {
      const release = changes === 'no API' ? undefined : { ...RELEASE, ...changes }
      t.strictSame(decidePodStart({ pod: { ...describePod('etcd-1'), mayBootstrap }, volume, release }), expected, name)
    }
  })
}

testStart('a member that has its data always starts', { kind: 'member' }, {
  'without the API': ['no API', START],
  'beside another cluster': [{ claim: closed('b'), offeredId: 'b' }, START],
  'scaled down': [{ replicas: 1 }, START]
})

testStart('a member whose import is outdated waits for the operator', { kind: 'outdated' }, {
  'without the API': ['no API', wait('ImportOutdated')],
  'although its cluster has the claim and quorum': [{ claim: closed('a'), offeredId: 'a' }, wait('ImportOutdated')]
})

t.test('only another Raft index shows that the source of an import has changed', async t => {
  const cases: Record<string, [bigint | undefined, boolean]> = {
    'the same': [5n, false],
    'higher': [6n, true],
    'lower, as in a cluster that was set up again': [4n, true],
    'deleted or unreadable': [undefined, false]
  }
  for (const [name, [index, expected]] of Object.entries(cases)) t.equal(hasSourceChanged(5n, index), expected, name)
})

testStart('a half-restored volume always waits', { kind: 'half-restored' }, {
  'without the API': ['no API', wait('RestoreIncomplete')],
  'beside another cluster': [{ claim: closed('b'), offeredId: 'b' }, wait('RestoreIncomplete')]
})

testStart('a restored cluster starts only once it has the claim', { kind: 'restored', clusterId: 'b' }, {
  'it has the claim': [{ claim: closed('b') }, START],
  'without the API': ['no API', wait('KubernetesUnavailable')],
  'the claim names its predecessor': [{ claim: closed('a') }, wait('RestoreIncomplete')],
  'the claim was deleted': [{ claim: undefined }, wait('RestoreIncomplete')],
  'the claim is open': [{}, wait('RestoreIncomplete')],
  'another cluster has quorum': [{ claim: closed('a'), offeredId: 'a' }, REPLACE]
})

testStart('a fenced pod keeps its data until another cluster agrees to take it', { kind: 'fenced', clusterId: 'a' }, {
  'an offer': [{ offeredId: 'b', claimed: [restore] }, REPLACE],
  'only a claim': [{ claim: closed('b', [restore]), claimed: [restore] }, wait('ClusterSuperseded')],
  'an offer from its own cluster': [{ offeredId: 'a' }, wait('ClusterSuperseded')],
  'an offer from a superseded cluster': [{ offeredId: 'b', claimed: [withdrawal] }, wait('ClusterSuperseded')],
  'the claim names its own cluster': [{ claim: closed('a') }, wait('ClusterSuperseded')],
  'scaled down': [{ offeredId: 'b', replicas: 1 }, wait('ScaledDown')],
  'without the API': ['no API', wait('KubernetesUnavailable')]
})

testStart('a member that has left keeps its data until a cluster agrees to take it', { kind: 'left' }, {
  'an offer': [{ offeredId: 'a' }, REPLACE],
  'no offer': [{ claim: closed('a') }, wait('WaitingForCluster')],
  'scaled down': [{ offeredId: 'a', replicas: 1 }, wait('ScaledDown')]
})

testStart('a founder closes the claim before it serves', { kind: 'bootstrapped', volumeId: 'v', clusterId: 'a' }, {
  'its claim is open': [{}, write(closed('a'))],
  'it has closed the claim': [{ claim: closed('a') }, START],
  'without the API': ['no API', wait('KubernetesUnavailable')],
  'the claim has passed on': [{ claim: { ...OPEN, volumeId: 'other' } }, DISCARD],
  'another cluster has the claim': [{ claim: closed('b') }, DISCARD],
  'the claim was deleted': [{ claim: undefined }, DISCARD]
})

testStart('an unreadable bootstrap is discarded', { kind: 'bootstrapped', volumeId: 'v', clusterId: undefined }, {
  'although its claim is open': [{}, DISCARD]
})

testStart('an empty pod states that it is empty', EMPTY, {
  'in a new claim': [{ claim: undefined }, write({ ...OPEN, idlePods: statements('etcd-1') })],
  'in an open claim': [
    { claim: { ...OPEN, idlePods: statements('etcd-0') }, idlePods: statements('etcd-0') },
    write({ ...OPEN, idlePods: statements('etcd-0', 'etcd-1') })
  ],
  'in place of a lapsed statement': [
    { claim: closed('a', [], [{ name: 'etcd-1', uid: 'former', isEmpty: true }]), idlePods: [] },
    write(closed('a', [], statements('etcd-1')))
  ],
  'only once': [{ claim: closed('a', [], statements('etcd-1')) }, wait('WaitingForCluster')],
  'not if it is scaled down': [{ claim: undefined, replicas: 1 }, wait('ScaledDown')]
})

testStart('an empty pod withdraws its statement before it joins', EMPTY, {
  'listed': [{ claim: closed('a', [], statements('etcd-1')), offeredId: 'a' }, write(closed('a'))],
  'not listed': [{ claim: closed('a', [], statements('etcd-0')), offeredId: 'a' }, JOIN],
  'the claim is still open': [{ offeredId: 'a', idlePods: statements('etcd-1') }, wait('WaitingForPods')]
})

testStart('the volume in the claim bootstraps once every pod is known to be empty', EMPTY, {
  'all are empty': [{}, { kind: 'bootstrap' }],
  'another founder': [{ claim: { ...OPEN, founder: 'etcd-0', volumeId: 'other' } }, wait('WaitingForFounder')],
  'a pod is silent': [{ idlePods: statements('etcd-1', 'etcd-2') }, wait('WaitingForPods')],
  'scaled up': [{ replicas: 5 }, wait('WaitingForPods')],
  'scaled to zero': [{ replicas: 0 }, wait('ScaledDown')],
  'a trace of a cluster': [{ trace: 'a Secret' }, wait('PreviousClusterFound')],
  'without the API': ['no API', wait('KubernetesUnavailable')]
})

testStart('the operator can forbid a bootstrap', EMPTY, {
  'all are empty': [{}, wait('BootstrapDisabled')],
  'it still joins': [{ claim: closed('a'), offeredId: 'a' }, JOIN]
}, false)

const TAKEN_OVER = { ...OPEN, idlePods: statements('etcd-1') }

testStart('an open claim passes on, without its statements, if its volume or its pod is gone', EMPTY, {
  'its volume': [{ claim: { ...OPEN, volumeId: 'lost' } }, write(TAKEN_OVER)],
  'its pod': [{ claim: { ...OPEN, founder: 'etcd-3', volumeId: 'other' } }, write(TAKEN_OVER)]
})

const NOT_EMPTY: IdlePod = { name: 'etcd-1', uid: 'uid-etcd-1', isEmpty: false }
const STATED = { claim: { ...OPEN, idlePods: [NOT_EMPTY] }, idlePods: [NOT_EMPTY] }
const STATEMENT_CASES: Record<string, [Partial<ReleaseState> | 'no API', PodStart]> = {
  'it opens a claim that no volume can use': [
    { claim: undefined, idlePods: [] }, write({ ...OPEN, volumeId: 'none', idlePods: [NOT_EMPTY] })
  ],
  'it corrects its statement': [{}, write({ ...OPEN, idlePods: [...statements('etcd-0', 'etcd-2'), NOT_EMPTY] })],
  'the statement of another pod is not its own': [
    { claim: closed('b'), idlePods: [{ ...NOT_EMPTY, name: 'etcd-0' }] }, write(closed('b', [], [NOT_EMPTY]))
  ],
  'scaled down': [{ claim: closed('b'), offeredId: 'b', replicas: 1 }, wait('ScaledDown')],
  'without the API': ['no API', wait('KubernetesUnavailable')]
}

testStart('foreign files forbid a bootstrap, but not a join', { kind: 'foreign' }, {
  ...STATEMENT_CASES,
  'an open claim': [STATED, wait('ForeignDataFound')],
  'a closed claim': [{ ...STATED, claim: closed('b', [], [NOT_EMPTY]) }, wait('WaitingForCluster')],
  'an offer, while it is listed': [{ claim: closed('b', [], [NOT_EMPTY]), offeredId: 'b' }, write(closed('b'))],
  'an offer': [{ claim: closed('b'), offeredId: 'b' }, JOIN]
})

testStart('a misplaced member stays until another cluster takes the pod', { kind: 'misplaced', clusterId: 'a' }, {
  ...STATEMENT_CASES,
  'an open claim': [STATED, wait('VolumeOfAnotherPod')],
  'a copy of its claim': [{ ...STATED, claim: closed('a') }, wait('VolumeOfAnotherPod')],
  'an offer from its own cluster': [{ ...STATED, offeredId: 'a' }, wait('VolumeOfAnotherPod')],
  'an offer from a superseded cluster':
    [{ ...STATED, offeredId: 'b', claimed: [withdrawal] }, wait('VolumeOfAnotherPod')],
  'an offer': [{ ...STATED, offeredId: 'b' }, { kind: 'set-aside' }]
})

testStart('an empty pod does not bootstrap beside a volume with other data', EMPTY, {
  'all pods are idle': [
    { idlePods: [...statements('etcd-0', 'etcd-1'), { ...NOT_EMPTY, name: 'etcd-2' }] }, wait('OtherVolumeNotEmpty')
  ],
  'its own files were removed': [STATED, write({ ...OPEN, idlePods: statements('etcd-1') })]
})

t.test('a pod runs only the member that has its name, release and namespace', async t => {
  const cases: Record<string, [host: string, withPeers: boolean, alone: boolean]> = {
    'its own': ['etcd-1.etcd-peers.db.svc.cluster.test', true, true],
    'another cluster domain': ['etcd-1.etcd-peers.db.svc.cluster.local', false, true],
    'another pod': ['etcd-10.etcd-peers.db.svc.cluster.test', false, false],
    'another release': ['etcd-1.other-peers.db.svc.cluster.test', false, false],
    'another namespace': ['etcd-1.etcd-peers.db2.svc.cluster.test', false, false],
    'a name outside Kubernetes': ['etcd-1.etcd-peers.db.example.com', false, false],
    'a host': ['10.0.0.1', false, false]
  }
  for (const [name, [host, ...expected]] of Object.entries(cases)) {
    const isOwn = (hasPeers: boolean): boolean =>
      isOwnMember(describePod('etcd-1'), { peerUrl: `https://${host}:2380`, hasPeers })
    t.same([isOwn(true), isOwn(false)], expected, name)
  }
  const pod = { ...describePod('etcd-1'), peerDomain: 'etcd-peers.db.svc.Cluster.Test' }
  t.ok(isOwnMember(pod, { peerUrl: `https://etcd-1.${pod.peerDomain}:2380`, hasPeers: true }), 'in any case')
})

t.test('in any order of steps, no pod bootstraps while another has not run', async t => {
  const pods = ['etcd-0', 'etcd-2'].map(name => describePod(name))
  const podUids = new Map(pods.map(({ name, uid }) => [name, uid]))
  const step =
    fc.record({ pod: fc.constantFrom(...pods), volumeId: fc.constantFrom('v', 'w'), isClaimLost: fc.boolean() })
  fc.assert(fc.property(fc.array(step), steps => {
    let claim: Claim | undefined
    return steps.every(({ pod, volumeId, isClaimLost }) => {
      if (isClaimLost) claim = undefined
      const release = { ...RELEASE, claim, idlePods: listIdlePods(claim, podUids) }
      const decision = decidePodStart({ pod, volume: { kind: 'empty', volumeId }, release })
      if (decision.kind === 'write') claim = decision.claim
      return decision.kind === 'write' || decision.kind === 'wait'
    })
  }), { seed: 1 })
  t.pass()
})
