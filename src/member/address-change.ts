/**
 * Handles a host whose IP address has changed, for example through DHCP. etcd starts at the new address, and the next
 * sync updates the member's peer URL in the cluster.
 */
import { memberIdFromHex } from '../admission/rules/types.ts'
import { readCredentials } from '../etcd/client/credentials.ts'
import { createEndpoint } from '../etcd/client/endpoint.ts'
import { createEtcdHttpClient, fetchUnverifiedMembers } from '../etcd/probe/http-client.ts'
import type { PortTls } from '../etcd/process/flags.ts'
import { readLocalMember } from '../etcd/storage/local-member.ts'
import type { LocalMember } from '../etcd/storage/local-member.ts'
import { formatUrl, isLocalAddress, isLoopback, urlHost } from '../lib/net.ts'
import type { ExtraFlags } from './config.ts'
import type { JoinContext } from './context.ts'
import { findEtcdDataDir } from './directory.ts'
import { PROBE_TIMEOUT_MS } from './peers.ts'
import type { ActiveMember, MemberFile } from './state-file.ts'
import { listCandidatePeerUrls } from './urls.ts'

const UPDATE_TIMEOUT_MS = 5_000

/** Reports whether a peer URL belongs to this host. With `--listen-peer-urls`, any URL may reach it through NAT. */
export function isLocalPeerUrl (url: string, extraFlags: ExtraFlags): boolean {
  return isLocalAddress(urlHost(url)) || extraFlags.values.has('listen-peer-urls')
}

/** Returns the member with URLs that match this host's current addresses. */
export async function reconcileAddress (context: JoinContext, member: MemberFile): Promise<MemberFile> {
  // Prefer etcd's data to the state file, because an operator may have run `etcdctl member update`.
  const stored = await readLocalMember(findEtcdDataDir(context.dataDir))
  const registeredUrls = stored?.peerUrls ?? [member.peerUrl]
  // The only member of a cluster on loopback can move to the network, because no peer depends on its address.
  const isOnLoopback = stored?.otherPeerUrls.length === 0 && registeredUrls.every(url => isLoopback(urlHost(url)))
  if (isOnLoopback && context.peerUrl !== undefined && !isLoopback(urlHost(context.peerUrl))) {
    const moved = await moveToNewAddress(context, member, registeredUrls[0] ?? member.peerUrl)
    return { ...moved, clientUrl: replaceHost(member.clientUrl, urlHost(moved.peerUrl)) }
  }
  const localUrls = registeredUrls.filter(url => isLocalPeerUrl(url, context.extraFlags))
  if (localUrls.includes(member.peerUrl)) return member
  const [peerUrl] = localUrls
  if (peerUrl !== undefined) {
    const isOnOldHost = urlHost(member.clientUrl) === urlHost(member.peerUrl)
    return { ...member, peerUrl, ...isOnOldHost && { clientUrl: replaceHost(member.clientUrl, urlHost(peerUrl)) } }
  }
  return moveToNewAddress(context, member, registeredUrls[0] ?? member.peerUrl)
}

async function moveToNewAddress (context: JoinContext, member: MemberFile, oldUrl: string): Promise<MemberFile> {
  const { node, clientUrl, server } = member
  const host = urlHost(context.peerUrl ?? (await listCandidatePeerUrls([...server?.urls ?? [], oldUrl]))[0] ?? oldUrl)
  const peerUrl = context.peerUrl ?? replaceHost(oldUrl, host)
  context.onEvent({ kind: 'peer-url-changed', node, from: oldUrl, to: peerUrl })
  return { ...member, peerUrl, clientUrl: isLoopback(urlHost(clientUrl)) ? clientUrl : replaceHost(clientUrl, host) }
}

function replaceHost (url: string, host: string): string {
  const { protocol, port } = new URL(url)
  return formatUrl(protocol === 'https:' ? 'https' : 'http', host, Number(port))
}

/** Reports whether the member that owns the local data is still running at its registered address. */
export async function isRunningAtOldAddress (stored: LocalMember, { ca, cert, key }: PortTls): Promise<boolean> {
  const { credentials } = await readCredentials({ ca, cert, key })
  const peerClient = createEtcdHttpClient(credentials)
  const remoteClientUrls = stored.clientUrls.filter(url => !isLoopback(urlHost(url)))
  const endpoints = remoteClientUrls.map(url => createEndpoint(url, credentials))
  try {
    const callOptions = { timeoutMs: PROBE_TIMEOUT_MS }
    const [reports, statuses] = await Promise.all([
      Promise.all(stored.peerUrls.map(async url => fetchUnverifiedMembers(peerClient, url, PROBE_TIMEOUT_MS))),
      Promise.all(endpoints.map(async endpoint => endpoint.unary('Maintenance.Status', {}, callOptions)))
    ])
    // The old address may now belong to a different member, but only the client port reveals the member ID. If that
    // port does not respond, assume that any member of the same cluster at the address is the original.
    const memberIds = statuses.flatMap(status => status.ok ? [status.value.header.member_id] : [])
    return memberIds.length > 0
      ? memberIds.includes(memberIdFromHex(stored.id) ?? '')
      : reports.some(report => report?.clusterId === stored.clusterId)
  } finally {
    peerClient.close()
    for (const endpoint of endpoints) endpoint.close()
  }
}

/**
 * Updates the member's peer URL through the local etcd, if the cluster still lists the one from before an address
 * change. Any other URL was set by an operator, and is kept. Idempotent.
 * @param listedUrls the member's URLs in the member list
 * @returns false if the update is unconfirmed, for example because there is no quorum
 */
export async function publishPeerUrl (member: ActiveMember, listedUrls: readonly string[]): Promise<boolean> {
  const { peerUrl, previousPeerUrl, memberId = '', etcd: { endpoint: url, ...files } } = member
  const id = memberIdFromHex(memberId)
  if (id === undefined || previousPeerUrl === undefined || !listedUrls.includes(previousPeerUrl)) return true
  const endpoint = createEndpoint(url, (await readCredentials(files)).credentials)
  try {
    const request = { ID: id, peerURLs: [peerUrl] }
    return (await endpoint.unary('Cluster.MemberUpdate', request, { timeoutMs: UPDATE_TIMEOUT_MS })).ok
  } finally {
    endpoint.close()
  }
}
