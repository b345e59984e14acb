/**
 * The rules at commit 3def92b, transcribed to the explorer's interface, to show that it finds their known faults. The
 * comments name the original functions. The bootstrap, `member unfence` and `fence` in a pod are not transcribed.
 */
import type { FenceNotice } from '../../src/api/schemas.ts'
import { closeClaim, decidePodStart } from '../../src/platforms/kubernetes/rules.ts'
import type { PodStart } from '../../src/platforms/kubernetes/rules.ts'
import { decideFinish } from '../../src/restore/rules.ts'
import type { RestoreBlocker, RestoreFacts } from '../../src/restore/rules.ts'
import { PRODUCTION_RULES } from './rules.ts'
import type { Rules } from './rules.ts'
import type { Notice } from './world.ts'

const WAIT: PodStart = { kind: 'wait', reason: 'WaitingForCluster' }

function isForced (notice: FenceNotice): boolean {
  return (notice as Notice).isForced
}

/** `isDismissed` in fencing/rules.ts. */
function isDismissed (notice: FenceNotice, dismissed: readonly FenceNotice[]): boolean {
  return dismissed.some(other => {
    if (other.clusterId !== notice.clusterId || other.supersededBy !== notice.supersededBy) return false
    return !isForced(notice) || (isForced(other) && other.issuedAt === notice.issuedAt)
  })
}

/** `findBlockers` in restore/rules.ts, and `findClaimant` in kubernetes/restore.ts. Silence was no blocker. */
function findBlocker ({ clusters, source, local, arbiter }: RestoreFacts): RestoreBlocker['code'] | undefined {
  if (clusters.some(({ quorum }) => quorum !== 'not-found')) return 'ClusterHasQuorum'
  if (arbiter.quorumBlocker !== undefined) return 'ClusterHasQuorum'
  for (const { notice } of clusters) {
    const successor = clusters.find(({ clusterId }) => clusterId === notice?.supersededBy)
    if (successor === undefined || successor.notice !== undefined) continue
    const isKnown = successor.clusterId === local?.clusterId || successor.clusterId === source.clusterId
    if (!isKnown) return 'AlreadyRestored'
  }
  return undefined
}

/** `assessService`, `supersedeEarlierRestore`, `findRivals` and `canTakeClaim` have only been renamed or moved. */
export const FORMER_RULES: Rules = {
  ...PRODUCTION_RULES,
  storesForce: true,

  /** `decideNotice` in fencing/rules.ts, and `readFence` and `receiveNotice` in fencing/fence.ts. */
  decideFence ({ fence, notices, service, hasQuorum, dismissed }) {
    if (fence !== undefined) return isDismissed(fence.notice, dismissed) ? { kind: 'run' } : { kind: 'stop', fence }
    const notice = notices[0]!
    const mustObey = isForced(notice) || service === 'not-serving'
    if (mustObey && !isDismissed(notice, dismissed)) return { kind: 'stop', fence: { notice, cause: 'notice' } }
    return hasQuorum ? { kind: 'dismiss', notice } : { kind: 'undecided' }
  },

  decideRestore (facts, consent) {
    const code = findBlocker(facts)
    if (code !== undefined && !consent.isForced) return { kind: 'refuse', code, message: code }
    return { kind: 'proceed', overridden: [], silentUrls: [] }
  },

  /** `ensureSoleCluster` in restore/finish.ts. A pod yielded like a host. */
  decideFinish: facts => decideFinish({ ...facts, isChosen: false }),

  /** The loop in `prepareVolume` in kubernetes/volume.ts. */
  decideClaimFence ({ clusterId, fence, claimed }) {
    const notice = claimed.find(notice => notice.clusterId === clusterId)
    if (notice === undefined || fence !== undefined) return { kind: 'keep' }
    return { kind: 'stop', fence: { notice, cause: 'notice' } }
  },

  /** `findReplacedMember` and `checkClaim` in kubernetes/volume.ts. */
  decidePodStart (facts) {
    const { volume, release, clusterId, secretId } = facts
    const claim = release?.claim
    if (volume.kind === 'member') {
      const isMismatch = claim?.state === 'closed' && claim.clusterId !== clusterId
      return isMismatch ? WAIT : { kind: 'start' }
    }
    if (volume.kind === 'fenced') {
      const isOtherToken = release !== undefined && secretId !== undefined && secretId !== clusterId
      return isOtherToken ? { kind: 'replace' } : WAIT
    }
    return decidePodStart(facts)
  },

  /** `reconcile` in kubernetes/reconcile.ts, and the `catch` in `maintain` in kubernetes/run.ts. */
  decideRunningPod ({ clusterId, claim, hasQuorum, isServing }) {
    if (claim?.state !== 'closed') {
      return hasQuorum ? { kind: 'write', claim: closeClaim(undefined, clusterId, []) } : { kind: 'continue' }
    }
    if (claim.clusterId === clusterId) return { kind: 'continue' }
    return isServing ? { kind: 'mismatch' } : { kind: 'restart' }
  }
}
