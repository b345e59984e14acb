/** Findings about this host that need neither etcd nor certificates. host-survey.ts collects their inputs. */
import { formatMember } from '../../admission/rules/quorum.ts'
import type { ObservedMember } from '../../admission/rules/types.ts'
import { FINDINGS } from '../../api/status/finding-table.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { hexId } from '../../lib/etcd.ts'
import { isLocalAddress, isLoopback, urlHost, urlPort } from '../../lib/net.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { formatSize } from '../../lib/size.ts'
import type { TcpConnection } from '../../lib/tcp-table.ts'
import type { LastStart } from '../../member/platform.ts'
import { moveHint } from '../../member/remedies.ts'
import type { Remedies } from '../../member/remedies.ts'
import { MIN_FREE_BYTES, WAL_RESERVE_BYTES } from '../../member/storage/disk.ts'
import type { FreeSpace } from '../../member/storage/disk.ts'

/** etcd creates a few files for each WAL segment and snapshot before it deletes the old ones. */
const MIN_FREE_INODES = 16
const LOW_FREE_INODES = 1_000
const MAX_EXIT_MESSAGE_LENGTH = 600

/** A member with the resolved host and the port of its peer URL. */
interface PeerEndpoint {
  readonly member: ObservedMember
  readonly addresses: readonly string[]
  readonly port: number
  /** Set if this host has connected to that port, although etcd did not respond there. */
  readonly isPortOpen?: boolean
}

/**
 * Reports low disk space in etcd's data directory. It is an error if etcd cannot create its next files.
 * @param copies the paths of the files that a defragmentation has written there
 */
export function diagnoseDisk (
  directory: string, { freeBytes, freeInodes }: FreeSpace, copies: readonly string[] = []
): Finding[] {
  const findings: Finding[] = []
  if (freeBytes < WAL_RESERVE_BYTES) {
    const remediation = copies.length > 0
      ? 'A defragmentation has left a copy of the database there. Unless it is still running, run ' +
      `\`rm ${copies.map(quoteShellArg).join(' ')}\`.`
      : `Free up at least ${formatSize(WAL_RESERVE_BYTES)}, or enlarge the disk. Do not delete etcd's own files.`
    findings.push(createFinding(
      'DiskSpaceLow',
      `The disk of ${directory} has only ${formatSize(freeBytes)} available. etcd exits if it cannot write.`,
      remediation,
      freeBytes < MIN_FREE_BYTES ? 'error' : 'warning'
    ))
  }
  if (freeInodes < LOW_FREE_INODES) {
    findings.push(createFinding(
      'InodesLow',
      `The disk of ${directory} has only ${freeInodes} free inodes. etcd exits if it cannot create a file.`,
      FINDINGS.InodesLow.remediation,
      freeInodes < MIN_FREE_INODES ? 'error' : 'warning'
    ))
  }
  return findings
}

/** Reports a peer URL whose IP address this host does not have. */
export function diagnoseAddress (peerUrl: string, remedies: Remedies): Finding[] {
  if (isLocalAddress(urlHost(peerUrl))) return []
  return [createFinding(
    'AddressMissing',
    `The member's peer URL is ${peerUrl}, but no active interface of this host has that address.`,
    `Restore the address; etcd then starts by itself. ${moveHint(remedies)}.`
  )]
}

/** Reports a peer URL behind NAT at which no other host is connected, because only that shows that it works. */
export function diagnoseNat (
  peerUrl: string, connections: readonly TcpConnection[], remedies: Remedies
): Finding[] {
  const inbound = connections.filter(({ localPort }) => localPort === urlPort(peerUrl))
  if (inbound.some(({ remoteAddress }) => !isLocalAddress(remoteAddress))) return []
  return [createFinding(
    'AddressUnconfirmed',
    `This host does not have the address in its peer URL ${peerUrl}, and no other member is connected to it.`,
    `Unless NAT forwards that address here, move the member: ${remedies.move}.`
  )]
}

/** Reports the error with which the local etcd last exited, which may span several lines. */
export function diagnoseLastExit (error: string, remedies: Remedies): Finding {
  return createFinding(
    'EtcdExited',
    `etcd is not running on this host. Last error: ${error.replace(/\s+/g, ' ').slice(0, MAX_EXIT_MESSAGE_LENGTH)}`,
    `Fix the cause, then ${remedies.restart}. For the full error, ${remedies.readLog}.`
  )
}

/** Reports that etcd.service started etcd without the joiner. */
export function diagnoseIgnoredConfig (cause: LastStart['fallback'], remedies: Remedies): Finding {
  if (cause === 'timeout') {
    return createFinding('ConfigIgnored', 'When etcd last started, etcd.service stopped Lockkeeper at its limit of ' +
      '10 s, so etcd runs with its previous configuration.',
    `Check this host's load, disk and DNS, and then ${remedies.start}.`)
  }
  return createFinding('ConfigIgnored', 'Lockkeeper failed when etcd last started, so etcd runs with its previous ' +
    'configuration.', `To find the error, ${remedies.readLog}. Fix it, and ${remedies.start}.`)
}

/**
 * Reports peers that are connected to the local member in only one direction.
 *
 * Every member keeps connections open to every other. Raft can work with one direction, but it then fails on the next
 * partition, and etcd's metrics keep listing a peer as active for minutes after a firewall drops its packets (3.6.17).
 * @param peers the members on other hosts
 */
export function diagnoseReachability (
  local: PeerEndpoint, peers: readonly PeerEndpoint[], connections: readonly TcpConnection[]
): Finding[] {
  const sources = connections.filter(({ localPort }) => localPort === local.port).map(entry => entry.remoteAddress)
  // Behind NAT, or with several interfaces, a peer connects from another address than that of its peer URL.
  const hasUnknownSource = sources.some(source => ![local, ...peers].some(peer => peer.addresses.includes(source)))
  // This command has connected to the peer port itself. If even that is missing, etcd has another network namespace.
  const isEtcdVisible = sources.some(source => !isLoopback(source))
  const mayMissConnections = hasUnknownSource || !isEtcdVisible
  return peers.flatMap(({ member, addresses, port, isPortOpen = false }) => {
    const name = formatMember(member)
    const hasInbound = sources.some(source => addresses.includes(source))
    const hasOutbound = connections.some(entry => entry.remotePort === port && addresses.includes(entry.remoteAddress))
    const mayBeConnected = mayMissConnections && member.disconnectedPeers?.includes(local.member.id) !== true
    if (hasOutbound && !hasInbound && !mayBeConnected && member.peer === 'member') {
      return createFinding('InboundBlocked', `${name} cannot connect to this member, although this member reaches it.`,
        `Allow traffic from that host to ${local.member.peerUrls.join(', ')}. If that is not this member's own URL, ` +
        `run \`etcdctl member update ${hexId(local.member.id)} --peer-urls=URL\` instead.`)
    }
    if (hasInbound && !hasOutbound && member.peer === 'unreachable' && !isPortOpen) {
      return createFinding('OutboundBlocked', `This member cannot connect to ${name}, although that member reaches it.`,
        `Allow traffic from this host to ${member.peerUrls.join(', ')}.`)
    }
    return []
  })
}
