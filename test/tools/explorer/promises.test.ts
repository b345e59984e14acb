/** Checks the explorer itself: for each promise, it must find a bug that is injected into the rules. */
import t from 'tap'
import type { Volume } from '../../../src/platforms/kubernetes/rules.ts'
import { chooseCas } from './authorities.ts'
import { explore } from './explore.ts'
import type { Scope } from './explore.ts'
import {
  A_CLUSTER_SERVES, A_REMEDY_WORKS, ALERT_ENDS_WITH_QUORUM, COPY_NEVER_PASSES, EARLIER_RESTORE_IS_FOUND,
  FENCE_USES_EVERY_KEY, IDLE_PODS_JOIN, LAST_COPY_STAYS, MISPLACED_DATA_STAYS, NO_SECOND_BOOTSTRAP, NOT_KEPT_DOWN,
  NOTHING_UNSIGNED_STOPS, NOTICE_LEAVES_A_CLUSTER, ONE_RESTORE_WINS, ONE_SERVICE, ONLY_COMMANDS_STOP,
  OUTDATED_IMPORT_WAITS, OWN_BACKUP_REPLACES, RESTORE_NEEDS_EVIDENCE, RETIRED_CA_STAYS_OUT, ROTATION_ALLOWS_RECOVERY,
  ROTATION_KEEPS_FENCES, SPLIT_BRAIN_IS_REPORTED, SUPERSEDED_STOPS, UNFENCE_WORKS
} from './promises.ts'
import type { Guarantee } from './promises.ts'
import { PRODUCTION_RULES } from './rules.ts'
import type { Rules } from './rules.ts'
import { EMPTY_PODS, FIRST_START, HOSTS, ONE_HOST, PODS, RESTORED_SURVIVOR } from './scopes.ts'
import { currentCa } from './trust.ts'
import { ORIGINAL_BACKUP } from './volumes.ts'

type Bug = Omit<Scope, 'promises'> & { readonly rules: Partial<Rules>, readonly breaks: Guarantee }

const FENCED_PODS = {
  start: PODS,
  prelude: ['every disk is snapshotted', '`restore --force` on pod-0 creates B from a backup of A'],
  budget: { rollBack: 1 }
}

const SPLIT_BRAIN = [
  'a partition cuts off spare', '`restore --assume-lost` on spare creates B from a backup of A', 'a minute passes'
]

const OBEY_EVERY_NOTICE: Partial<Rules> = {
  decideFence: ({ fence, notices }) => ({ kind: 'stop', fence: fence ?? { notice: notices[0]!, cause: 'notice' } })
}

const COPY = { kind: 'copy', reason: 'unrelated' } as const

const NEVER_LIFT: Partial<Rules> = {
  decideClaimFence: facts => facts.fence === undefined ? PRODUCTION_RULES.decideClaimFence(facts) : { kind: 'keep' }
}

const ROTATION_AFTER_RESTORE =
  { start: HOSTS, prelude: RESTORED_SURVIVOR, budget: { startRotation: 1, finishRotation: 1 } }

const RESTORE_DURING_ROTATION = {
  start: HOSTS,
  restoreOn: ['host-0'],
  restoreModes: ['restore --assume-lost'],
  prelude: [FIRST_START, 'host-1 loses power', 'host-2 loses power'],
  budget: { restore: 1 }
} as const

const NO_CARRY_OVER: Partial<Rules> = { carryOver: signing => ({ ...signing, namesOwnHost: false }) }

/** Returns rules under which a pod with this kind of volume decides differently. */
function onVolume (kind: Volume['kind'], decide: Rules['decidePodStart']): Partial<Rules> {
  const { decidePodStart } = PRODUCTION_RULES
  return { decidePodStart: facts => facts.volume.kind === kind ? decide(facts) : decidePodStart(facts) }
}

