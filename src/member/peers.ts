/** Queries other members at their peer ports, which respond even without quorum. */
import { readFile } from 'node:fs/promises'
import { quorum } from '../admission/rules/quorum.ts'
import { memberIdFromHex } from '../admission/rules/types.ts'
import { createEtcdHttpClient, fetchUnverifiedMembers } from '../etcd/probe/http-client.ts'
import type { EtcdHttpClient, PeerMembers } from '../etcd/probe/http-client.ts'
import type { PortTls } from '../etcd/process/flags.ts'
import { JoinError } from './errors.ts'
import { rejoinHint } from './remediation.ts'
import type { RejoinCommand } from './remediation.ts'
import type { MemberFile } from './state-file.ts'

export const PROBE_TIMEOUT_MS = 1_000

/** One list of peer URLs per member. */
export type PeerUrlLists = ReadonlyArray<readonly string[]>

/** The member list that each peer reports, or undefined for a peer that did not respond. */
export type PeerReports = ReadonlyArray<PeerMembers | undefined>

/** Creates an HTTP client that authenticates with the member's peer certificate. The caller must close it. */
export async function createPeerClient (peerTls: PortTls): Promise<EtcdHttpClient> {
  const [ca, cert, key] = await Promise.all([peerTls.ca, peerTls.cert, peerTls.key].map(async path => {
    return path === undefined ? undefined : readFile(path, 'utf8')
  }))
  return createEtcdHttpClient({ ca, cert, key })
}

/** Runs `operation` with a peer client, and closes the client afterward. */
export async function withPeerClient<T> (
  peerTls: PortTls, operation: (client: EtcdHttpClient) => Promise<T>
): Promise<T> {
  const client = await createPeerClient(peerTls)
  try {
    return await operation(client)
  } finally {
    client.close()
  }
}

/**
 * Checks for certificate problems, which etcd reports only as "cannot fetch cluster info".
 * @throws JoinError if TLS fails at every URL. etcd needs a response from only one peer.
 */
export async function checkPeerTls (peerTls: PortTls, peerUrls: readonly string[]): Promise<void> {
  const errors = await withPeerClient(peerTls, async client => {
    return Promise.all(peerUrls.map(async url => findTlsError(client, peerTls, url)))
  })
  if (errors[0] !== undefined && !errors.includes(undefined)) throw errors[0]
}

async function findTlsError (client: EtcdHttpClient, peerTls: PortTls, url: string): Promise<JoinError | undefined> {
  const response = await client.get(url, '/version', PROBE_TIMEOUT_MS)
  if (response === 'unidentified') {
    return new JoinError('CertificateRejected', `cannot join: ${url} rejected this member's certificate ` +
      `(${peerTls.cert ?? 'none configured'}). Use a certificate that the cluster's CA issued for this host`)
  }
  if (response?.isVerified !== false || response.tlsError === undefined) return undefined
  return new JoinError('PeerUntrusted', `cannot verify ${url} against ${peerTls.ca ?? 'the system CAs'}: ` +
    `its certificate ${response.tlsError}`)
}

/** Fetches the member list from each peer, through any of its URLs. */
export async function fetchPeerReports (client: EtcdHttpClient, peers: PeerUrlLists): Promise<PeerReports> {
  return Promise.all(peers.map(async urls => {
    const reports = await Promise.all(urls.map(async url => fetchUnverifiedMembers(client, url, PROBE_TIMEOUT_MS)))
    return reports.find(report => report !== undefined)
  }))
}

/**
 * Checks that the member's cluster has not been replaced. A restore from backup changes the cluster ID, and a member
 * that was left out would wait for the old cluster forever. Foreign peers are tolerated as long as the remaining voters
 * can form a quorum.
 * @throws JoinError if too many peers report a different cluster ID
 */
export function checkNotSuperseded (member: MemberFile, reports: PeerReports, rejoinCommand: RejoinCommand): void {
  const { node, memberId, clusterId } = member
  if (clusterId === undefined) return
  const foreignIds = reports.flatMap(report => report?.clusterId ?? []).filter(id => id !== clusterId)
  const voterCount = reports.length + 1
  if (foreignIds[0] === undefined || voterCount - foreignIds.length >= quorum(voterCount)) return
  throw new JoinError('ClusterSuperseded', `cannot run ${node}: it belongs to cluster ${clusterId}, but its peers ` +
    `now belong to cluster ${foreignIds[0]}, possibly after a restore. ${rejoinHint(memberId, rejoinCommand)}`)
}

/** Reports whether a majority of the peers no longer list the member. A minority may simply be lagging. */
export function isReportedRemoved (member: MemberFile, reports: PeerReports): boolean {
  const memberId = memberIdFromHex(member.memberId ?? '')
  const reportsWithoutMember = reports.filter(report => {
    const { clusterId, members = [] } = report ?? {}
    return clusterId === member.clusterId && members.length > 0 && members.every(({ id }) => id !== memberId)
  })
  return memberId !== undefined && reportsWithoutMember.length > reports.length / 2
}
