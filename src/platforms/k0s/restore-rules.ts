/** Decides whether a k0s controller may become the only member of its cluster. restore.ts gathers the facts. */
import { quorum } from '../../admission/rules/quorum.ts'
import type { RestoreConsent } from '../../cluster/restore/rules.ts'
import type { RespondingMember } from '../../cluster/restore/survey.ts'
import type { ErrorCode } from '../../lib/error-codes.ts'
import type { Message } from '../../lib/message.ts'
import { formatHosts } from '../../lib/net.ts'
import { QUORUM_RUNBOOK, REJOIN_RUNBOOK } from '../../server/k0s/runbooks.ts'
import { K0S_SERVICE } from '../../server/k0s/unit.ts'

/** What is on this host's disk. */
export interface RestoreProgress {
  /** Whether a run has recorded that its copy has passed the trial. */
  readonly hasRecord: boolean
  readonly hasCopy: boolean
  readonly hasDatabase: boolean
  readonly hasOtherVoters: boolean
}

/**
 * - stage: the old data is in place. Any copy is discarded, because the member may have run since.
 * - replace: the old data has been renamed, and the copy has yet to take its place.
 * - start: the copy is in place.
 */
export type RestorePhase = 'stage' | 'replace' | 'start'

/** Returns the phase with which a run begins. */
export function choosePhase ({ hasRecord, hasCopy, hasDatabase, hasOtherVoters }: RestoreProgress): RestorePhase {
  if (!hasRecord) return 'stage'
  if (hasCopy) return hasDatabase ? 'stage' : 'replace'
  // A cluster that has grown since has lost its quorum a second time.
  return hasDatabase && !hasOtherVoters ? 'start' : 'stage'
}

export interface K0sRestoreFacts {
  readonly phase: RestorePhase
  /** The role of the member in the old data. */
  readonly role: 'voter' | 'learner' | 'removed'
  /** The peer URLs of the other voters in the old data, one list per voter. */
  readonly voters: ReadonlyArray<readonly string[]>
  /** Whether Kubernetes serves on this controller. */
  readonly isServing: boolean
  /** The other members that are a majority of any cluster under etcd's CA, such as one that was already restored. */
  readonly majorityUrls: readonly string[]
  /** The other members of this cluster that respond. */
  readonly survivors: readonly RespondingMember[]
  /** The revision of the copy, once that has been staged. */
  readonly revision?: bigint | undefined
}

export type K0sRestoreDecision =
  | { readonly kind: 'refuse', readonly code: ErrorCode } & Message
  /** `silentUrls` lists the voters that the restore assumes to be lost. */
  | { readonly kind: 'proceed', readonly silentUrls: readonly string[] }

/** Decides whether the restore may proceed. Nothing fences k0s controllers, so no option overrides a quorum. */
export function decideK0sRestore (
  facts: K0sRestoreFacts, assumedLost: RestoreConsent['assumedLost']
): K0sRestoreDecision {
  const { phase, role, voters, isServing, majorityUrls, survivors, revision } = facts
  if (isServing && phase === 'stage') {
    return refuse('ClusterHasQuorum', 'the cluster has quorum', { evidence: ['Kubernetes serves on this controller'] })
  }
  if (majorityUrls.length > 0) {
    return refuse('ClusterHasQuorum', `a cluster has quorum on ${formatHosts(majorityUrls)}`,
      { hint: 'Start this controller if it is a member there, and otherwise rejoin it' })
  }
  if (phase !== 'stage') return { kind: 'proceed', silentUrls: [] }
  if (role === 'removed') {
    return refuse('MemberRemoved', 'this controller was removed from its cluster', { runbook: REJOIN_RUNBOOK })
  }
  if (role === 'learner') {
    return refuse('MemberNotFound', 'this controller was still joining', { hint: 'Run this command on a voter' })
  }

  const silent = voters.filter(urls => !survivors.some(({ url }) => urls.includes(url)))
  const voterCount = voters.length + 1
  if (voterCount - silent.length >= quorum(voterCount)) {
    return refuse('ClusterHasQuorum', 'this controller and those that respond are enough for a quorum',
      { hint: `Run \`systemctl start ${K0S_SERVICE}\` and then \`lockkeeper doctor\`` })
  }
  const unknown = survivors.find(other => other.revision === undefined && voters.flat().includes(other.url))
  if (unknown !== undefined) {
    return refuse('RevisionUnknown', `the member at ${unknown.url} may have newer data`, {
      evidence: ['It responds, but did not report its revision'],
      hint: 'Try again. If its data is unusable, stop that controller first'
    })
  }
  const newer = survivors.find(other => revision !== undefined && (other.revision ?? 0n) > revision)
  if (newer !== undefined) {
    return refuse('NewerMemberExists', `the member at ${newer.url} has newer data`,
      { evidence: [`It has revision ${newer.revision}, against ${revision} here`], hint: 'Run this command there' })
  }
  const silentUrls = silent.flat()
  const areAllLost = assumedLost === 'all' || silentUrls.every(url => assumedLost.includes(url))
  if (areAllLost) return { kind: 'proceed', silentUrls }
  return refuse('MembersSilent', describeSilentVoters(silentUrls), {
    hint: 'Start them or repair the network, which loses nothing. If you have made sure that they are down and will ' +
      'stay down, add --assume-lost'
  })
}

/** Explains the risk of restoring while these voters are silent. */
export function describeSilentVoters (silentUrls: readonly string[]): string {
  return `the controllers on ${formatHosts(silentUrls)} do not respond. They may be cut off, and have newer data`
}

function refuse (code: ErrorCode, cause: string, details: Omit<Message, 'summary'>): K0sRestoreDecision {
  return { kind: 'refuse', code, summary: `refusing to restore: ${cause}`, runbook: QUORUM_RUNBOOK, ...details }
}
