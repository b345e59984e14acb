/** Gathers the facts for `decideClone`, by looking for this host's member on other hosts. */
import { isIP } from 'node:net'
import { loadEtcdOptions, withEtcd } from '../../etcd/connect.ts'
import type { PortTls } from '../../etcd/flags.ts'
import { fetchPeerMembers } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { resolvesElsewhere } from '../../lib/dns.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import { isLoopback, listHosts, replaceHost, urlHost } from '../../lib/net.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { localPeerNames } from '../../pki/leaf.ts'
import { withPeerClient } from '../etcd/peers.ts'
import type { Platform } from '../platform.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { readHolderUptimeMs } from '../storage/holder.ts'
import { readAppliedIndex } from '../storage/local-member.ts'
import type { LocalMember } from '../storage/local-member.ts'
import { readCertifiedNames } from './addresses.ts'
import { decideClone } from './rules.ts'
import type { CloneDecision, SightedMember } from './rules.ts'

/** Bounds the probes, whatever the peers list. */
const MAX_PROBED_URLS = 16

/**
 * Decides whether the data on this host is a copy. Never rejects because another host is silent.
 * @param stored undefined if etcd's data is unreadable
 * @param timeout ends the wait for DNS and the peers. Probing another host takes up to one second more.
 */
export async function assessClone (
  { memberDir, orchestrator }: Platform, member: AdmittedMember, stored: LocalMember | undefined,
  timeout: Promise<void>
): Promise<CloneDecision> {
  const etcdDir = memberDir.findEtcdDir()
  const isRunning = async (): Promise<boolean> => await readHolderUptimeMs(etcdDir) !== undefined
  const mayRunElsewhere = stored !== undefined && orchestrator === undefined
  // An unreadable certificate is no evidence, and is replaced before the start.
  const urls = mayRunElsewhere ? await listOtherPlaces(member, stored, timeout).catch(() => []) : []
  const wasRunning = urls.length > 0 && await isRunning()
  const responders = await fetchRunningMembers(urls, member.etcd ?? {}).catch(() => [])
  const isRunningHere = wasRunning || (responders.length > 0 && await isRunning())
  const { memberId, clusterId, original } = member
  const appliedIndex = original === undefined ? 0 : Number(await readAppliedIndex(etcdDir) ?? 0)
  return decideClone({ memberId, clusterId, appliedIndex, original, responders, isRunningHere })
}

/** Lists the client URLs on other hosts at which the member may be running. For most starts, there is none. */
async function listOtherPlaces (
  { etcd: tls, peerUrl }: AdmittedMember, stored: LocalMember, timeout: Promise<void>
): Promise<string[]> {
  if (tls?.cert === undefined || isLoopback(urlHost(peerUrl))) return []
  const ownUrls = selectHostUrls(stored.clientUrls, stored.peerUrls)
  const formerUrls = await listAtCertifiedAddresses(ownUrls, tls.cert)
  const lists = await withPeerClient(tls, async client => {
    const listedUrls = stored.otherPeerUrls.flat().map(async url => fetchListedUrls(client, url, stored))
    return Promise.all([ownUrls, formerUrls, ...listedUrls].map(async urls => {
      return Promise.race([selectRemote(urls), timeout.then(() => [])])
    }))
  })
  return [...new Set(lists.flat())].slice(0, MAX_PROBED_URLS)
}

/** Selects the client URLs that lead to a member's own host. Any other may be a load balancer. */
function selectHostUrls (clientUrls: readonly string[], peerUrls: readonly string[]): string[] {
  const hosts = listHosts(peerUrls)
  return clientUrls.filter(url => url.startsWith('https:') && URL.canParse(url) && hosts.includes(urlHost(url)))
}

/** A clone has a new address and may resolve the member's name to itself, but its certificate has the original's. */
async function listAtCertifiedAddresses (clientUrls: readonly string[], certFile: string): Promise<string[]> {
  const certified = await readCertifiedNames(certFile)
  const hasNewAddress = localPeerNames([]).some(name => !isLoopback(name) && !certified.includes(name))
  if (!hasNewAddress) return []
  const addresses = certified.filter(name => isIP(name) !== 0)
  return clientUrls.flatMap(url => addresses.map(address => replaceHost(url, address)))
}

/** Asks a peer where the member is now. It may have been moved since this data was written. */
async function fetchListedUrls (client: EtcdHttpClient, peerUrl: string, stored: LocalMember): Promise<string[]> {
  const report = await fetchPeerMembers(client, peerUrl, PROBE_TIMEOUT_MS)
  const listed = report?.members.find(({ id }) => hexId(memberId(id)) === stored.id)
  return selectHostUrls(listed?.clientURLs ?? [], listed?.peerURLs ?? [])
}

async function selectRemote (pending: string[] | Promise<string[]>): Promise<string[]> {
  const urls = await pending
  const isRemote = await Promise.all(urls.map(async url => resolvesElsewhere(urlHost(url))))
  return urls.filter((_url, index) => isRemote[index])
}

/** Identifies the members that respond at the given client URLs. */
export async function fetchRunningMembers (
  endpoints: readonly string[], { ca, cert, key }: PortTls
): Promise<SightedMember[]> {
  if (endpoints.length === 0) return []
  return withEtcd(await loadEtcdOptions({ endpoints, ca, cert, key }, 'probe'), async ({ client }) => {
    const responders = await Promise.all(client.endpoints.map(async endpoint => {
      const status = await endpoint.unary('Maintenance.Status', {}, { timeoutMs: PROBE_TIMEOUT_MS })
      if (!status.ok) return []
      const { header, raftIndex } = status.value
      const ids = { memberId: hexId(memberId(header.member_id)), clusterId: hexId(memberId(header.cluster_id)) }
      return [{ ...ids, url: endpoint.url, raftIndex: Number(raftIndex) }]
    }))
    return responders.flat()
  })
}
