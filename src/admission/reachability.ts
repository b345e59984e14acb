/** A look at a joiner's address before it is let in: one that cannot be reached there would never start. */
import { urlHost, formatUrl } from '../lib/net.ts'
import { noteUnreachable } from './state/unreachable.ts'
import type { AdmissionDeps } from './ports.ts'
import { memberId, mustWait, refuse } from './rules/types.ts'
import type { ClusterView, JoinRequest, Refusal, Wait } from './rules/types.ts'

const LOOK_TIMEOUT_MS = 1_000
/** etcd gives no member this ID. */
const NOBODY = memberId('0')

interface Passed {
  readonly kind: 'passed'
  /** Where the joiner passed the challenge. Empty if it sent none, or this server is outside the peer network. */
  readonly verifiedAddresses: readonly string[]
}

/** Probes the joiner's peer URL, and decides whether the joiner can be admitted at that address. */
export async function checkJoinerAddress (
  world: AdmissionDeps, request: JoinRequest, view: ClusterView
): Promise<Wait | Refusal | Passed> {
  const { prober } = world
  const { peerUrl, addresses = [], challenge } = request
  const { clusterId, members } = view
  const newcomer = { id: NOBODY, name: '', peerUrls: urlsOf(request), clientUrls: [], isLearner: true }
  const [probes, verifiedAddresses] = await Promise.all([
    prober.probe({ clusterId, members: [newcomer] }, LOOK_TIMEOUT_MS),
    runChallenge(world, request)
  ])
  const passed: Passed = { kind: 'passed', verifiedAddresses }
  if (verifiedAddresses.length > 0) return passed
  // A virtual or shared address may lead to a member. The joiner would then count as there, without ever starting.
  if (probes.get(NOBODY)?.peer === 'member') {
    return refuse('PeerURLInUse', `a member of this cluster already answers at ${peerUrl}, which may be a virtual ` +
      'address or one behind NAT: give the joiner an address that leads only to its own host')
  }
  // A server that reaches no member at its peer URL is in another network than they are.
  const isAmongThem = members.some(({ peer }) => peer !== 'unreachable')
  if (challenge === undefined || !isAmongThem) return passed
  if (request.isWaiting === true) void noteUnreachable(world, view, request)
  const host = urlHost(peerUrl)
  const others = addresses.filter(address => address !== host)
  const leadsTo = others.length === 0 ? '' : `, which leads to ${others.join(' and ')}`
  const why = addresses.length === 0 ? `: the name ${host} is not in its DNS or /etc/hosts` : leadsTo
  return mustWait('JoinerUnreachable', `the server does not find the joiner at ${peerUrl}${why}`)
}

/** Runs the reachability challenge, and returns the IP addresses at which the joiner passed it. */
export async function runChallenge ({ prober }: AdmissionDeps, request: JoinRequest): Promise<string[]> {
  const { addresses = [], challenge } = request
  if (challenge === undefined) return []
  const passed = await Promise.all(urlsOf(request).map(async url => prober.verifyJoiner(url, challenge, LOOK_TIMEOUT_MS)))
  return addresses.filter((_, index) => passed[index])
}

/** Returns one URL per resolved address. Dialing by name would let one joiner's slow DNS delay the others. */
function urlsOf ({ peerUrl, addresses = [] }: JoinRequest): string[] {
  const { protocol, port } = new URL(peerUrl)
  return addresses.map(address => formatUrl(protocol === 'https:' ? 'https' : 'http', address, Number(port)))
}
