/** Gathers the facts for `decideAddresses` that only the local etcd and its peers can give. */
import { resolveHost } from '../../lib/dns.ts'
import { hostAddresses, isLocalAddress, isLoopback, urlHost } from '../../lib/net.ts'
import { readFileIfExists } from '../../pki/files.ts'
import type { ClientCredentials } from '../../pki/tls.ts'
import { withMemberEtcd } from '../etcd/access.ts'
import { probeQuorum } from '../fencing/state.ts'
import type { Platform } from '../platform.ts'
import type { MemberDir } from '../state/directory.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { ignoreUnreadableData } from '../storage/data-file.ts'
import { readOtherPeerUrls } from '../storage/local-member.ts'
import { assessAddressesLocally, isOwnAddress, readLocalFacts } from './addresses.ts'
import { decideAddresses } from './rules.ts'
import type { CertAddressDecision, PeerResponse } from './rules.ts'
import { probeSourceCheck } from './source-check.ts'

/** Allows for the peer's DNS lookups. */
const SOURCE_CHECK_TIMEOUT_MS = 3_000
const MAX_SOURCE_ADDRESSES = 8

/** Decides after querying the local etcd and the peers, which takes a few seconds if one of them is silent. */
export async function assessAddresses (platform: Platform, member: AdmittedMember): Promise<CertAddressDecision> {
  const [hasQuorum, peers] = await Promise.all([hasLocalQuorum(member), probePeers(platform.memberDir, member)])
  return decideAddresses({ ...readLocalFacts(platform, member), hasQuorum, peers })
}

/** Reports whether the other members refuse to take this host for the member, as they do if it is a copy. */
export async function isUnrecognized (platform: Platform, member: AdmittedMember): Promise<boolean> {
  const local = assessAddressesLocally(platform, member)
  const { kind } = local.kind === 'wait' ? await assessAddresses(platform, member) : local
  return kind === 'unrecognized'
}

async function hasLocalQuorum ({ node, clusterId, etcd }: AdmittedMember): Promise<boolean> {
  // On a copy, any other endpoint leads to the original.
  if (etcd === undefined || !isOwnAddress(urlHost(etcd.endpoint))) return false
  try {
    return await withMemberEtcd({ node, clusterId, etcd }, async ({ store }) => probeQuorum(store))
  } catch {
    return false // The certificate is unreadable, which its renewal reports.
  }
}

async function probePeers (memberDir: MemberDir, { memberId, peerUrl, etcd }: AdmittedMember): Promise<PeerResponse[]> {
  const peerUrls = await readOtherPeerUrls(memberDir.findEtcdDir(), memberId).catch(ignoreUnreadableData) ?? []
  const [ca, cert, key] = await Promise.all([etcd?.ca, etcd?.cert, etcd?.key].map(async path => {
    return path === undefined ? undefined : readFileIfExists(path).catch(() => undefined)
  }))
  if (cert === undefined || key === undefined) return []
  return Promise.all(peerUrls.flat().map(async url => probePeer(url, { ca, cert, key }, urlHost(peerUrl))))
}

/** @param ownHost the host of this member's peer URL */
async function probePeer (url: string, credentials: ClientCredentials, ownHost: string): Promise<PeerResponse> {
  const check = await probeSourceCheck(url, credentials, SOURCE_CHECK_TIMEOUT_MS)
  if (check !== 'rejected') return check
  // The local resolver only suggests an address to try. The peer's resolver decides.
  const resolved = (await resolveHost(ownHost)).filter(address => isLocalAddress(address) && !isLoopback(address))
  const sources = [...new Set([...resolved, ...hostAddresses()])].slice(0, MAX_SOURCE_ADDRESSES)
  const checks = await Promise.all(sources.map(async source => {
    return probeSourceCheck(url, credentials, SOURCE_CHECK_TIMEOUT_MS, source)
  }))
  return checks.includes('accepted') ? 'accepted-other-address' : 'rejected'
}
