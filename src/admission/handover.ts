/**
 * Moves the leadership away from a member before it is stopped or removed.
 *
 * A proof shows only the links to the leader that made it, so the move comes first. If the proof then fails, the
 * leadership is moved back, because a follower may be cut off from the new leader.
 */
import type { FailureKind, MemberId } from '../lib/etcd.ts'
import { backoffMs } from '../lib/poll.ts'
import { COMMAND_TIMEOUT_MS } from '../lib/timeouts.ts'
import type { AdmissionContext } from './context.ts'
import { formatMember, readyVoters } from './rules/quorum.ts'
import { chooseTransferee } from './rules/transferee.ts'
import { mustWait } from './rules/types.ts'
import type { ClusterView, ObservedMember, Wait } from './rules/types.ts'

/** Each attempt can cut a follower off for the length of a proof. */
const MAX_BACKOFF_MS = 60_000
/** The leader serves clients only on loopback, or requires a login. */
const NO_ACCESS: readonly FailureKind[] = ['never-sent', 'auth']
const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }

/** The leadership transfers of one request. Keep it between attempts. */
export class Handover {
  readonly #context: AdmissionContext
  /** Set while the leadership may have been moved. */
  #move: { readonly from: MemberId, readonly atMs: number } | undefined
  /** Why the last move was undone, and when the next is due. */
  #backoff: { readonly cause: Wait, readonly untilMs: number } | undefined
  #failures = 0

  constructor (context: AdmissionContext) {
    this.#context = context
  }

  /**
   * Tries to move the leadership away, if `member` has it. Call it after a proof, and while holding the join lock.
   * @returns `settled` if that proof stands, because another member leads or this host cannot move the leadership.
   *   `moved` if the caller needs a new view and a new proof.
   */
  async moveAway (view: ClusterView, member: ObservedMember): Promise<'settled' | 'moved' | Wait> {
    const { clock, membership } = this.#context.deps
    const leader = view.members.find(({ id }) => id === member.id)?.status?.leader ?? view.leader
    if (leader !== member.id) return 'settled'
    if (this.#backoff !== undefined && clock.now() < this.#backoff.untilMs) return this.#backoff.cause
    if (this.#move !== undefined) return this.#fail(`${formatMember(member)} has become the leader again`)
    const transferee = chooseTransferee(readyVoters(view), member, view.replicas)
    if (transferee === undefined) return 'settled'
    const moved = await membership.moveLeader(member, transferee.id, CALL_OPTIONS)
    if (!moved.ok && NO_ACCESS.includes(moved.failure.kind)) return 'settled'
    this.#move = { from: member.id, atMs: clock.now() }
    return moved.ok ? 'moved' : this.#fail(`${formatMember(transferee)} has not taken over as the leader`)
  }

  async #fail (detail: string): Promise<Wait> {
    const cause = mustWait('MemberDown', detail)
    await this.moveBack(cause)
    return cause
  }

  /** Returns the time since the leadership was moved, or 0 if it has not been. */
  movedForMs (): number {
    return this.#move === undefined ? 0 : this.#context.deps.clock.now() - this.#move.atMs
  }

  /**
   * Tries to undo the move, if there was one. That fails where the new leader serves clients only on loopback.
   * @param cause is the result of {@link moveAway} for a while
   */
  async moveBack (cause: Wait): Promise<void> {
    const { deps: { clock, membership }, views } = this.#context
    const move = this.#move
    if (move === undefined) return
    this.#move = undefined
    const view = await views.refresh()
    const leader = view?.members.find(({ id }) => id === view.leader)
    const isReady = view !== undefined && readyVoters(view).some(({ id }) => id === move.from)
    if (isReady && leader !== undefined && leader.id !== move.from) {
      await membership.moveLeader(leader, move.from, CALL_OPTIONS)
    }
    this.#failures++
    this.#backoff = { cause, untilMs: clock.now() + backoffMs(this.#failures, MAX_BACKOFF_MS) }
  }
}
