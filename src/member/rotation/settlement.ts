/** Decides what a member does by itself in a rotation. This is a pure function. */
import type { RotationProgress } from '../../admission/rules/types.ts'

type Phase = RotationProgress['phase']

const PHASES: readonly Phase[] = ['started', 'finishing', 'finished']

/** A member's part in a rotation, and the authentic progress in etcd. */
export interface SettlementFacts {
  readonly phase: Phase
  /** The phase in the member's own record. */
  readonly publishedPhase: Phase | undefined
  readonly hasRotatedLeaves: boolean
  readonly hasCaKey: boolean
  readonly haveAllFinished: boolean
  /** True if a node has purged what the old keys could have planted. */
  readonly isPurged: boolean
}

/**
 * - publish: write the member's progress.
 * - purge: delete the tokens, and every member secret from before.
 * - end: forget the rotation and the old keys.
 */
export type Settlement = 'wait' | 'publish' | 'purge' | 'end'

/** Decides what a member does by itself in a rotation. */
export function decideSettlement (facts: SettlementFacts): Settlement {
  const { phase, publishedPhase, hasRotatedLeaves, hasCaKey, haveAllFinished, isPurged } = facts
  if (isPurged) return phase === 'finished' ? 'end' : 'wait'
  if (!hasRotatedLeaves) return 'wait'
  // `finishing` is published before it is on disk, and must not be taken back.
  if (publishedPhase === undefined || PHASES.indexOf(publishedPhase) < PHASES.indexOf(phase)) return 'publish'
  return phase === 'finished' && haveAllFinished && hasCaKey ? 'purge' : 'wait'
}
