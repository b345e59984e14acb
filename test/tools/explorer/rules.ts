/** The decisions that the explorer takes as a parameter. */
import { listTargets } from '../../../src/cluster/restore/choices.ts'
import { decideCopy } from '../../../src/cluster/restore/copy-rules.ts'
import { decideFinish, decideRestore, findRivals } from '../../../src/cluster/restore/rules.ts'
import { decideStart } from '../../../src/cluster/rotation/rules.ts'
import type { NoticeOutcome } from '../../../src/member/fencing/client.ts'
import { judgeStop } from '../../../src/member/fencing/evidence.ts'
import { assessService, decideFence, supersedeEarlierRestore } from '../../../src/member/fencing/rules.ts'
import { listServiceCas, listSigners, selectServiceKey } from '../../../src/pki/trust/trust.ts'
import { canTakeClaim } from '../../../src/platforms/kubernetes/restore-rules.ts'
import {
  decideClaimFence, decidePodStart, decideRunningPod, isOwnMember
} from '../../../src/platforms/kubernetes/rules.ts'
import { carryOver, chooseCas, hasCaMismatch } from './authorities.ts'
import { isRotating, toStandIn } from './trust.ts'
import type { TrustName } from './trust.ts'

export const PRODUCTION_RULES = {
  assessService,
  decideFence,
  judgeStop,
  supersedeEarlierRestore,
  decideRestore,
  canTakeClaim,
  findRivals,
  decideFinish,
  decideCopy,
  isOwnMember,
  decideClaimFence,
  decidePodStart,
  decideRunningPod,
  decideStart,
  listSigners,
  listTargets,
  chooseCas,
  hasCaMismatch,
  carryOver,
  /** Models `#confirmService` in src/member/fencing/predecessors.ts, for a cluster under another CA. */
  believesClaim: (outcome: NoticeOutcome): boolean => outcome === 'refused' || outcome === 'bad-signature',
  acceptsServiceRecord (reader: TrustName, writer: TrustName): boolean {
    const key = selectServiceKey({ ca: toStandIn(writer), phase: isRotating(writer) ? writer : undefined })
    return listServiceCas({ ca: toStandIn(reader) }).some(cert => cert === key)
  },
  /** Models `publishToken` in src/platforms/kubernetes/reconcile.ts. */
  replacesToken: (secretId: string | undefined, clusterId: string): boolean => secretId !== clusterId
}

export type Rules = Readonly<typeof PRODUCTION_RULES>

/** Returns the same rules, which also add each of their decisions to a set, as in `decideRestore: MembersSilent`. */
export function recordDecisions (rules: Rules, decisions: Set<string>): Rules {
  function record<D extends { kind: string, code?: string, reason?: string }> (rule: string, decision: D): D {
    decisions.add(`${rule}: ${decision.code ?? decision.reason ?? decision.kind}`)
    return decision
  }
  return {
    ...rules,
    decideFence: facts => record('decideFence', rules.decideFence(facts)),
    judgeStop: (facts, isAssumedLost) => record('judgeStop', rules.judgeStop(facts, isAssumedLost)),
    decideRestore: (facts, consent) => record('decideRestore', rules.decideRestore(facts, consent)),
    decideCopy: facts => record('decideCopy', rules.decideCopy(facts)),
    decideFinish: facts => record('decideFinish', rules.decideFinish(facts)),
    decideClaimFence: facts => record('decideClaimFence', rules.decideClaimFence(facts)),
    decidePodStart: facts => record('decidePodStart', rules.decidePodStart(facts)),
    decideRunningPod: facts => record('decideRunningPod', rules.decideRunningPod(facts)),
    decideStart: facts => record('decideStart', rules.decideStart(facts)),
    chooseCas (source, own) {
      const chosen = rules.chooseCas(source, own)
      decisions.add(`chooseCas: ${chosen.caChange}`)
      return chosen
    },
    canTakeClaim (restore, claimedId) {
      const canTake = rules.canTakeClaim(restore, claimedId)
      decisions.add(`canTakeClaim: ${canTake}`)
      return canTake
    },
    supersedeEarlierRestore (other, clusterId, issued) {
      const statement = rules.supersedeEarlierRestore(other, clusterId, issued)
      if (statement !== undefined) decisions.add('supersedeEarlierRestore: supersede')
      return statement
    }
  }
}
