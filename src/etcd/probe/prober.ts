/** Probes each member at its client URLs (Status) and at its peer port. Neither says anything about the other. */
import type { Prober } from '../../admission/ports.ts'
import { memberId } from '../../admission/rules/types.ts'
import type { Member, MemberId, MemberStatus, PeerPort, Probe } from '../../admission/rules/types.ts'
import { isJoinerAt } from './challenge.ts'
import { knowsLease } from './lease.ts'
import { MAX_URLS } from './member-clients.ts'
import type { MemberClients } from './member-clients.ts'
import { membersAt, OTHER_CA } from './peer-port.ts'
import type { PeerAnswer, PeerPorts } from './peer-port.ts'
import type { StatusReply } from './status.ts'
import { needsEveryVoter, parseVersion } from '../version.ts'

export function createProber (clients: MemberClients, peerPorts: PeerPorts): Prober {
  /** Whether a voter has shown a certificate that we trust: the members then seem to check each other's. */
  let isChecked = false

  async function askPeer (url: string, clusterId: string, timeoutMs: number): Promise<PeerLook> {
    // One tells whether it has data, the other of which cluster.
    const [version, members] = await Promise.all([
      peerPorts.get(url, '/version', timeoutMs),
      membersAt(peerPorts, url, timeoutMs)
    ])
    // A host that was wiped and then began a cluster of its own answers too, but is not the member.
    const isElsewhere = members !== undefined && BigInt(`0x${members.clusterId}`) !== BigInt(clusterId)
    return { ...readVersion(version), ...isElsewhere ? { peer: 'elsewhere' } : {} }
  }

  async function probeOne (member: Member, clusterId: string, timeoutMs: number): Promise<Probe> {
    const untilMs = performance.now() + timeoutMs
    const [{ reply, unconnected }, ...looks] = await Promise.all([
      clients.status(member, { timeoutMs }).then(async status => {
        const leftMs = untilMs - performance.now()
        return { reply: status, unconnected: status.ok ? await clients.unconnected(member, leftMs) : undefined }
      }),
      ...member.peerUrls.slice(0, MAX_URLS).map(async url => askPeer(url, clusterId, timeoutMs))
    ])
    const [best = SILENT] = BEST_FIRST.flatMap(answer => looks.filter(look => look.peer === answer))
    const { peer, distrust, version: told = reply.ok ? reply.value.version : '' } = best
    const isTrusted = peer === 'member' && distrust === undefined && member.peerUrls[0]?.startsWith('https:') === true
    if (isTrusted && !member.isLearner) isChecked = true
    // Anybody may have answered, and the version is shown on terminals.
    const version = parseVersion(told) === undefined ? undefined : told
    return {
      status: reply.ok ? toStatus(reply.value) : undefined,
      unconnected,
      peer,
      version,
      distrust,
      needsEveryVoter: version !== undefined && needsEveryVoter(version)
    }
  }

  return {
    async probe ({ members, clusterId }, timeoutMs) {
      const probes = await Promise.all(members.map(async (member): Promise<[MemberId, Probe]> => {
        return [member.id, await probeOne(member, clusterId, timeoutMs)]
      }))
      return new Map(probes.map(([id, probe]) => {
        // The members may trust further CAs, which we do not know.
        const isCertain = isChecked && probe.distrust !== OTHER_CA
        return [id, isCertain ? probe : { ...probe, distrust: undefined }]
      }))
    },
    async knowsLease ({ peerUrls }, leaseId, timeoutMs) {
      const urls = peerUrls.slice(0, MAX_URLS)
      const answers = await Promise.all(urls.map(async url => knowsLease(peerPorts, url, leaseId, timeoutMs)))
      return answers.includes(true)
    },
    settings: clients.settings,
    isJoinerAt: async (peerUrl, challenge, timeoutMs) => isJoinerAt(peerPorts, peerUrl, challenge, timeoutMs)
  }
}

/** What one peer URL says. */
type PeerLook = Pick<Probe, 'peer' | 'version' | 'distrust'>

const SILENT: PeerLook = { peer: 'silent' }
const BEST_FIRST: readonly PeerPort[] = ['member', 'undecided', 'opaque', 'elsewhere']

/** `{"etcdserver":"3.5.16","etcdcluster":"3.5.0"}`. The latter is `not_decided` until the member has its data. */
function readVersion (answer: PeerAnswer): PeerLook {
  if (answer === undefined) return SILENT
  if (answer === 'opaque') return { peer: 'opaque' }
  const read = (field: string): string | undefined => new RegExp(`"${field}"\\s*:\\s*"([^"]*)"`).exec(answer.text)?.[1]
  const cluster = read('etcdcluster')
  const look = { version: read('etcdserver'), distrust: answer.distrust }
  if (cluster === undefined) return { peer: 'opaque', ...look }
  return { peer: cluster === 'not_decided' ? 'undecided' : 'member', ...look }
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
