/** Follows a member from the start of its etcd to its promotion, or rolls it back if the program gives up. */
import { systemClock } from '../../lib/clock.ts'
import { pollUntil } from '../../lib/poll.ts'
import { JoinError } from '../../member/errors.ts'
import { toPeerClientTls } from '../../member/etcd/config.ts'
import { withPeerClient } from '../../member/etcd/peers.ts'
import { isListening, toLocalPeerUrl } from '../../member/etcd/urls.ts'
import type { JoinContext } from '../../member/join/context.ts'
import { awaitPromotion } from '../../member/join/phases/await-promotion.ts'
import { Commitment, rollBackMembership } from '../../member/join/rollback.ts'
import type { PreparedMember } from '../../member/join/runners/runner.ts'
import { moveEtcdDataAside } from '../../member/state/directory.ts'
import { updateMembership, withoutMembership } from '../../member/state/member-file.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'

/** etcd exits within about a second of its removal. */
const EXIT_POLLING = { intervalMs: 100, timeoutMs: 3_000 }
/** The server refuses to roll back a voter. Its etcd gets this long to show that it is one. */
const VOTER_GRACE_MS = 2_000

/**
 * From now on, an abort rolls back a new member until it is seen to be a voter. The server never removes a voter for
 * that, so the program need not wait for the promotion.
 * @returns a function that waits for the promotion. After an abort, it rejects once the rollback has ended, unless
 *   the member is a voter by then.
 */
export function watchPromotion (
  context: JoinContext, prepared: PreparedMember, timeoutMs: number
): () => Promise<void> {
  const { signal } = context
  const { member, config } = prepared
  const commitment = new Commitment({ isCommitted: config.initialCluster === undefined })
  const onAbort = (): void => { commitment.abort(async () => giveUp(context, member)) }
  if (signal.aborted) onAbort()
  else if (!commitment.isCommitted) signal.addEventListener('abort', onAbort, { once: true })

  async function waitUntilGivenUp (done: AbortSignal): Promise<void> {
    await systemClock.sleep(timeoutMs, AbortSignal.any([signal, done]))
    const mayBeVoter = signal.aborted && !commitment.isCommitted && !await commitment.wasRolledBack()
    if (mayBeVoter) await systemClock.sleep(VOTER_GRACE_MS, done)
  }

  return async () => {
    const done = new AbortController()
    const exited = waitUntilGivenUp(done.signal)
    const isVoter = await withPeerClient(toPeerClientTls(config), async client => {
      return awaitPromotion(context, prepared, { client, exited }, async () => commitment.commit())
    }).finally(() => { done.abort() })
    if (isVoter) return
    await commitment.wasRolledBack()
    signal.throwIfAborted()
    throw new JoinError('Timeout', `${member.node} has not become a voter with a leader within timeoutMs`, {
      hint: 'Check that its etcd is running, and run `lockkeeper status` on a server\'s host'
    })
  }
}

/** Returns true if the member was removed. */
async function giveUp (context: JoinContext, member: AdmittedMember): Promise<boolean> {
  if (!await rollBackMembership(context, member)) return false
  // If the state file stays outdated, the next call discards data that has never been used.
  await discardMember(context, member).catch(() => undefined)
  return true
}

async function discardMember (context: JoinContext, member: AdmittedMember): Promise<void> {
  // An etcd that is starting may yet create its WAL.
  await pollUntil(async () => !await isListening(toLocalPeerUrl(member)), EXIT_POLLING)
  await moveEtcdDataAside(context)
  await updateMembership(context.memberDir, member, withoutMembership)
}
