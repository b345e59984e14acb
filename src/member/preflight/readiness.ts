/** Uses a dry run to check this host's connectivity, certificates and disk space. */
import { dirname } from 'node:path'
import { describeResponse } from '../../api/client.ts'
import type { ApiResponse } from '../../api/client.ts'
import type { DryRunBody } from '../../api/decode.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { MIN_FREE_BYTES, readFreeSpace } from '../../etcd/storage/disk.ts'
import { resolveHost } from '../../lib/dns.ts'
import { hostAddresses, urlHost } from '../../lib/net.ts'
import { formatSize } from '../../lib/size.ts'
import type { MemberConfig } from '../config.ts'
import { JoinError } from '../errors.ts'
import type { TransientCode } from '../errors.ts'
import { checkPeerTls, withPeerClient } from '../peers.ts'
import { REACHABILITY_TIMEOUT_MS } from './reachability.ts'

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
  if (dryRun.problem.reason === 'JoinerUnreachable') {
    return { reason: 'JoinerUnreachable', detail: `${describeResponse(dryRun)}. ${unreachableHint(config.peerUrl)}` }
  }
  checkCertificateAvailable(dryRun.body, config)
  const { peerUrls = [], etcd } = dryRun.body
  const diskBlocker = await findDiskBlocker(dirname(config.etcdDataDir), etcd?.databaseBytes ?? 0)
  if (diskBlocker !== undefined) return diskBlocker
  if (config.peerTls.cert !== undefined) await checkPeerTls(config.peerTls, peerUrls.flat())
  // Every peer must be reachable. A voter that can reach only the leader breaks quorum when that leader fails.
  const peerBlockers = await withPeerClient(config.peerTls, async client => {
    return Promise.all(peerUrls.map(async urls => findPeerBlocker(client, urls)))
  })
  return peerBlockers.find(blocker => blocker !== undefined)
}

function unreachableHint (peerUrl: string): string {
  const otherAddresses = hostAddresses().filter(address => !peerUrl.includes(address))
  const alternatives = otherAddresses.length === 0 ? '' : ` (this host also has ${otherAddresses.join(', ')})`
  return `Open the peer port in the firewall, or set --peer-url to a different address${alternatives}`
}

function checkCertificateAvailable ({ ca: canIssue, certificateError }: DryRunBody, config: MemberConfig): void {
  if (!config.peerUrl.startsWith('https:') || config.peerTls.cert !== undefined || config.peerAutoTls) return
  if (canIssue === false) {
    throw new JoinError('CaKeyUnavailable', 'cannot obtain a certificate: the server does not have the etcd CA key. ' +
      'Join through a server that has it (see docs/security.md), or provide certificates with --cert-dir')
  }
  if (certificateError !== undefined) throw new JoinError('CaUnusable', certificateError)
}

async function findDiskBlocker (directory: string, databaseBytes: number): Promise<PreflightBlocker | undefined> {
  const { freeBytes } = await readFreeSpace(directory)
  const requiredBytes = MIN_FREE_BYTES + databaseBytes
  if (freeBytes >= requiredBytes) return undefined
  return {
    reason: 'InsufficientDiskSpace',
    detail: `etcd needs ${formatSize(requiredBytes)} to start, but ${directory} has only ${formatSize(freeBytes)} ` +
      'available. Free up disk space, or use a different --data-dir'
  }
}

/** Probes one member, which must respond on at least one of its peer URLs. */
async function findPeerBlocker (
  client: EtcdHttpClient, urls: readonly string[]
): Promise<PreflightBlocker | undefined> {
  const responses = await Promise.all(urls.map(async url => client.get(url, '/version', REACHABILITY_TIMEOUT_MS)))
  if (responses.some(response => response !== undefined)) return undefined
  const hosts = urls.map(urlHost)
  const addresses = await Promise.all(hosts.map(resolveHost))
  if (addresses.flat().length === 0) {
    const detail = `cannot resolve the member host name ${hosts.join(' or ')}. Add it to DNS or /etc/hosts`
    return { reason: 'PeerUnresolvable', detail }
  }
  const detail = `cannot reach the member at ${urls.join(' or ')} from this host, although the server can. ` +
    'Open the peer port in the firewall'
  return { reason: 'PeerUnreachable', detail }
}
