/**
 * Queries members' client ports, without letting a silent one delay every probe. A firewall may drop the traffic, and a
 * new member that starts from a snapshot takes part in Raft for up to 7 s before it serves clients. etcd 3.6 sends a
 * snapshot to almost every new member.
 */
import type { Probe } from '../../admission/rules/types.ts'
import { isNoAccess } from '../../lib/etcd.ts'
import type { Member, MemberId } from '../../lib/etcd.ts'
import { waitAtMost } from '../../lib/poll.ts'
import type { MemberClients } from './member-clients.ts'
import type { StatusReply } from './status.ts'

/** How long to wait for a port that has not responded before. Enough for a working one to connect and respond. */
const GRACE_MS = 30

export interface ClientPortResponse extends Pick<Probe, 'disconnectedPeers' | 'isClientPortClosed'> {
  readonly status: StatusReply | undefined
}

export interface ClientPortQuery {
  /** Whether the port responded to its previous query. */
  readonly wasResponsive: boolean
  /** Resolves within the timeout. */
  readonly response: Promise<ClientPortResponse>
  /** Like `response`, but waits at most briefly for a port that did not respond to its previous query. */
  readonly prompt: () => Promise<ClientPortResponse>
}

/** Creates a function that starts a query. */
export function createClientPortQuery (clients: MemberClients): (member: Member, timeoutMs: number) => ClientPortQuery {
  const responsive = new Set<MemberId>()
  /** The members that are not responsive, and have a query in flight. */
  const awaited = new Set<MemberId>()
  /** The members whose last query found no access to the port. */
  const closed = new Set<MemberId>()
  const noResponse = ({ id }: Member): ClientPortResponse => ({ status: undefined, isClientPortClosed: closed.has(id) })

  async function query (member: Member, timeoutMs: number): Promise<ClientPortResponse> {
    const deadlineMs = performance.now() + timeoutMs
    if (!responsive.has(member.id)) awaited.add(member.id)
    const reply = await clients.status(member, { timeoutMs })
    awaited.delete(member.id)
    if (!reply.ok && isNoAccess(reply.failure)) closed.add(member.id)
    else closed.delete(member.id)
    if (!reply.ok) {
      responsive.delete(member.id)
      return noResponse(member)
    }
    responsive.add(member.id)
    // A learner's connections do not affect quorum.
    if (member.isLearner) return { status: reply.value }
    const metrics = await clients.cachedMetrics(member, Math.max(0, deadlineMs - performance.now()))
    return { status: reply.value, disconnectedPeers: metrics?.disconnectedPeers }
  }

  return (member, timeoutMs) => {
    const isStalled = awaited.has(member.id)
    const response = query(member, timeoutMs)
    async function prompt (): Promise<ClientPortResponse> {
      if (!responsive.has(member.id) && !isStalled) await waitAtMost(GRACE_MS, response)
      return responsive.has(member.id) ? response : noResponse(member)
    }
    return { wasResponsive: responsive.has(member.id), response, prompt }
  }
}
