/** Decides which names a member's certificate may carry. A member must not be able to impersonate another host. */
import { isIP } from 'node:net'
import { isPending } from '../lib/etcd.ts'
import type { Member } from '../lib/etcd.ts'
import { isLoopback, listHosts, normalizeHost } from '../lib/net.ts'
import type { HostResolver } from './ports.ts'
import { validatePeerAddresses } from './rules/peer-url.ts'
import type { Roster } from './rules/types.ts'

interface NamingContext {
  readonly roster: Roster
  /** `--peer-cidr`; empty allows any address. */
  readonly peerCidr: readonly string[]
  /** The names and addresses of this server's host. */
  readonly localNames: readonly string[]
  /** The names in this server's API certificate, which may include a load balancer's. */
  readonly apiNames: readonly string[]
  /** The names under which clients may reach any member, such as a load balancer's. */
  readonly sharedNames: readonly string[]
  readonly resolveHost: HostResolver
}

type NameDecision =
  | { readonly kind: 'approved', readonly host: string, readonly names: readonly string[] }
  | { readonly kind: 'denied', readonly message: string }

/**
 * Approves the host of the member's peer URL, loopback, and each requested IP address that is within `--peer-cidr` and
 * belongs to no other host. Secondary addresses are needed because etcd matches a peer's source address against its
 * certificate. The member's host name is approved if it is the member's name or resolves to an approved address. Other
 * requested names are dropped. The shared names are added, unless one identifies another member or a server.
 *
 * A member may share a host with another member or a server if it passed the reachability challenge on that host.
 */
export async function approveNames (
  member: Member, requested: readonly string[], context: NamingContext
): Promise<NameDecision> {
  const { roster, peerCidr, localNames, apiNames, sharedNames, resolveHost } = context
  const record = roster.records.get(member.id)
  const [host] = extractHosts(member.peerUrls)
  if (host === undefined) return deny('the member has no valid peer URL. Correct it with `etcdctl member update`')
  if (isPending(member) && record?.evictingAt !== undefined) return deny('the member is being removed. Join again')

  const addresses = (await resolveHost(host)).map(normalizeHost)
  if (addresses.length === 0 && peerCidr.length > 0) {
    return deny(`cannot resolve ${host} to check it against --peer-cidr. Check the server's DNS or /etc/hosts`)
  }
  const addressError = validatePeerAddresses(host, addresses, peerCidr)
  if (addressError !== undefined) return deny(`${addressError}. Change the peer URL, or the server's --peer-cidr`)

  // A voter's host also counts as verified, because a learner is promoted only if it responds at its peer URL.
  const verified = record?.verifiedAddresses?.map(normalizeHost) ?? []
  if (!isPending(member)) verified.push(normalizeHost(host))
  const otherHosts = (await listOtherHosts(member, context))
    .filter(names => !names.some(name => verified.includes(name)))
  const aliases = apiNames.filter(name => !localNames.includes(name) && !verified.includes(name)).map(normalizeHost)
  const reserved = new Set([...otherHosts.flat(), ...aliases.filter(name => !isLoopback(name))])
  const memberNames = [host, ...addresses]
  if (!memberNames.some(name => verified.includes(name)) && memberNames.some(name => reserved.has(name))) {
    return deny(`${host} belongs to another member or server, and this member has not proven that it runs there. ` +
      'Join with another peer URL, or pass the reachability challenge on that host, as `lockkeeper join` does')
  }
  const secondary = requested.map(normalizeHost).filter(name => {
    if (isIP(name) === 0) return name === 'localhost'
    return isLoopback(name) || (!reserved.has(name) && validatePeerAddresses(name, [name], peerCidr) === undefined)
  })
  const hostName = requested.map(normalizeHost).find(name => isIP(name) === 0 && !isLoopback(name) && name !== host)
  const approved = [...memberNames, ...secondary]
  const isOwnName = hostName !== undefined && !reserved.has(hostName) &&
    await isOwnHostName(hostName, member, approved, context)
  // One load balancer may serve both the join API and etcd.
  const shared = sharedNames.map(normalizeHost).filter(name => !otherHosts.flat().includes(name))
  return { kind: 'approved', host, names: [host, ...secondary, ...isOwnName ? [hostName] : [], ...shared] }
}

/** A name that does not resolve on this server is accepted only as the member's own name, without a domain. */
async function isOwnHostName (
  name: string, member: Member, approved: readonly string[], { roster, resolveHost }: NamingContext
): Promise<boolean> {
  if (!isValidHost(name)) return false
  const addresses = (await resolveHost(name)).map(normalizeHost)
  if (addresses.length > 0) return addresses.every(address => !isLoopback(address) && approved.includes(address))
  return !name.includes('.') && name === normalizeHost(roster.records.get(member.id)?.node ?? member.name)
}

/**
 * Lists the names and addresses of the other members and the servers, grouped by host. Loopback addresses are omitted
 * because they do not identify a host.
 */
async function listOtherHosts (member: Member, context: NamingContext): Promise<string[][]> {
  const { roster, localNames, resolveHost } = context
  const urlsByHost = [
    ...roster.members.filter(({ id }) => id !== member.id).map(other => [...other.peerUrls, ...other.clientUrls]),
    ...roster.replicas.map(({ address }) => [address])
  ]
  const resolved = await Promise.all(urlsByHost.map(extractHosts).map(async names => {
    return [...names, ...(await Promise.all(names.map(resolveHost))).flat()]
  }))
  return [localNames, ...resolved].map(names => names.map(normalizeHost).filter(name => !isLoopback(name)))
}

function extractHosts (urls: readonly string[]): string[] {
  return listHosts(urls).map(normalizeHost).filter(isValidHost)
}

/** etcd accepts URLs whose host is empty or a wildcard. */
function isValidHost (name: string): boolean {
  return /^[\w.:-]+$/.test(name)
}

function deny (message: string): NameDecision {
  return { kind: 'denied', message }
}
