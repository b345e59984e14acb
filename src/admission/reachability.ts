/**
 * Verifies a joiner's peer URL before admission. A learner with the wrong peer URL never starts, and blocks all other
 * joins until it is evicted.
 */
import { memberId } from '../lib/etcd.ts'
import type { Member } from '../lib/etcd.ts'
import { replaceHost, urlHost } from '../lib/net.ts'
import type { AdmissionDeps } from './ports.ts'
import { normalizePeerUrl } from './rules/peer-url.ts'
import { probeTtlMs } from './rules/timing.ts'
import { mustWait, refuse } from './rules/types.ts'
import type { ClusterView, JoinRequest, Refusal, Wait } from './rules/types.ts'

/** Used to probe a joiner as if it were a member. etcd never assigns this ID. */
export const PLACEHOLDER_ID = memberId('0')

interface Passed {
  readonly kind: 'passed'
  /**
   * The addresses that passed the challenge. Empty if the joiner sent no challenge, or if this server is outside the
   * peer network.
   */
  readonly verifiedAddresses: readonly string[]
}

/** Probes the joiner's peer URL and decides whether the joiner can be admitted at that address. */
export async function checkJoinerAddress (
  deps: AdmissionDeps, request: JoinRequest, view: ClusterView
): Promise<Wait | Refusal | Passed> {
  const target: Member = { id: PLACEHOLDER_ID, name: '', peerUrls: toIpUrls(request), clientUrls: [], isLearner: true }
  const timeoutMs = probeTtlMs(view.probeTimeoutMs)
  const [probes, verifiedAddresses] = await Promise.all([
    deps.prober.probe({ clusterId: view.clusterId, members: [target] }, timeoutMs),
    runChallenge(deps, request, timeoutMs)
  ])
  const passed: Passed = { kind: 'passed', verifiedAddresses }
  if (verifiedAddresses.length > 0) return passed

  // If the address routes to an existing member, the new learner would appear alive without ever starting.
  if (probes.get(PLACEHOLDER_ID)?.peer === 'member') {
    // A refusal is final, whereas an evicted etcd exits soon.
    if (wasEvictedAt(view, request.peerUrl)) {
      return mustWait('JoinerUnreachable', `an etcd of this cluster still responds at ${request.peerUrl}, where a ` +
        'member was evicted. Stop that etcd, and check that the address routes only to the joiner\'s host')
    }
    return refuse('PeerURLInUse', `a member of this cluster already responds at ${request.peerUrl}, which may be a ` +
      'virtual address or behind NAT. Use an address that routes only to the joiner\'s host')
  }
  // A failed challenge proves nothing if this server cannot reach any member's peer port either.
  const isInPeerNetwork = view.members.some(({ peer }) => peer !== 'unreachable')
  if (request.challenge === undefined || !isInPeerNetwork) return passed
  return mustWait('JoinerUnreachable', explainUnreachable(request))
}

function wasEvictedAt ({ records }: ClusterView, peerUrl: string): boolean {
  const evicted = [...records.values()].filter(({ evictingAt }) => evictingAt !== undefined)
  return evicted.some(({ peerAddress }) => normalizePeerUrl(peerAddress) === peerUrl)
}

/** Runs the reachability challenge and returns the IP addresses at which the joiner passed it. */
export async function runChallenge (
  { prober }: AdmissionDeps, request: JoinRequest, timeoutMs: number
): Promise<string[]> {
  const { addresses = [], challenge } = request
  if (challenge === undefined) return []
  const urls = toIpUrls(request)
  const passed = await Promise.all(urls.map(async url => prober.verifyJoiner(url, challenge, timeoutMs)))
  return addresses.filter((_, index) => passed[index])
}

/** Returns one peer URL per resolved address. Dialing by name would let one slow DNS lookup delay other joiners. */
function toIpUrls ({ peerUrl, addresses = [] }: JoinRequest): string[] {
  return addresses.map(address => replaceHost(peerUrl, address))
}

function explainUnreachable ({ peerUrl, addresses = [] }: JoinRequest): string {
  const summary = `the server cannot reach the joiner at ${peerUrl}`
  const host = urlHost(peerUrl)
  if (addresses.length === 0) return `${summary}: ${host} is not in the server's DNS or /etc/hosts`
  const resolved = addresses.filter(address => address !== host)
  return resolved.length === 0 ? summary : `${summary}, which resolves to ${resolved.join(' and ')}`
}
