/** Probes members at both their client URLs and their peer URLs, since either can be reachable without the other. */
import type { Prober } from '../../admission/ports.ts'
import { memberId } from '../../admission/rules/types.ts'
import type { Member, MemberId, MemberStatus, PeerPortState, Probe } from '../../admission/rules/types.ts'
import { parseVersion, requiresAllVoters } from '../version.ts'
import { verifyChallenge } from './challenge.ts'
import { refusesConnections } from './closed-port.ts'
import { hasAppliedLease } from './lease.ts'
import { MAX_URLS_PER_MEMBER } from './member-clients.ts'
import type { MemberClients } from './member-clients.ts'
import { fetchUnverifiedMembers, unverifiedPayload } from './http-client.ts'
import type { EtcdHttpClient, EtcdHttpResult } from './http-client.ts'
import type { StatusReply } from './status.ts'

/** The result of probing one peer URL. */
type PeerProbe = Pick<Probe, 'peer' | 'version' | 'tlsError' | 'certificate'> & { readonly hasUnknownCa?: boolean }

const UNREACHABLE: PeerProbe = { peer: 'unreachable' }
/** If a member's peer URLs are in different states, the state listed first wins. */
const STATE_PRECEDENCE: readonly PeerPortState[] = ['member', 'uninitialized', 'unidentified', 'foreign']

/** Implements the Prober port. */
export function createProber (clients: MemberClients, peerClient: EtcdHttpClient): Prober {
  /** Set once a voter presents a trusted certificate, which suggests that the members verify each other. */
  let membersVerifyTls = false

  async function probePeerUrl (url: string, clusterId: string, timeoutMs: number): Promise<PeerProbe> {
    // /version shows whether the member has data, and /members shows which cluster it belongs to.
    const [version, members] = await Promise.all([
      peerClient.get(url, '/version', timeoutMs),
      fetchUnverifiedMembers(peerClient, url, timeoutMs)
    ])
    // A host that was wiped and then bootstrapped a new cluster also responds, but is no longer this member.
    const isForeign = members !== undefined && BigInt(`0x${members.clusterId}`) !== BigInt(clusterId)
    return { ...parseVersionResponse(version), ...isForeign ? { peer: 'foreign' } : {} }
  }

  async function probeMember (member: Member, clusterId: string, timeoutMs: number): Promise<Probe> {
    const deadlineMs = performance.now() + timeoutMs
    const [{ reply, disconnectedPeers }, ...peerProbes] = await Promise.all([
      clients.status(member, { timeoutMs }).then(async status => {
        const remainingMs = Math.max(0, deadlineMs - performance.now())
        const peers = status.ok ? await clients.disconnectedPeers(member, remainingMs) : undefined
        return { reply: status, disconnectedPeers: peers }
      }),
      ...member.peerUrls.slice(0, MAX_URLS_PER_MEMBER).map(async url => probePeerUrl(url, clusterId, timeoutMs))
    ])
    const [bestProbe = UNREACHABLE] = STATE_PRECEDENCE.flatMap(state => peerProbes.filter(({ peer }) => peer === state))
    const { peer, tlsError, version: reportedVersion = reply.ok ? reply.value.version : '' } = bestProbe
    const isTrusted = peer === 'member' && tlsError === undefined && member.peerUrls[0]?.startsWith('https:') === true
    if (isTrusted && !member.isLearner) membersVerifyTls = true
    // The reported version is untrusted and is printed to terminals.
    const version = parseVersion(reportedVersion) === undefined ? undefined : reportedVersion
    return {
      status: reply.ok ? toStatus(reply.value) : undefined,
      disconnectedPeers,
      peer,
      version,
      certificate: bestProbe.certificate,
      // An unknown CA is inconclusive, because the members may trust more CAs than this server does.
      tlsError: bestProbe.hasUnknownCa === true ? undefined : tlsError,
      requiresAllVoters: version !== undefined && requiresAllVoters(version)
    }
  }

  return {
    async probe ({ members, clusterId }, timeoutMs) {
      const probes = await Promise.all(members.map(async (member): Promise<[MemberId, Probe]> => {
        return [member.id, await probeMember(member, clusterId, timeoutMs)]
      }))
      return new Map(probes.map(([id, probe]) => [id, membersVerifyTls ? probe : { ...probe, tlsError: undefined }]))
    },
    async hasLease ({ peerUrls }, leaseId, timeoutMs) {
      const urls = peerUrls.slice(0, MAX_URLS_PER_MEMBER)
      const results = await Promise.all(urls.map(async url => hasAppliedLease(peerClient, url, leaseId, timeoutMs)))
      return results.includes(true)
    },
    refusesConnections,
    readLeaderTraffic: clients.leaderTraffic,
    readSettings: clients.settings,
    verifyJoiner: async (peerUrl, challenge, timeoutMs) => verifyChallenge(peerClient, peerUrl, challenge, timeoutMs)
  }
}

/**
 * Interprets a `/version` response, such as `{"etcdserver":"3.5.16","etcdcluster":"3.5.0"}`. `etcdcluster` is
 * `not_decided` until the member has received the cluster's data.
 */
function parseVersionResponse (response: EtcdHttpResult): PeerProbe {
  if (response === undefined) return UNREACHABLE
  if (response === 'unidentified') return { peer: 'unidentified' }
  const readField = (field: string): string | undefined =>
    new RegExp(`"${field}"\\s*:\\s*"([^"]*)"`).exec(unverifiedPayload(response)?.text ?? '')?.[1]
  const clusterVersion = readField('etcdcluster')
  const { tlsError, hasUnknownCa = false } = response.isVerified ? {} : response
  const probe = { version: readField('etcdserver'), tlsError, hasUnknownCa, certificate: response.validity }
  if (clusterVersion === undefined) return { peer: 'unidentified', ...probe }
  return { peer: clusterVersion === 'not_decided' ? 'uninitialized' : 'member', ...probe }
}

function toStatus (reply: StatusReply): MemberStatus {
  return {
    dbSizeBytes: Number(reply.dbSize),
    leader: reply.leader === '0' ? undefined : memberId(reply.leader),
    raftIndex: BigInt(reply.raftIndex),
    raftAppliedIndex: BigInt(reply.raftAppliedIndex),
    errors: reply.errors
  }
}
