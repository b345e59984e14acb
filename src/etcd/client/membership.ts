/** Wraps etcd's membership API and routes each call to a suitable endpoint. */
import type { IMember } from 'etcd3'
import type { MembershipApi } from '../../admission/ports.ts'
import type { Clock } from '../../lib/clock.ts'
import { fail, memberId, ok } from '../../lib/etcd.ts'
import type { CallOptions, EtcdResult, Member, MemberList } from '../../lib/etcd.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import type { ClusterClient } from './cluster-client.ts'
import type { Endpoint, UnaryCalls } from './endpoint.ts'
import { decodeTxn, encodeTxn } from './txn-codec.ts'

/** Direct connections to individual members, for calls that must reach the leader. */
export interface MemberEndpoints {
  /** Returns an endpoint at which the member has confirmed its ID in a Status response, if there is one. */
  verifiedEndpoint: (member: Member) => Endpoint | undefined
  /** Closes the connections to URLs that none of `members` advertises. */
  retainOnly: (members: readonly Member[]) => void
}

function toMember (member: IMember): Member {
  return {
    id: memberId(member.ID),
    // Member names are arbitrary text and are printed to terminals.
    name: member.name.replace(/\p{Cc}/gu, '?'),
    peerUrls: member.peerURLs,
    clientUrls: member.clientURLs,
    isLearner: member.isLearner
  }
}

async function listMembers (
  endpoint: Endpoint, { linearizable }: { readonly linearizable: boolean }, options: CallOptions
): Promise<EtcdResult<MemberList>> {
  const result = await endpoint.unary('Cluster.MemberList', { linearizable }, options)
  if (!result.ok) return result
  const { header, members } = result.value
  const localId = isLoopback(urlHost(endpoint.url)) ? header.member_id : undefined
  return ok({
    clusterId: header.cluster_id,
    members: members.map(toMember).map(member => member.id === localId ? { ...member, localUrl: endpoint.url } : member)
  })
}

/**
 * Tries to transfer leadership to the preferred endpoint, so that a promotion needs no forwarding.
 *
 * With auth enabled, followers fail to forward promotions in etcd up to 3.5.27 (etcd #20874), but those versions allow
 * MoveLeader without a login. Later versions deny the transfer and, except for 3.6.0 to 3.6.5, do not need it.
 */
async function pullLeadership (leader: Endpoint, client: ClusterClient, options: () => CallOptions): Promise<void> {
  const status = await client.unary('Maintenance.Status', {}, options())
  if (status.ok) await leader.unary('Maintenance.MoveLeader', { targetID: status.value.header.member_id }, options())
}

type Propose = <C extends 'Cluster.MemberAdd' | 'Cluster.MemberPromote' | 'Cluster.MemberRemove'>(
  call: C, request: UnaryCalls[C][0], options: CallOptions, proposer: Member | undefined
) => Promise<EtcdResult<UnaryCalls[C][1]>>

/** Creates a function that calls `proposer`, and the configured endpoint only if that call had no effect. */
function createProposer (client: ClusterClient, members: MemberEndpoints, clock: Clock): Propose {
  return async (call, request, options, proposer) => {
    const endpoint = proposer === undefined ? undefined : members.verifiedEndpoint(proposer)
    if (endpoint === undefined) return client.unary(call, request, options)
    const deadlineMs = clock.now() + options.timeoutMs
    const remainingOptions = (): CallOptions => ({ ...options, timeoutMs: deadlineMs - clock.now() })
    const result = await endpoint.unary(call, request, options)
    // If the member requires a login, use a configured endpoint, because only those receive the password.
    const isDenied = !result.ok && result.failure.kind === 'auth'
    if (isDenied && call === 'Cluster.MemberPromote') await pullLeadership(endpoint, client, remainingOptions)
    const isUnusable = isDenied || (!result.ok && result.failure.kind === 'never-sent')
    return isUnusable ? client.unary(call, request, remainingOptions()) : result
  }
}

/** Implements the MembershipApi port. Promotions and leadership transfers go directly to the leader if possible. */
export function createMembershipApi (client: ClusterClient, members: MemberEndpoints, clock: Clock): MembershipApi {
  const propose = createProposer(client, members, clock)
  return {
    async read (txn, options) {
      const request = encodeTxn(txn)
      return client.read(async (endpoint, attemptOptions) => {
        const deadlineMs = clock.now() + attemptOptions.timeoutMs
        const reply = await endpoint.unary('KV.Txn', request, attemptOptions)
        if (!reply.ok) return reply
        const remainingMs = deadlineMs - clock.now()
        if (remainingMs <= 0) return fail('ambiguous', `timed out before listing members at ${endpoint.url}`)
        const list = await listMembers(endpoint, { linearizable: true }, { ...attemptOptions, timeoutMs: remainingMs })
        if (!list.ok) return list
        members.retainOnly(list.value.members)
        return ok({ reply: decodeTxn(reply.value), list: list.value })
      }, options)
    },
    async readLocal (options) {
      return client.readLocal(async (endpoint, attemptOptions) => {
        return listMembers(endpoint, { linearizable: false }, attemptOptions)
      }, options)
    },
    async addLearner (peerUrl, options, proposer) {
      const result = await propose('Cluster.MemberAdd', { peerURLs: [peerUrl], isLearner: true }, options, proposer)
      if (!result.ok) return result
      return ok(memberId(result.value.member.ID))
    },
    async promote (id, leader, options) {
      const result = await propose('Cluster.MemberPromote', { ID: id }, options, leader)
      return result.ok ? ok(undefined) : result
    },
    async moveLeader (leader, targetId, options) {
      const leaderEndpoint = members.verifiedEndpoint(leader)
      if (leaderEndpoint === undefined) return fail('never-sent', 'cannot reach the leader at any of its client URLs')
      const result = await leaderEndpoint.unary('Maintenance.MoveLeader', { targetID: targetId }, options)
      return result.ok ? ok(undefined) : result
    },
    async remove (id, options, proposer) {
      const result = await propose('Cluster.MemberRemove', { ID: id }, options, proposer)
      return result.ok ? ok(undefined) : result
    }
  }
}
