/** The cases that test/tools/explorer/rollout.ts does not model, and one of each that it does. */
import t from 'tap'
import {
  decideStop, MAX_DENIED_MS, MAX_WITHOUT_QUORUM_MS, selectPodsToReplace, SHUTDOWN_MS
} from '../../../../src/platforms/kubernetes/rollout-rules.ts'
import type {
  PodState, ReplacementFacts, Rollout, StopDecision, TerminationFacts, Voter
} from '../../../../src/platforms/kubernetes/rollout-rules.ts'
import { describePod } from '../../../support/pod.ts'

const GRACE_PERIOD_MS = 600_000
const DELETED = { gracePeriodMs: GRACE_PERIOD_MS }
const UPDATED = { revision: 'new' }
const DOWN = { isRunning: false, hasRun: false, isReady: false }
const ROLLOUT: Rollout = { replicas: 3, revision: 'new', partition: 0, isObserved: true, isComplete: false }

/** Each pod runs with the old template, unless its argument says otherwise. */
function listPods (...changes: ReadonlyArray<Partial<PodState>>): PodState[] {
  return changes.map((change, ordinal) => {
    const { name, uid } = describePod(`etcd-${ordinal}`)
    const state = { revision: 'old', isRunning: true, hasRun: true, isReady: true, gracePeriodMs: undefined }
    return { name, uid, ordinal, resourceVersion: '1', ...state, ...change }
  })
}

function listVoters (...states: ReadonlyArray<'up' | 'down'>): Voter[] {
  return states.map((state, ordinal) => ({ name: `etcd-${ordinal}`, isUp: state === 'up' }))
}

function stop (cause: Extract<StopDecision, { kind: 'stop' }>['cause']): StopDecision {
  return { kind: 'stop', cause }
}

function delay (...waitsFor: string[]): StopDecision {
  return { kind: 'delay', waitsFor, remainingMs: GRACE_PERIOD_MS - SHUTDOWN_MS }
}

t.test('a pod delays its stop only while a rollout would cost the quorum', async t => {
  const needed: TerminationFacts = {
    pod: describePod('etcd-2'),
    rollout: ROLLOUT,
    pods: listPods(DOWN, {}, DELETED),
    voters: listVoters('down', 'up', 'up'),
    withoutQuorumMs: 0,
    deniedForMs: 0,
    elapsedMs: 0,
    wasDelayed: false
  }
  const allUp = listVoters('up', 'up', 'up')
  const current = { ...ROLLOUT, revision: 'old' }
  const twoPods = { pod: describePod('etcd-1'), pods: listPods({}, DELETED), voters: listVoters('up', 'up') }
  const cases: Record<string, [Partial<TerminationFacts>, StopDecision]> = {
    'another pod is down': [{}, delay('etcd-0')],
    'all are up': [{ voters: allUp }, stop('spared')],
    'another pod is being replaced, and is no voter yet': [{ voters: allUp.slice(1) }, delay('etcd-0')],
    'a higher pod is up, but about to stop': [
      { pod: describePod('etcd-1'), voters: allUp, pods: listPods({}, DELETED, DELETED) }, delay('etcd-2')
    ],
    'the higher pods stay': [
      { pod: describePod('etcd-0'), voters: allUp, pods: listPods(DELETED, {}, {}) }, stop('spared')
    ],
    'one of five is down': [
      {
        rollout: { ...ROLLOUT, replicas: 5 },
        pods: listPods(DOWN, {}, DELETED, UPDATED, UPDATED),
        voters: listVoters('down', 'up', 'up', 'up', 'up')
      },
      stop('spared')
    ],
    'a lower pod delays its stop too': [{ voters: allUp, pods: listPods(DELETED, DELETED, DELETED) }, stop('spared')],
    'two voters cannot do better': [{ ...twoPods, rollout: { ...ROLLOUT, replicas: 2 } }, stop('spared')],
    'a voter that is scaled away has not left yet': [{ ...twoPods, rollout: { ...current, replicas: 1 } }, delay()],
    'a pod that was scaled away is still a voter': [
      { ...twoPods, voters: allUp, rollout: { ...ROLLOUT, replicas: 2 } }, delay('etcd-2')
    ],
    'an election': [{ voters: undefined, withoutQuorumMs: 2_000 }, delay()],
    'a lasting loss of quorum': [{ voters: undefined, withoutQuorumMs: MAX_WITHOUT_QUORUM_MS }, stop('no-quorum')],
    'an operator deletes an up-to-date pod': [{ rollout: current }, stop('not-a-rollout')],
    'the controller has not reported on the upgrade': [
      { rollout: { ...current, isObserved: false } }, { kind: 'undecided' }
    ],
    'a rollback while it delays its stop': [{ rollout: current, wasDelayed: true }, delay('etcd-0')],
    'the strategy is OnDelete': [{ rollout: { ...ROLLOUT, revision: undefined } }, stop('not-a-rollout')],
    'the pod is below the partition': [{ rollout: { ...ROLLOUT, partition: 3 } }, stop('not-a-rollout')],
    'the node is shutting down': [{ pods: listPods(DOWN, {}, {}) }, stop('not-a-rollout')],
    'the pod was deleted by force': [
      { pods: listPods(DOWN, {}, { ...DELETED, uid: 'successor' }), wasDelayed: true }, stop('not-a-rollout')
    ],
    'the release was uninstalled': [{ rollout: undefined, wasDelayed: true }, stop('not-a-rollout')],
    'its service account went with it': [{ deniedForMs: MAX_DENIED_MS }, stop('not-a-rollout')],
    'the API server has just restarted': [{ deniedForMs: 3_000 }, delay('etcd-0')],
    'the release was scaled to zero': [
      { rollout: { ...ROLLOUT, replicas: 0 }, wasDelayed: true }, stop('not-a-rollout')
    ],
    'the grace period ends': [{ elapsedMs: GRACE_PERIOD_MS - SHUTDOWN_MS }, stop('grace-period-over')],
    'an operator shortens it': [{ pods: listPods(DOWN, {}, { gracePeriodMs: 1_000 }) }, stop('grace-period-over')]
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    t.strictSame(decideStop({ ...needed, ...facts }), expected, name)
  }
})

