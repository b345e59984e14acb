/** Reports the changes of the membership to an application's `onEvent`. */
import type { FastifyBaseLogger } from 'fastify'
import type { MembershipChange } from '../../admission/ports.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import { followViews } from '../../admission/view.ts'
import type { ViewFeed } from '../../admission/view.ts'
import { systemClock } from '../../lib/clock.ts'
import { hexId, isPending, primaryPeerUrl } from '../../lib/etcd.ts'
import type { Member, MemberId } from '../../lib/etcd.ts'
import { toCallerId } from './authenticate.ts'

/** src/fastify.ts describes it, as `JoinApiEvent`. */
interface EmbeddedEvent {
  readonly type: MembershipChange['kind']
  readonly member: { readonly id: string, readonly name: string | undefined, readonly peerUrl: string }
  readonly caller: { readonly id: string } | undefined
  readonly detail: string | undefined
}

/** Passes a change to the listener. It neither throws nor waits, because its caller may hold the join lock. */
export type Reporter = (change: MembershipChange) => void

/** Lets the replica that removes a voter report that itself, with the caller and the cause. */
const OWN_REPORT_MS = 3_000

export function createReporter (onEvent: (event: EmbeddedEvent) => unknown, logger: FastifyBaseLogger): Reporter {
  // etcd never uses the ID of a removed member again.
  const removedIds = new Set<MemberId>()
  return change => {
    if (removedIds.has(change.member)) return
    if (change.kind === 'removed' || change.kind === 'evicted') removedIds.add(change.member)
    Promise.resolve(toEvent(change)).then(onEvent).catch((error: unknown) => {
      logger.error({ err: error, type: change.kind, member: hexId(change.member) }, 'onEvent failed')
    })
  }
}

/** Reports every voter that the cluster no longer lists, because members and commands remove voters through etcd. */
export function reportRemovals (views: ViewFeed, report: Reporter, signal: AbortSignal): void {
  let previous: ClusterView | undefined
  async function reportLater (voter: Member): Promise<void> {
    await systemClock.sleep(OWN_REPORT_MS, signal)
    if (signal.aborted) return
    const fields = { member: voter.id, node: voter.name, peerUrl: primaryPeerUrl(voter), tokenId: undefined }
    report({ kind: 'removed', ...fields, message: 'it has left, or was removed through another server or client' })
  }
  followViews(views, view => {
    const voters = previous?.clusterId === view.clusterId ? previous.members.filter(member => !isPending(member)) : []
    for (const voter of voters.filter(({ id }) => !view.members.some(member => member.id === id))) {
      void reportLater(voter)
    }
    previous = view
  })
}

function toEvent ({ kind, member, node, peerUrl, tokenId, message }: MembershipChange): EmbeddedEvent {
  return {
    type: kind,
    member: { id: hexId(member), name: node, peerUrl },
    caller: tokenId === undefined ? undefined : { id: toCallerId(tokenId) },
    detail: message
  }
}
