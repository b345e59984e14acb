/**
 * Rolls back incomplete joins. A pending member that is not running blocks all other joiners until the server evicts
 * it, which takes minutes. Rollback requests are best effort, because eviction remains as the fallback.
 */
import type { JoinRequestBody } from '../../api/schemas/schemas.ts'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { systemClock } from '../../lib/clock.ts'
import { deleteMember, postDryRun, postJoin } from '../api/client.ts'
import type { MemberDir } from '../state/directory.ts'
import {
  memberCredentials, readMemberFile, removeMemberFile, updateMembership, withoutMembership
} from '../state/member-file.ts'
import type { AdmittedMember, MemberFile } from '../state/member-file.ts'
import type { JoinContext } from './context.ts'

const ROLLBACK_TIMEOUT_MS = 4_000
const REMOVAL_WAIT_SECONDS = 2
/** Usually enough for the server to finish a MemberAdd that was in flight when the joiner disconnected. */
const MEMBER_ADD_GRACE_MS = 500

/**
 * Removes a member through the join server, and emits `rolled-back` or `rollback-failed`.
 * @param fallback tried if the server does not remove the member, for example because it is already a voter
 * @returns true if the member is no longer in the cluster
 */
export async function rollBackMembership (
  { onEvent }: JoinContext, member: AdmittedMember, fallback?: () => Promise<boolean>
): Promise<boolean> {
  const { memberId } = member
  const isRemoved = await requestRemoval(memberCredentials(member), memberId) || await fallback?.() === true
  onEvent({ kind: isRemoved ? 'rolled-back' : 'rollback-failed', memberId })
  return isRemoved
}

/**
 * The one point of commitment of a join. An abort before it rolls the member back, even a promoted one, and the caller
 * is told that the join failed. After it, the member stays, and the caller is told so, whatever the signal does.
 */
export class Commitment {
  #isCommitted: boolean
  #rollback: Promise<boolean> | undefined

  /** @param isCommitted true for a member whose join was completed by an earlier start */
  constructor ({ isCommitted }: { readonly isCommitted: boolean }) {
    this.#isCommitted = isCommitted
  }

  get isCommitted (): boolean {
    return this.#isCommitted
  }

  /**
   * Starts the rollback, unless the join is committed.
   * @param rollBack returns true if it has removed the member
   */
  abort (rollBack: () => Promise<boolean>): void {
    if (!this.#isCommitted) this.#rollback ??= rollBack()
  }

  /** Commits the join of a voter, unless a rollback removes it. One that fails leaves a voter that must be reported. */
  async commit (): Promise<boolean> {
    this.#isCommitted = this.#rollback === undefined || !await this.#rollback
    return this.#isCommitted
  }

  /** Waits for any rollback, and reports whether it has removed the member. */
  async wasRolledBack (): Promise<boolean> {
    return await this.#rollback ?? false
  }
}

/** Asks the join server to remove a pending member. Returns true if the member is no longer in the cluster. */
export async function requestRemoval (credentials: JoinToken | undefined, memberId: string): Promise<boolean> {
  if (credentials === undefined) return false
  const options = { waitSeconds: REMOVAL_WAIT_SECONDS, signal: AbortSignal.timeout(ROLLBACK_TIMEOUT_MS) }
  const response = await bestEffort(deleteMember(credentials, memberId, options))
  // A 404 without this reason comes from a proxy that has lost its route.
  return response?.status === 204 || response?.problem.reason === 'NotFound'
}

/** Rolls back the membership in the state file if its etcd never started. */
export async function rollBackIfNeverStarted (context: JoinContext): Promise<void> {
  const member = await readMemberFile(context.memberDir)
  if (member?.phase !== 'admitted') return
  if (await rollBackMembership(context, member)) await updateMembership(context.memberDir, member, withoutMembership)
}

/** Removes the state file of a joiner that was never admitted. */
export async function discardIntent (memberDir: MemberDir): Promise<void> {
  if ((await readMemberFile(memberDir))?.phase === 'intended') await removeMemberFile(memberDir)
}

/** Rolls back the membership that an aborted join request may have created. */
export async function rollBackAbortedRequest (
  context: JoinContext, token: JoinToken, member: MemberFile, params: JoinRequestBody
): Promise<void> {
  const signal = AbortSignal.timeout(ROLLBACK_TIMEOUT_MS)
  await systemClock.sleep(MEMBER_ADD_GRACE_MS)
  // Repeating the request returns the member ID, but would add the member if it did not exist yet, so check with a dry
  // run first.
  const dryRun = await bestEffort(postDryRun(token, params, signal))
  if (dryRun?.body.verdict !== 'resume') return
  const response = await bestEffort(postJoin(token, params, { waitSeconds: 1, signal }))
  if (response?.status !== 200) return
  const { memberId, clusterId } = response.body
  if (memberId === undefined || clusterId === undefined) return
  await rollBackMembership(context, { ...member, phase: 'admitted', memberId, clusterId })
}

/** A failed rollback request must neither prevent shutdown nor mask the error that caused the rollback. */
async function bestEffort<T> (request: Promise<T>): Promise<T | undefined> {
  return request.catch(() => undefined)
}