t.test('a pod is replaced ahead of its turn only if it runs no member, and is better off', async t => {
  const blocked: ReplacementFacts =
    { pod: describePod('etcd-1'), rollout: ROLLOUT, pods: listPods(DOWN, {}, UPDATED), isStuck: false }
  const untried = { ...UPDATED, ...DOWN }
  const cases: Record<string, [Partial<ReplacementFacts>, string[]]> = {
    'the new template works': [{}, ['etcd-0']],
    'the new template runs, but without a member': [{ pods: listPods(DOWN, {}, { ...UPDATED, isReady: false }) }, []],
    'only its own template is known to run': [{ pods: listPods(DOWN, {}, untried) }, []],
    'neither is known to run': [{ pods: listPods({ ...DOWN, revision: 'mistyped' }, {}, DELETED) }, ['etcd-0']],
    'it has crashed, and is the last with its template': [
      { pods: listPods({ ...DOWN, revision: 'older', hasRun: true }, {}, untried) }, []
    ],
    'it is up to date': [{ pods: listPods(untried, {}, UPDATED) }, []],
    'it has been deleted already': [{ pods: listPods({ ...DOWN, ...DELETED }, {}, UPDATED) }, []],
    'its node is silent, so it may be running': [{ pods: listPods({}, {}, UPDATED) }, []],
    'this pod is stuck': [{ pods: listPods({}, {}, UPDATED), isStuck: true }, ['etcd-1']],
    'the kubelet has not reported that this pod runs': [{ pods: listPods({}, DOWN, UPDATED) }, []],
    'the controller has not reported on the upgrade': [{ rollout: { ...ROLLOUT, isObserved: false } }, []],
    'the strategy is OnDelete': [{ rollout: { ...ROLLOUT, revision: undefined } }, []],
    'it is below the partition': [{ rollout: { ...ROLLOUT, partition: 1 } }, []]
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    t.strictSame(selectPodsToReplace({ ...blocked, ...facts }).map(pod => pod.name), expected, name)
  }
})
