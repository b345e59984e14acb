/** Uses a dry run to check this host's connectivity, certificates and disk space. */
import { dirname } from 'node:path'
import { chooseProbeTimeoutMs, MAX_PROBE_TIMEOUT_MS } from '../../../admission/rules/timing.ts'
import { AUTO_TLS_HINT } from '../../../api/status/issuer.ts'
import type { EtcdHttpClient } from '../../../etcd/probe/http-client.ts'
import { dial } from '../../../lib/dial.ts'
import type { DialResult } from '../../../lib/dial.ts'
import { formatLine } from '../../../lib/message.ts'
import { isLocalAddress, listHosts, urlHost } from '../../../lib/net.ts'
import { explainOwnAddress, listAlternativeAddresses } from '../../../lib/own-addresses.ts'
import { describeResponse } from '../../api/client.ts'
import type { ApiResponse } from '../../api/client.ts'
import { listPeerUrls } from '../../api/responses.ts'
import type { DryRunBody } from '../../api/response-schemas.ts'
import { JoinError } from '../../errors.ts'
import type { TransientCode } from '../../errors.ts'
import { toPeerClientTls } from '../../etcd/config.ts'
import type { MemberConfig } from '../../etcd/config.ts'
import { checkPeerTls, findRejection, withPeerClient } from '../../etcd/peers.ts'
import { findSpaceProblem } from '../../storage/disk.ts'
import { REACHABILITY_TIMEOUT_MS } from './reachability.ts'

const UPDATE_MEMBER = 'run `etcdctl member update ID --peer-urls=URL`'

/** The cause and the remedy for a peer that does not respond, by the state of its port. */
const PEER_PORT_HINTS: Readonly<Record<DialResult['port'], string>> = {
  open: 'its port is open, but etcd does not respond. If the member\'s --listen-peer-urls have another scheme, ' +
    `${UPDATE_MEMBER}, and start this join again`,
  closed: 'the connection is refused. Check that the member\'s --listen-peer-urls cover that URL, and that no ' +
    `firewall rejects this host. If the URL is outdated, ${UPDATE_MEMBER}`,
  unknown: `no connection is made. Check the routes and firewalls. If the URL is outdated, ${UPDATE_MEMBER}`
}

/** A problem that an operator can fix while the joiner waits, such as a firewall rule or a DNS record. */
export interface PreflightBlocker {
  readonly reason: TransientCode
  readonly detail: string
}

/**
 * Returns the first transient problem that prevents this host from joining, or undefined if it is ready.
 * @throws JoinError for certificate problems, which waiting does not resolve
 */
export async function findPreflightBlocker (
  dryRun: ApiResponse<DryRunBody>, config: MemberConfig
): Promise<PreflightBlocker | undefined> {
  // This comes first, because a host that is too far away also looks unreachable.
  const latencyBlocker = await findLatencyBlocker(dryRun.body)
  if (latencyBlocker !== undefined) return latencyBlocker
  if (dryRun.problem.reason === 'JoinerUnreachable') {
    return { reason: 'JoinerUnreachable', detail: `${describeResponse(dryRun)}. ${unreachableHint(config.peerUrl)}` }
  }
  checkCertificateAvailable(dryRun.body, config)
  const peerUrls = listPeerUrls(dryRun.body)
  const spaceProblem = await findSpaceProblem(dirname(config.etcdDataDir), dryRun.body.etcd?.dbSize ?? 0)
  if (spaceProblem !== undefined) return { reason: 'InsufficientDiskSpace', detail: formatLine(spaceProblem) }
  const peerTls = toPeerClientTls(config)
  if (config.peerTls.cert !== undefined) await checkPeerTls(peerTls, peerUrls.flat())
  // Every peer must be reachable. A voter that can reach only the leader breaks quorum when that leader fails.
  const peerBlockers = await withPeerClient(peerTls, async client => {
    return Promise.all(peerUrls.map(async urls => findPeerBlocker(client, config, urls)))
  })
  return peerBlockers.find(blocker => blocker !== undefined)
}

/**
 * Checks that no member rejects a new one. The preflight cannot, if the certificate is issued only on admission.
 * @throws JoinError with the code `CertificateRejected`
 */
export async function checkAcceptedByPeers (config: MemberConfig, initialCluster: readonly string[]): Promise<void> {
  const urlsByName = new Map<string, string[]>()
  for (const entry of initialCluster) {
    const name = entry.slice(0, entry.indexOf('='))
    const url = entry.slice(name.length + 1)
    if (url !== config.peerUrl) urlsByName.set(name, [...urlsByName.get(name) ?? [], url])
  }
  const rejections = await withPeerClient(toPeerClientTls(config), async client => {
    return Promise.all([...urlsByName.values()].map(async urls => findRejection(client, urls)))
  })
  const rejection = rejections.find(result => result !== undefined)
  if (rejection !== undefined) throw new JoinError('CertificateRejected', rejection)
}