const BUGS: readonly Bug[] = [{
  name: 'members ignore notices',
  rules: { decideFence: () => ({ kind: 'run' }) },
  start: HOSTS,
  prelude: ['host-0 loses power', 'host-1 loses power'],
  budget: { restore: 1 },
  breaks: SUPERSEDED_STOPS
}, {
  name: 'a notice stops a cluster that is serving',
  rules: OBEY_EVERY_NOTICE,
  start: HOSTS,
  prelude: SPLIT_BRAIN,
  budget: {},
  breaks: ONLY_COMMANDS_STOP
}, {
  name: 'a service record refutes no notice',
  rules: OBEY_EVERY_NOTICE,
  start: HOSTS,
  prelude: SPLIT_BRAIN,
  budget: {},
  breaks: NOT_KEPT_DOWN
}, {
  name: 'a cluster obeys the notice of one that it has fenced',
  rules: OBEY_EVERY_NOTICE,
  start: HOSTS,
  prelude: SPLIT_BRAIN,
  budget: { fence: 1 },
  breaks: A_CLUSTER_SERVES
}, {
  name: 'a restore never refuses',
  rules: { decideRestore: () => ({ kind: 'proceed', overridden: [], silentUrls: [] }) },
  start: HOSTS,
  budget: { restore: 1 },
  breaks: RESTORE_NEEDS_EVIDENCE
}, {
  name: 'a notice stops a member whether or not its successor serves',
  rules: {
    decideFence: facts =>
      PRODUCTION_RULES.decideFence({ ...facts, quorumIds: facts.notices.map(({ supersededBy }) => supersededBy) })
  },
  start: HOSTS,
  prelude: ['host-1 loses power', 'host-2 loses power'],
  budget: { restore: 1, failStart: 1, race: 1 },
  breaks: NOTICE_LEAVES_A_CLUSTER
}, {
  name: '`fence` succeeds unless it sees a member running',
  rules: { judgeStop: () => ({ kind: 'stopped', urls: [] }) },
  start: ONE_HOST,
  prelude: ['host-1 rejoins A', 'host-2 rejoins A', 'host-0 loses its disk'],
  budget: { restore: 1, fence: 1 },
  breaks: ALERT_ENDS_WITH_QUORUM
}, {
  name: 'a restore never yields, and an earlier one is never superseded',
  rules: { decideFinish: () => ({ kind: 'finish' }), supersedeEarlierRestore: () => undefined },
  start: HOSTS,
  prelude: ['host-1 loses its disk', 'host-2 loses its disk'],
  budget: { restore: 2, race: 1 },
  breaks: ONE_RESTORE_WINS
}, {
  name: 'an empty pod always bootstraps',
  rules: { decidePodStart: ({ volume }) => ({ kind: volume.kind === 'empty' ? 'bootstrap' : 'start' }) },
  start: PODS,
  budget: { loseDisk: 1 },
  breaks: NO_SECOND_BOOTSTRAP
}, {
  name: 'a running pod ignores the claim',
  // Two clusters that keep replacing each other's token never settle, and this promise is checked only once they do.
  rules: { decideRunningPod: () => ({ kind: 'continue' }), replacesToken: () => false },
  start: PODS,
  restoreOn: ['pod-0'],
  prelude: ['a partition cuts off pod-0'],
  budget: { restore: 1 },
  breaks: ONE_SERVICE
}, {
  name: 'a member needs the Kubernetes API to start',
  rules: onVolume('member', ({ release }) =>
    release === undefined ? { kind: 'wait', reason: 'KubernetesUnavailable' } : { kind: 'start' }),
  start: PODS,
  budget: { apiOutage: 1, restart: 1 },
  breaks: NOTHING_UNSIGNED_STOPS
}, {
  name: 'a fenced pod sets its data aside at once',
  rules: onVolume('fenced', () => ({ kind: 'replace' })),
  ...FENCED_PODS,
  breaks: LAST_COPY_STAYS
}, {
  name: 'the claim never lifts a fence',
  rules: NEVER_LIFT,
  ...FENCED_PODS,
  breaks: UNFENCE_WORKS
}, {
  name: 'a restore never gets the claim',
  rules: { canTakeClaim: () => false },
  start: PODS,
  budget: { loseDisk: 2, race: 1 },
  breaks: A_REMEDY_WORKS
}, {
  name: 'a pod runs whatever member is on its volume',
  rules: { isOwnMember: () => true },
  start: PODS,
  budget: { swapVolumes: 1 },
  breaks: COPY_NEVER_PASSES
}, {
  name: 'the restore of a copy supersedes the original',
  rules: { decideCopy: () => ({ kind: 'replace' }) },
  start: EMPTY_PODS,
  budget: { copyVolumes: 1, restore: 1, race: 1 },
  breaks: COPY_NEVER_PASSES
}, {
  name: 'clusters with the same CA count as related',
  rules: { decideCopy: ({ source, own }) => source.caCert === own?.caCert ? { kind: 'replace' } : COPY },
  start: { ...HOSTS, backup: ORIGINAL_BACKUP },
  restoreOn: ['host-0'],
  budget: { restore: 1 },
  breaks: COPY_NEVER_PASSES
}, {
  name: 'a restored cluster forgets its predecessor',
  rules: {
    decideCopy: ({ own, ...facts }) =>
      PRODUCTION_RULES.decideCopy({ ...facts, own: own && { ...own, lineage: own.lineage.slice(0, 1) } })
  },
  start: HOSTS,
  budget: { restore: 2 },
  breaks: OWN_BACKUP_REPLACES
}, {
  name: 'the data of another chart counts as an empty volume',
  rules: onVolume('foreign', facts => {
    const volume = { kind: 'empty', volumeId: `volume of ${facts.pod.name}` } as const
    return PRODUCTION_RULES.decidePodStart({ ...facts, volume })
  }),
  start: EMPTY_PODS,
  budget: { inheritVolumes: 1, race: 1 },
  breaks: NO_SECOND_BOOTSTRAP
}, {
  name: 'a pod forgets the source of its import',
  rules: onVolume('outdated', () => ({ kind: 'start' })),
  start: EMPTY_PODS,
  prelude: ['every pod gets the volume of another chart'],
  budget: { restore: 1, revertChart: 1 },
  breaks: OUTDATED_IMPORT_WAITS
}, {
  name: 'a pod sets the member of another pod aside at once',
  rules: onVolume('misplaced', () => ({ kind: 'set-aside' })),
  start: PODS,
  budget: { swapVolumes: 1 },
  breaks: MISPLACED_DATA_STAYS
}, {
  name: 'a pod with a copy never joins',
  rules: onVolume('misplaced', () => ({ kind: 'wait', reason: 'VolumeOfAnotherPod' })),
  start: PODS,
  budget: { copyVolumes: 1 },
  breaks: IDLE_PODS_JOIN
}, {
  name: 'a rotation does not sign the stored notices again',
  rules: NO_CARRY_OVER,
  ...ROTATION_AFTER_RESTORE,
  breaks: ROTATION_KEEPS_FENCES
}, {
  name: 'a rotation disarms a fence, and a cluster reports only a rival that it can verify',
  rules: { ...NO_CARRY_OVER, believesClaim: () => false },
  ...ROTATION_AFTER_RESTORE,
  breaks: SPLIT_BRAIN_IS_REPORTED
}, {
  name: 'members that reject every key are not reported',
  rules: { believesClaim: outcome => outcome !== 'bad-signature' },
  start: HOSTS,
  restoreOn: ['spare'],
  restoreModes: ['restore --assume-lost'],
  prelude: [FIRST_START, 'a partition cuts off spare'],
  budget: { followRotation: 2, finishRotation: 2, restore: 1 },
  breaks: SPLIT_BRAIN_IS_REPORTED
}, {
  name: 'a restore takes the two CAs of a rotation for unrelated ones',
  rules: { hasCaMismatch: (source, own) => currentCa(source) !== currentCa(own) },
  ...RESTORE_DURING_ROTATION,
  breaks: ROTATION_ALLOWS_RECOVERY
}, {
  name: 'a restore always uses the CA of its source',
  rules: { chooseCas: source => chooseCas(source, undefined) },
  ...RESTORE_DURING_ROTATION,
  breaks: RETIRED_CA_STAYS_OUT
}, {
  name: 'a restore during a rotation signs only with the new key',
  rules: { listTargets: (...args) => PRODUCTION_RULES.listTargets(...args).filter(({ ca }) => ca.key === 'new') },
  ...RESTORE_DURING_ROTATION,
  breaks: ROTATION_KEEPS_FENCES
}, {
  name: 'a restore during a rotation signs only with the old key',
  rules: { listTargets: (...args) => PRODUCTION_RULES.listTargets(...args).filter(({ ca }) => ca.key === 'old') },
  ...RESTORE_DURING_ROTATION,
  prelude: [FIRST_START],
  budget: { followRotation: 2, powerOff: 2, restore: 1 },
  breaks: ROTATION_KEEPS_FENCES
}, {
  name: '`fence` signs only with the current key',
  rules: { listSigners: ca => PRODUCTION_RULES.listSigners(ca).slice(0, 1) },
  start: HOSTS,
  prelude: [...RESTORED_SURVIVOR, FIRST_START],
  budget: { fence: 1 },
  breaks: FENCE_USES_EVERY_KEY
}, {
  name: 'an earlier restore is never superseded',
  rules: { supersedeEarlierRestore: () => undefined },
  start: HOSTS,
  restoreOn: ['host-0', 'host-1'],
  restoreModes: ['restore --assume-lost'],
  prelude: ['host-2 loses its disk', 'a partition cuts off host-0'],
  budget: { restore: 2 },
  breaks: EARLIER_RESTORE_IS_FOUND
}]

for (const { rules, breaks, ...bug } of BUGS) {
  t.test(`a promise breaks if ${bug.name}`, async t => {
    const { broken } = explore({ ...bug, promises: [breaks] }, { ...PRODUCTION_RULES, ...rules }, breaks)
    t.ok(broken.has(breaks.text), breaks.text)
  })
}
