/**
 * Decides what a restore does to the viewer tokens, with which Prometheus scrapes, and reports it. These functions
 * perform no I/O.
 */
import type { RestoreRecord } from '../member/fencing/restore-record.ts'
import { formatTokenIds } from './kept-tokens.ts'
import type { CaChange, RotationFacts } from './rotation.ts'
import { compareSurvivors } from './rules.ts'
import type { RestoreFacts } from './rules.ts'

/** Bounds the size of the restore's record. */
const MAX_RECORDED_IDS = 1_000

const REPLACE_HINT = 'Give Prometheus a new one, as in docs/metrics.md.'

export type ViewerOutcome = NonNullable<RestoreRecord['viewerTokens']>

export interface ViewerChoices {
  readonly caChange: CaChange
  readonly isForced: boolean
  /** Undefined if they are unknown until the data is staged, which then applies {@link mayHaveMissedRotation}. */
  readonly rotationFacts: RotationFacts | undefined
}

/**
 * Decides whether a restore keeps all viewer tokens. It does so only for a survivor under the same CAs, and only if
 * nothing shows that a token may have been revoked or retired since its data was written.
 */
export function keepsViewerTokens (facts: RestoreFacts, { caChange, isForced, rotationFacts }: ViewerChoices): boolean {
  const { source, local, hasLeft, original } = facts
  const isSurvivor = source.format === 'local' && local !== undefined && source.clusterId === local.clusterId
  if (!isSurvivor || caChange !== 'none') return false
  const isFormerMemberOrClone = hasLeft === true || original !== undefined
  if (isFormerMemberOrClone || mayHaveSuccessor(facts)) return false
  if (rotationFacts !== undefined && mayHaveMissedRotation(rotationFacts)) return false
  // Without --force, the restore refuses if another survivor has newer data.
  return !isForced || hasNewestData(facts)
}

/** Reports whether other members had started a rotation, whose end deletes every token. */
export function mayHaveMissedRotation ({ unfenceableIds }: RotationFacts): boolean {
  return unfenceableIds.length > 0
}

function mayHaveSuccessor ({ clusters, local }: RestoreFacts): boolean {
  return clusters.some(({ clusterId, notice, quorum }) =>
    clusterId === local?.clusterId ? notice !== undefined : quorum !== 'not-found')
}

function hasNewestData (facts: RestoreFacts): boolean {
  const { ownRevision, others } = compareSurvivors(facts)
  return others.every(({ revision }) => revision !== undefined && ownRevision !== undefined && revision <= ownRevision)
}

/**
 * Divides the viewer tokens into those that the restored cluster has, and those that it lacks.
 * @param viewerIds the valid viewer tokens in the data to restore
 * @param namedIds the tokens of `--keep-token`
 */
export function divideViewerTokens (
  viewerIds: readonly string[], namedIds: readonly string[], areAllKept: boolean
): ViewerOutcome {
  const isKept = (id: string): boolean => areAllKept || namedIds.includes(id)
  return {
    areAllKept,
    keptIds: viewerIds.filter(isKept).slice(0, MAX_RECORDED_IDS),
    deletedIds: viewerIds.filter(id => !isKept(id)).slice(0, MAX_RECORDED_IDS)
  }
}

/** Returns the plan's sentences on the viewer tokens. `namedIds` are the tokens of `--keep-token`. */
export function describeViewerPlan (outcome: ViewerOutcome, namedIds: readonly string[]): string {
  const { areAllKept, keptIds, deletedIds } = outcome
  if (areAllKept) return `Keep the viewer tokens${formatAside(keptIds)}, so that monitoring continues.`
  const subject = namedIds.length === 0 ? 'viewer tokens' : 'other viewer tokens'
  return `Delete the ${subject}${formatAside(deletedIds)}. Prometheus cannot scrape with them any more.`
}

/**
 * Returns the sentences on the viewer tokens for the last message.
 * @param outcome undefined if an older version has staged the restore, which kept none by itself
 */
export function describeViewerOutcome (outcome: ViewerOutcome | undefined): string[] {
  const { areAllKept = false, keptIds = [], deletedIds = [] } = outcome ?? {}
  const sentences: string[] = []
  if (keptIds.length > 0) {
    sentences.push(`These viewer tokens still work: ${formatTokenIds(keptIds)}. ` +
      'If the lost writes revoked one, revoke it again.')
  }
  if (!areAllKept) {
    const subject = keptIds.length === 0 ? 'The viewer tokens' : 'The other viewer tokens'
    sentences.push(`${subject}${formatAside(deletedIds)} no longer work. ${REPLACE_HINT}`)
  }
  return sentences
}

function formatAside (ids: readonly string[]): string {
  return ids.length === 0 ? '' : ` (${formatTokenIds(ids)})`
}
