/**
 * Verifies that a joiner runs on the host of the member that it wants to replace. A reinstalled host has lost its
 * member secret, so its address is the only evidence left. See "Replacing a voter" in docs/security.md.
 */
import { isLoopback, replaceHost, urlHost } from '../lib/net.ts'
import { resolvePeerUrl, resolvesToAddress } from './address-aliases.ts'
import type { AdmissionDeps } from './ports.ts'
import { runChallenge } from './reachability.ts'
import { selectHostProof } from './rules/ownership.ts'
import type { ClusterView, HostProof, JoinRequest } from './rules/types.ts'

/** Returns the request with its peer URL resolved (see `resolvePeerUrl`), and with its host proof if it has one. */
export async function identifyJoiner (
  deps: AdmissionDeps, unresolved: JoinRequest, view: ClusterView | undefined
): Promise<JoinRequest> {
  const request = await resolvePeerUrl(unresolved, view, deps.resolveHost)
  const hostProof = view && selectHostProof(view, request)
  if (view === undefined || hostProof === undefined) return request
  const isVerified = hostProof.kind === 'challenge'
    ? await answersAtPeerUrl(deps, request, view)
    : await isFromStoppedMemberHost(deps, request, view, hostProof)
  return isVerified ? { ...request, hostProof } : request
}

async function answersAtPeerUrl (deps: AdmissionDeps, request: JoinRequest, view: ClusterView): Promise<boolean> {
  // Resolve the member's own URL. `request.addresses` comes from a name that the joiner chose, which could resolve to
  // both the member's host and the joiner's.
  const addresses = await deps.resolveHost(urlHost(request.peerUrl))
  return (await runChallenge(deps, { ...request, addresses }, view.probeTimeoutMs)).length > 0
}

async function isFromStoppedMemberHost (
  { prober, resolveHost }: AdmissionDeps, { peerUrl, sourceAddress }: JoinRequest, view: ClusterView, proof: HostProof
): Promise<boolean> {
  if (sourceAddress === undefined || isLoopback(sourceAddress)) return false
  const otherUrls = view.members.filter(({ id }) => id !== proof.member).flatMap(member => member.normalizedPeerUrls)
  const [isMemberAddress = false, ...isSharedWith] = await Promise.all(
    [peerUrl, ...otherUrls].map(async url => resolvesToAddress(url, sourceAddress, resolveHost))
  )
  // An address that several members share, as behind NAT, identifies none of them.
  if (!isMemberAddress || isSharedWith.includes(true)) return false
  // A timeout is not enough, because the member could be running behind a partition.
  // A firewall that rejects connections still makes a running member look stopped.
  return prober.refusesConnections(replaceHost(peerUrl, sourceAddress), view.probeTimeoutMs)
}
