/** Signs notices, and sends them or orders to another cluster. An order is never stored for later delivery. */
import { urlHost } from '../../lib/net.ts'
import { isSameKey } from '../../pki/trust/statement.ts'
import type { FenceNotice } from '../api/fence-schemas.ts'
import { deliverFenceNotice, deliverFenceOrder } from './client.ts'
import type { NoticeOutcome } from './client.ts'
import { listApiUrls } from './fence.ts'
import { signNotice } from './notice.ts'
import { signRecord } from './records.ts'
import type { ClusterAddresses, FenceRecord } from './records.ts'

/** A cluster to fence, and the PEM key of its etcd CA. */
interface KeyedCluster extends ClusterAddresses {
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

/**
 * Returns the records with which `successor` supersedes some clusters.
 * @param targets has a cluster once for each CA that some of its members may obey. It gets a notice from each.
 * @param chooseTimeMs returns the time of the notices against a cluster, in milliseconds since the epoch
 */
export function supersede (
  targets: readonly KeyedCluster[], successor: Successor, chooseTimeMs: (clusterId: string) => number
): FenceRecord[] {
  return [...new Set(targets.map(({ clusterId }) => clusterId))].flatMap(clusterId => {
    const entries = targets.filter(target => target.clusterId === clusterId)
    const keys = entries.map(({ ca }) => ca.key)
    const orders = prepareOrders(clusterId, keys, successor, chooseTimeMs(clusterId))
    const [first, ...others] = orders.map(({ notice }) => notice)
    const peerUrls = [...new Set(entries.flatMap(entry => entry.peerUrls))]
    const servers = [...new Set(entries.flatMap(entry => entry.servers))]
    return first === undefined ? [] : signRecord(first, { peerUrls, servers }, successor.caKey, others)
  })
}

/** Like {@link prepareOrder}, once for each distinct PEM key. */
export function prepareOrders (
  clusterId: string, caKeys: readonly string[], successor: Parameters<typeof prepareOrder>[1], atMs: number
): PreparedOrder[] {
  const distinct = caKeys.filter((key, index) => caKeys.findIndex(other => isSameKey(other, key)) === index)
  return distinct.map(caKey => prepareOrder({ clusterId, caKey }, successor, atMs))
}

/** Sends a notice to every server of a cluster. Returns the hosts that claim to be fenced. Never rejects. */
export async function sendNotice (target: ClusterAddresses, notice: FenceNotice): Promise<string[]> {
  return deliverToAll(target, async url => deliverFenceNotice(url, notice))
}

/** Like {@link sendNotice}, but orders every server to stop its member. */
export async function orderStop (target: KeyedCluster, notice: FenceNotice): Promise<string[]> {
  return deliverToAll(target, async url => (await deliverFenceOrder(url, notice, target.ca.key)).outcome)
}

async function deliverToAll (
  target: ClusterAddresses, deliver: (url: string) => Promise<NoticeOutcome>
): Promise<string[]> {
  const urls = listApiUrls(target)
  const outcomes = await Promise.all(urls.map(deliver))
  return urls.filter((_url, index) => outcomes[index] === 'fenced').map(urlHost)
}
