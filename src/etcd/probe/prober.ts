/** Probes each member at its client URLs (Status) and at its peer port. Neither says anything about the other. */
import type { Prober } from '../../admission/ports.ts'
import { memberId } from '../../admission/rules/types.ts'
import type { Member, MemberId, MemberStatus, PeerPortState, Probe } from '../../admission/rules/types.ts'
import { verifyChallenge } from './challenge.ts'
import { hasAppliedLease } from './lease.ts'
import { MAX_URLS_PER_MEMBER } from './member-clients.ts'
import type { MemberClients } from './member-clients.ts'
import { fetchPeerMembers, UNKNOWN_CA_ERROR } from './peer-port.ts'
import type { EtcdHttpResult, EtcdHttpClient } from './peer-port.ts'
import type { StatusReply } from './status.ts'
import { requiresAllVoters, parseVersion } from '../version.ts'

export function createProber (clients: MemberClients, peerPorts: EtcdHttpClient): Prober {
  /** Whether a voter has shown a certificate that we trust: the members then seem to check each other's. */
  let isChecked = false

  async function askPeer (url: string, clusterId: string, timeoutMs: number): Promise<PeerLook> {
    // One tells whether it has data, the other of which cluster.
    const [version, members] = await Promise.all([
      peerPorts.get(url, '/version', timeoutMs),
      fetchPeerMembers(peerPorts, url, timeoutMs)
    ])
    // A host that was wiped and then began a cluster of its own answers too, but is not the member.
    const isElsewhere = members !== undefined && BigInt(`0x${members.clusterId}`) !== BigInt(clusterId)
    return { ...readVersion(version), ...isElsewhere ? { peer: 'foreign' } : {} }
  }

  async function probeOne (member: Member, clusterId: string, timeoutMs: number): Promise<Probe> {
    const untilMs = performance.now() + timeoutMs
    const [{ reply, disconnectedPeers: unconnected }, ...looks] = await Promise.all([
      clients.status(member, { timeoutMs }).then(async status => {
        const leftMs = untilMs - performance.now()
        return { reply: status, disconnectedPeers: status.ok ? await clients.disconnectedPeers(member, leftMs) : undefined }
      }),
      ...member.peerUrls.slice(0, MAX_URLS_PER_MEMBER).map(async url => askPeer(url, clusterId, timeoutMs))
    ])
    const [best = SILENT] = BEST_FIRST.flatMap(answer => looks.filter(look => look.peer === answer))
    const { peer, tlsError: distrust, version: told = reply.ok ? reply.value.version : '' } = best
    const isTrusted = peer === 'member' && distrust === undefined && member.peerUrls[0]?.startsWith('https:') === true
    if (isTrusted && !member.isLearner) isChecked = true
    // Anybody may have answered, and the version is shown on terminals.
    const version = parseVersion(told) === undefined ? undefined : told
    return {
      status: reply.ok ? toStatus(reply.value) : undefined,
      disconnectedPeers: unconnected,
      peer,
      version,
      tlsError: distrust,
      requiresAllVoters: version !== undefined && requiresAllVoters(version)
    }
  }

  return {
    async probe ({ members, clusterId }, timeoutMs) {
      const probes = await Promise.all(members.map(async (member): Promise<[MemberId, Probe]> => {
        return [member.id, await probeOne(member, clusterId, timeoutMs)]
      }))
      return new Map(probes.map(([id, probe]) => {
        // The members may trust further CAs, which we do not know.
        const isCertain = isChecked && probe.tlsError !== UNKNOWN_CA_ERROR
        return [id, isCertain ? probe : { ...probe, tlsError: undefined }]
      }))
    },
    async hasLease ({ peerUrls }, leaseId, timeoutMs) {
      const urls = peerUrls.slice(0, MAX_URLS_PER_MEMBER)
      const answers = await Promise.all(urls.map(async url => hasAppliedLease(peerPorts, url, leaseId, timeoutMs)))
      return answers.includes(true)
    },
    readSettings: clients.settings,
    verifyJoiner: async (peerUrl, challenge, timeoutMs) => verifyChallenge(peerPorts, peerUrl, challenge, timeoutMs)
  }
}

/** What one peer URL says. */
type PeerLook = Pick<Probe, 'peer' | 'version' | 'tlsError'>

const SILENT: PeerLook = { peer: 'unreachable' }
const BEST_FIRST: readonly PeerPortState[] = ['member', 'uninitialized', 'unidentified', 'foreign']

/** `{"etcdserver":"3.5.16","etcdcluster":"3.5.0"}`. The latter is `not_decided` until the member has its data. */
function readVersion (answer: EtcdHttpResult): PeerLook {
  if (answer === undefined) return SILENT
  if (answer === 'unidentified') return { peer: 'unidentified' }
  const read = (field: string): string | undefined => new RegExp(`"${field}"\\s*:\\s*"([^"]*)"`).exec(answer.text)?.[1]
  const cluster = read('etcdcluster')
  const look = { version: read('etcdserver'), tlsError: answer.tlsError }
  if (cluster === undefined) return { peer: 'unidentified', ...look }
  return { peer: cluster === 'not_decided' ? 'uninitialized' : 'member', ...look }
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
