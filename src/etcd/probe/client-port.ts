/**
 * Queries members' client ports, without letting a silent one delay every probe. A firewall may drop the traffic, and a
 * new member that starts from a snapshot takes part in Raft for up to 7 s before it serves clients. etcd 3.6 sends a
 * snapshot to almost every new member.
 */
import type { Probe } from '../../admission/rules/types.ts'
import { dial } from '../../lib/dial.ts'
import type { DialResult } from '../../lib/dial.ts'
import type { Member, MemberId } from '../../lib/etcd.ts'
import { isSocketUrl } from '../../lib/net.ts'
import { waitAtMost } from '../../lib/poll.ts'
import { MAX_URLS_PER_MEMBER } from './member-clients.ts'
import type { MemberClients } from './member-clients.ts'
import type { StatusReply } from './status.ts'

/** How long to wait for a port that has not responded before. Enough for a working one to connect and respond. */
const GRACE_MS = 30

export interface ClientPortResponse extends Pick<Probe, 'connectedPeers' | 'disconnectedPeers'> {
  readonly status: StatusReply | undefined
  /** Set if another member responded at the member's client URL, as when all serve clients on loopback. */
  readonly leadsElsewhere?: boolean
}

interface ClientPortQuery {
  /** Whether the port responded to its previous query. */
  readonly wasResponsive: boolean
  /** Resolves within the timeout. */
  readonly response: Promise<ClientPortResponse>
  /** Like `response`, but waits at most briefly for a port that did not respond to its previous query. */
  readonly prompt: () => Promise<ClientPortResponse>
}

const NO_RESPONSE: ClientPortResponse = { status: undefined }

/** Creates a function that starts a query. */
export function createClientPortQuery (clients: MemberClients): (member: Member, timeoutMs: number) => ClientPortQuery {
  const responsive = new Set<MemberId>()
  /** The members that are not responsive, and have a query in flight. */
  const awaited = new Set<MemberId>()

  async function query (member: Member, timeoutMs: number): Promise<ClientPortResponse> {
    const deadlineMs = performance.now() + timeoutMs
    if (!responsive.has(member.id)) awaited.add(member.id)
    const reply = await clients.status(member, { timeoutMs })
    awaited.delete(member.id)
    if (!reply.ok) {
      responsive.delete(member.id)
      return reply.failure.kind === 'invalid' ? { status: undefined, leadsElsewhere: true } : NO_RESPONSE
    }
    responsive.add(member.id)
    // A learner's connections do not affect quorum.
    if (member.isLearner) return { status: reply.value }
    const metrics = await clients.cachedMetrics(member, Math.max(0, deadlineMs - performance.now()))
    const { connectedPeers, disconnectedPeers } = metrics ?? {}
    return { status: reply.value, connectedPeers, disconnectedPeers }
  }

  return (member, timeoutMs) => {
    const isStalled = awaited.has(member.id)
    const response = query(member, timeoutMs)
    async function prompt (): Promise<ClientPortResponse> {
      if (!responsive.has(member.id) && !isStalled) await waitAtMost(GRACE_MS, response)
      return responsive.has(member.id) ? response : NO_RESPONSE
    }
    return { wasResponsive: responsive.has(member.id), response, prompt }
  }
}

/**
 * Reports whether each of a member's client URLs is blocked or fails TLS. A missing Status does not show that: an etcd
 * that starts on a hung disk accepts connections, and never serves them.
 * @param response the result of the query that has just started
 */
export async function isClientPortClosed (
  clients: Pick<MemberClients, 'failsTls'>, { clientUrls, peerUrls }: Member, response: Promise<ClientPortResponse>,
  timeoutMs: number
): Promise<boolean> {
  const early = await waitAtMost(timeoutMs / 2, response)
  if (early?.status !== undefined) return false
  if (early?.leadsElsewhere === true) return true
  // Another host's Unix socket is closed to this one.
  const selectValid = (urls: readonly string[]): string[] =>
    urls.slice(0, MAX_URLS_PER_MEMBER).filter(url => URL.canParse(url) && !isSocketUrl(url))
  const peerDials = Promise.all(selectValid(peerUrls).map(async url => dial(url, timeoutMs / 2)))
  const areClosed = await Promise.all(selectValid(clientUrls).map(async url => {
    const [clientDial, failsTls] = await Promise.all([dial(url, timeoutMs / 2), clients.failsTls(url, timeoutMs / 2)])
    return failsTls || isDialBlocked(clientDial, await peerDials, timeoutMs / 2)
  }))
  return !areClosed.includes(false) && (await response).status === undefined
}

/**
 * Reports whether a host or its firewall blocked a connection. A timeout alone does not show that, because the host may
 * be distant. It counts only if another port of that host accepted a connection in half the time.
 * @param peerDials the connections to the host's peer port, attempted at the same moment
 */
export function isDialBlocked ({ port }: DialResult, peerDials: readonly DialResult[], timeoutMs: number): boolean {
  if (port !== 'unknown') return port === 'closed'
  return peerDials.some(peerDial => peerDial.port === 'open' && peerDial.elapsedMs <= timeoutMs / 2)
}