async function findLatencyBlocker (cluster: DryRunBody): Promise<PreflightBlocker | undefined> {
  const { settings, etcd } = cluster
  const peerUrls = listPeerUrls(cluster)
  const limitMs = chooseProbeTimeoutMs(settings?.['election-timeout'] ?? etcd?.flags?.['election-timeout'])
  const roundTripsMs = await Promise.all(peerUrls.map(async ([url = '']) => measureRoundTripMs(url, limitMs)))
  const slowestMs = Math.max(0, ...roundTripsMs)
  if (slowestMs <= limitMs) return undefined
  // etcd recommends an election timeout of ten round trips, and a heartbeat interval of one.
  const remediation = slowestMs > MAX_PROBE_TIMEOUT_MS
    ? 'Join from a closer host'
    : `Restart the members one at a time with election-timeout=${Math.min(10_000, 10 * slowestMs)} and ` +
      `heartbeat-interval=${slowestMs}. In a standalone cluster, use \`lockkeeper settings set\``
  const detail = `the latency to ${peerUrls[roundTripsMs.indexOf(slowestMs)]?.[0] ?? ''} is too high: a round trip ` +
    `takes ${slowestMs} ms, and the cluster's election-timeout allows ${limitMs} ms. ${remediation}`
  return { reason: 'LatencyTooHigh', detail }
}

/** Returns 0 if the port is not open. A slow result is confirmed, because one lost packet adds a second. */
async function measureRoundTripMs (url: string, limitMs: number): Promise<number> {
  const measure = async (): Promise<number> => {
    const { port, elapsedMs } = await dial(url, REACHABILITY_TIMEOUT_MS)
    return port === 'open' ? Math.round(elapsedMs) : 0
  }
  const firstMs = await measure()
  return firstMs <= limitMs ? firstMs : Math.min(firstMs, await measure())
}

function unreachableHint (peerUrl: string): string {
  const otherAddresses = listAlternativeAddresses().filter(address => !peerUrl.includes(address))
  const alternatives = otherAddresses.length === 0 ? '' : ` (this host also has ${otherAddresses.join(', ')})`
  const fix = isLocalAddress(urlHost(peerUrl))
    ? 'This host is listening there, so check the routes and firewalls'
    : 'This host does not have that address, so NAT must forward the peer port to it. Check that'
  return `${fix}, or set --peer-url to a different address${alternatives}. Behind NAT, use the public address`
}

/** Reports whether the server has yet to issue this member's peer certificate. */
function needsCertificate ({ peerUrl, peerTls, peerAutoTls }: MemberConfig): boolean {
  return peerUrl.startsWith('https:') && peerTls.cert === undefined && !peerAutoTls
}

/**
 * Checks that the other members would accept a peer certificate from the server, if this member needs one.
 * @throws JoinError with the code `CaUnusable`
 */
export function checkCaUsable ({ certificateError }: DryRunBody, config: MemberConfig): void {
  if (certificateError !== undefined && needsCertificate(config)) throw new JoinError('CaUnusable', certificateError)
}

function checkCertificateAvailable (cluster: DryRunBody, config: MemberConfig): void {
  const { listenClientUrls, clientTls } = config
  const needsClientTls = listenClientUrls.some(url => url.startsWith('https:')) && clientTls.cert === undefined
  if (!needsCertificate(config) && !needsClientTls) return
  checkCaUsable(cluster, config)
  if (cluster.canObtainCertificate !== false) return
  const autoTlsHint = needsCertificate(config) ? `. ${AUTO_TLS_HINT}` : ''
  throw new JoinError('CaKeyUnavailable', 'cannot obtain a certificate: the server does not have the etcd CA key', {
    hint: 'Join through a server that has it (see "Using your own CA" in docs/existing-etcd.md), or provide ' +
      `certificates with --cert-dir${autoTlsHint}`
  })
}

/** Probes one member, which must respond on at least one of its peer URLs. */
async function findPeerBlocker (
  client: EtcdHttpClient, config: MemberConfig, urls: readonly string[]
): Promise<PreflightBlocker | undefined> {
  const results = await Promise.all(urls.map(async url => isReachable(client, config, url)))
  if (results.includes(true)) return undefined
  const rejection = needsCertificate(config) ? undefined : await findRejection(client, urls)
  if (rejection !== undefined) return { reason: 'PeerUnreachable', detail: formatLine(rejection) }
  const dials = await Promise.all(urls.map(async url => dial(url, REACHABILITY_TIMEOUT_MS)))
  if (dials.length > 0 && dials.every(({ lookupFailure }) => lookupFailure !== undefined)) {
    const hint = dials.every(({ lookupFailure }) => lookupFailure === 'not-found')
      ? 'Add it to DNS or /etc/hosts'
      : 'No name server answered in time. Check this host\'s resolver, or add the name to /etc/hosts'
    const detail = `cannot resolve the member host name ${listHosts(urls).join(' or ')}. ${hint}`
    return { reason: 'PeerUnresolvable', detail }
  }
  const { port = 'unknown' } = dials.find(result => result.port !== 'unknown') ?? {}
  const hints = [PEER_PORT_HINTS[port], ...listHosts(urls).flatMap(host => explainOwnAddress(host) ?? [])]
  const detail = `cannot reach the member at ${urls.join(' or ')} from this host: ${hints.join('. ')}`
  return { reason: 'PeerUnreachable', detail }
}

/**
 * Reports whether a peer port responds. A joiner that has yet to receive its certificate only opens a TCP connection,
 * because etcd would reject its TLS handshake and log a warning.
 */
async function isReachable (client: EtcdHttpClient, config: MemberConfig, url: string): Promise<boolean> {
  if (needsCertificate(config)) return (await dial(url, REACHABILITY_TIMEOUT_MS)).port === 'open'
  return await client.get(url, '/version', REACHABILITY_TIMEOUT_MS) !== undefined
}
