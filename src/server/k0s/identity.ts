/**
 * Detects a controller that has bootstrapped a cluster again, for example because k0s was started without the guard.
 *
 * etcd's IDs cannot show this: a controller that bootstraps twice gets the same member ID and cluster ID both times.
 * So a cluster is identified by the UID of its kube-system namespace, as in k0sctl. `k0s restore` preserves that UID.
 */
import { createHash } from 'node:crypto'
import type { ClusterView } from '../../admission/rules/types.ts'
import { errorMessage } from '../../lib/errors.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { connectKubernetes } from '../../lib/kubernetes.ts'
import type { Result } from '../../lib/result.ts'
import type { K0sAttachment } from '../server-file.ts'
import { findLocalMember } from './local-member.ts'
import { readRecordedUid } from './record.ts'

export interface IdentityFacts {
  readonly recordedUid: string | undefined
  /** `uid` is undefined if Kubernetes reports that there is no such namespace, as in an etcd that has just begun. */
  readonly current: Result<{ uid: string | undefined }>
  /** How the local member came to be in its current cluster. Undefined if that is unknown. */
  readonly origin: 'joined' | 'restored' | 'bootstrapped' | undefined
}

export type ClusterIdentity =
  /** This is the recorded cluster. */
  | { readonly kind: 'confirmed' }
  /** This is the controller's first cluster, or another that it has joined or restored. The server records `uid`. */
  | { readonly kind: 'new', readonly uid: string }
  | { readonly kind: 'rebootstrapped' }
  | { readonly kind: 'unknown', readonly message: string }

/** Compares the controller's current cluster with the recorded one. */
export function judgeIdentity ({ recordedUid, current, origin }: IdentityFacts): ClusterIdentity {
  if (!current.ok) return { kind: 'unknown', message: current.message }
  const { uid } = current
  if (hasChanged(recordedUid, current)) {
    if (origin === undefined) return { kind: 'unknown', message: 'etcd did not identify the local member' }
    if (origin === 'bootstrapped') return { kind: 'rebootstrapped' }
  }
  if (uid === undefined) return { kind: 'unknown', message: 'the kube-system namespace does not exist yet' }
  return uid === recordedUid ? { kind: 'confirmed' } : { kind: 'new', uid }
}

function hasChanged (recordedUid: string | undefined, current: IdentityFacts['current']): boolean {
  return recordedUid !== undefined && current.ok && current.uid !== recordedUid
}

/**
 * Identifies the controller's cluster. Changes nothing.
 * @param readView returns the membership. A cached view will not do, because it may be of the previous cluster.
 */
export async function readIdentity (
  { kubeconfig, recordDir }: Pick<K0sAttachment, 'kubeconfig' | 'recordDir'>,
  readView: () => Promise<ClusterView | undefined>
): Promise<ClusterIdentity> {
  const recordedUid = await readRecordedUid(recordDir)
  const current = await readClusterUid(kubeconfig)
  const view = hasChanged(recordedUid, current) ? await readView() : undefined
  return judgeIdentity({ recordedUid, current, origin: view && findOrigin(view) })
}

/** Determines how the local member came to be in its cluster. Returns undefined if the view does not show that. */
export function findOrigin (view: ClusterView): IdentityFacts['origin'] {
  const local = view.stale ? undefined : findLocalMember(view)
  if (local === undefined) return undefined
  if (deriveClusterId(local.id) !== view.clusterId) return 'joined'
  if (local.status?.revision === undefined) return undefined
  // Each revision takes a log entry. Only a restore, which keeps the revision and starts a new log, puts it ahead.
  return local.status.revision > local.status.raftIndex ? 'restored' : 'bootstrapped'
}

/**
 * Returns the ID, in decimal, of a cluster that a member bootstraps or restores alone.
 * See `RaftCluster.genID` in etcd's server/etcdserver/api/membership.
 */
export function deriveClusterId (founderId: MemberId): string {
  const bytes = Buffer.alloc(BigUint64Array.BYTES_PER_ELEMENT)
  bytes.writeBigUInt64BE(BigInt(founderId))
  return createHash('sha1').update(bytes).digest().readBigUInt64BE().toString()
}

async function readClusterUid (kubeconfig: string): Promise<IdentityFacts['current']> {
  const call = connectKubernetes(kubeconfig)
  try {
    const namespace = await call(async api => api.readNamespace({ name: 'kube-system' }), 404)
    return { ok: true, uid: namespace?.metadata?.uid }
  } catch (error) {
    return { ok: false, message: `cannot read the kube-system namespace: ${errorMessage(error)}` }
  }
}
