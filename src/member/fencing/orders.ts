/** Signs notices, and sends them or orders to another cluster. An order is never stored for later delivery. */
import { urlHost } from '../../lib/net.ts'
import type { FenceNotice } from '../api/fence-schemas.ts'
import { deliverFenceNotice, deliverFenceOrder } from './client.ts'
import type { NoticeOutcome } from './client.ts'
import { listApiUrls } from './fence.ts'
import { isSameKey, signNotice } from './notice.ts'
import { signRecord } from './records.ts'
import type { ClusterAddresses, FenceRecord } from './records.ts'

/** A cluster to fence, and the PEM key of its etcd CA. */
export interface KeyedCluster extends ClusterAddresses {
  readonly clusterId: string
  readonly ca: { readonly key: string }
}

/** The cluster to keep. */
export interface Successor {
  readonly clusterId: string
  /** The peer URL of the member on this host. */
  readonly peerUrl: string
  /** The PEM key of its etcd CA. */
  readonly caKey: string
}

/** A notice, and the PEM key that signed it, with which a command can order its cluster to stop. */
export interface PreparedOrder {
  readonly notice: FenceNotice
  readonly caKey: string
}

/**
 * Signs the notice that `successor` has superseded `target` at a time, in milliseconds since the epoch.
 * @param successor lacks its key on a host that joined without the CA keys
 */
export function prepareOrder (
  { clusterId, caKey }: { readonly clusterId: string, readonly caKey: string },
  successor: Omit<Successor, 'caKey'> & { readonly caKey: string | undefined }, atMs: number
): PreparedOrder {
  const { clusterId: supersededBy, peerUrl } = successor
  const hasNewCa = successor.caKey !== undefined && !isSameKey(successor.caKey, caKey)
  const statement = { clusterId, supersededBy, peerUrl, issuedAt: new Date(atMs).toISOString(), hasNewCa }
  return { notice: signNotice(statement, caKey), caKey }
}

/** Returns the record with which `successor` supersedes `target` at a time, in milliseconds since the epoch. */
export function supersede (target: KeyedCluster, successor: Successor, atMs: number): FenceRecord {
  const { notice } = prepareOrder({ clusterId: target.clusterId, caKey: target.ca.key }, successor, atMs)
  return signRecord(notice, target, successor.caKey)
}

/** One server's unverified response. */
export interface HostOutcome {
  readonly host: string
  readonly outcome: NoticeOutcome
}

/** Sends a notice to every server of a cluster. Never rejects. */
export async function sendNotice (target: ClusterAddresses, notice: FenceNotice): Promise<HostOutcome[]> {
  return Promise.all(listApiUrls(target).map(async url => {
    return { host: urlHost(url), outcome: await deliverFenceNotice(url, notice) }
  }))
}

/** Orders every server of a cluster to stop its member. Never rejects. */
export async function orderStop (target: KeyedCluster, notice: FenceNotice): Promise<HostOutcome[]> {
  return Promise.all(listApiUrls(target).map(async url => {
    const { outcome } = await deliverFenceOrder(url, notice, target.ca.key)
    return { host: urlHost(url), outcome }
  }))
}

/** Returns the hosts that have confirmed that their member is stopped. */
export function listFencedHosts (deliveries: readonly HostOutcome[]): string[] {
  return [...new Set(deliveries.filter(({ outcome }) => outcome === 'fenced').map(({ host }) => host))]
}
