/**
 * etcd's membership calls. Which endpoint is asked matters: see each function.
 */
import type { IMember } from 'etcd3'
import { fail, ok } from '../../admission/ports.ts'
import type { CallOptions, MemberList, Membership, EtcdResult } from '../../admission/ports.ts'
import type { Clock } from '../../lib/clock.ts'
import { memberId } from '../../admission/rules/types.ts'
import type { Member, MemberId } from '../../admission/rules/types.ts'
import type { ClusterClient } from './cluster-client.ts'
import type { Endpoint } from './endpoint.ts'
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
    // A name is free text, and is shown on terminals.
    name: member.name.replace(/\p{Cc}/gu, '?'),
    peerUrls: member.peerURLs,
    clientUrls: member.clientURLs,
    isLearner: member.isLearner
  }
}

async function listOn (endpoint: Endpoint, linearizable: boolean, options: CallOptions): Promise<EtcdResult<MemberList>> {
  const result = await endpoint.unary('Cluster.MemberList', { linearizable }, options)
  if (!result.ok) return result
  return ok({ clusterId: result.value.header.cluster_id, members: result.value.members.map(toMember) })
}

/**
 * Makes the endpoint in use the leader. With users, a follower fails to pass a promotion on up to 3.5.27 (etcd #20874);
 * these versions let anybody move the leader. Newer ones refuse, and need it no more (but for 3.6.0 to 3.6.5).
 */
async function bringLeader (leader: Endpoint, client: ClusterClient, options: () => CallOptions): Promise<void> {
  const here = await client.unary('Maintenance.Status', {}, options())
  if (here.ok) await leader.unary('Maintenance.MoveLeader', { targetID: here.value.header.member_id }, options())
}

export function createMembership (client: ClusterClient, members: MemberEndpoints, clock: Clock): Membership {
  return {
    async read (txn, options) {
      const request = encodeTxn(txn)
      return client.read(async (endpoint, opts) => {
        const untilMs = clock.now() + opts.timeoutMs
        const reply = await endpoint.unary('KV.Txn', request, opts)
        if (!reply.ok) return reply
        const left = untilMs - clock.now()
        if (left <= 0) return fail('ambiguous', `${endpoint.url} left no time for the member list`)
        const list = await listOn(endpoint, true, { ...opts, timeoutMs: left })
        if (!list.ok) return list
        members.retainOnly(list.value.members)
        return ok({ reply: decodeTxn(reply.value), list: list.value })
      }, options)
    },
    readLocal: async options => client.read(async (endpoint, opts) => listOn(endpoint, false, opts), options),
    async addLearner (peerUrl, options) {
      const result = await client.unary('Cluster.MemberAdd', { peerURLs: [peerUrl], isLearner: true }, options)
      if (!result.ok) return result
      return ok(memberId(result.value.member.ID))
    },
    async promote (id: MemberId, leader: Member | undefined, options: CallOptions) {
      const untilMs = clock.now() + options.timeoutMs
      const rest = (): CallOptions => ({ ...options, timeoutMs: Math.max(1, untilMs - clock.now()) })
      const direct = leader === undefined ? undefined : members.verifiedEndpoint(leader)
      if (direct !== undefined) {
        const result = await direct.unary('Cluster.MemberPromote', { ID: id }, options)
        if (result.ok) return ok(undefined)
        // It wants a login, and is no configured endpoint: one of those has to pass it on.
        if (result.failure.kind === 'auth') await bringLeader(direct, client, rest)
        else if (result.failure.kind !== 'never-sent') return result
      }
      const result = await client.unary('Cluster.MemberPromote', { ID: id }, rest())
      return result.ok ? ok(undefined) : result
    },
    async moveLeader (leader, to, options) {
      const result = await members.verifiedEndpoint(leader)?.unary('Maintenance.MoveLeader', { targetID: to }, options)
      if (result === undefined) return fail('never-sent', 'the leader cannot be reached at a client URL of its own')
      return result.ok ? ok(undefined) : result
    },
    async remove (id, options) {
      const result = await client.unary('Cluster.MemberRemove', { ID: id }, options)
      return result.ok ? ok(undefined) : result
    }
  }
}
