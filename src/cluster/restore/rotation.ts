/** What a restore does to a rotation of the CAs, and what the operator has to know about that. */
import { decodeProgress, ROTATION_PREFIX } from '../../admission/state/rotation.ts'
import { hexId } from '../../lib/etcd.ts'
import type { Store } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { FenceTarget } from '../../member/fencing/records.ts'
import { isSameCa } from '../../pki/authority.ts'
import { fingerprint } from '../../pki/certificates.ts'
import { isRetired } from '../../pki/trust/trust.ts'
import type { ClusterPki, Trust } from '../../pki/trust/trust.ts'
import { readUnrotatedClients } from '../rotation/clients.ts'

const MAX_NAMED_MEMBERS = 10

/**
 * How the restored cluster's etcd CA relates to that of its data:
 * - none: it is the same.
 * - rotated: a rotation leads to it, which the restore completes. Like a rotation, it keeps the settings and the users.
 * - replaced: it is unrelated, as for locking out a host that may have changed those.
 */
export type CaChange = 'none' | 'rotated' | 'replaced'

/**
 * Classifies a PEM etcd CA that the operator has provided, or that {@link chooseRestoredTrust} has chosen.
 * @param own what the member on this host trusts
 */
export function classifyCaChange (caCert: string, source: Trust, own: Trust): CaChange {
  const isChosen = ({ ca }: Trust): boolean => ca !== undefined && isSameCa(ca.cert, caCert)
  const isRotating = [source, own].some(trust => isChosen(trust) && trust.ca?.replaces !== undefined)
  if (source.ca === undefined || isChosen(source)) return isRotating ? 'rotated' : 'none'
  return isChosen(own) && isRetired(own, source.ca.cert) ? 'rotated' : 'replaced'
}

/** What the data to restore shows of a rotation. */
export interface RotationFacts {
  /** The recorded clients that lose access. Undefined if they are unknown, or the restore completes no rotation. */
  readonly unrotatedClients: readonly string[] | undefined
  /** The IDs of the members that have started a rotation whose key the restore does not have. */
  readonly unfenceableIds: readonly string[]
}

/** The CAs of a restore. */
interface RotationSubject {
  readonly caChange: CaChange
  readonly pki: ClusterPki
  readonly targets: readonly FenceTarget[]
}

/** Reads the facts from one member's own data, which needs no quorum. Returns undefined if etcd fails. */
export async function readRotationFacts (
  store: Store, { caChange, pki, targets }: RotationSubject
): Promise<RotationFacts | undefined> {
  const read = await store.readLocal([{ op: 'range', prefix: ROTATION_PREFIX }], { timeoutMs: READ_TIMEOUT_MS })
  if (!read.ok) return undefined
  const signers = targets.map(({ ca }) => fingerprint(ca.cert))
  const progress = read.value.reads.flat().flatMap(pair => decodeProgress(pair) ?? [])
  const unfenceable = targets.length === 0 ? [] : progress.filter(({ ca }) => !signers.includes(ca))
  return {
    unrotatedClients: caChange === 'rotated' ? await readUnrotatedClients(store, pki.etcdCa.cert) : undefined,
    unfenceableIds: unfenceable.map(({ memberId }) => hexId(memberId)).slice(0, MAX_NAMED_MEMBERS)
  }
}

/** Returns a sentence on the clients that lose access, if there are any. */
export function describeUnrotatedClients ({ unrotatedClients = [] }: RotationFacts): string | undefined {
  if (unrotatedClients.length === 0) return undefined
  return `These clients lose access until \`lockkeeper cert issue\` has run for them: ${unrotatedClients.join('; ')}`
}

/** Returns sentences on the members that cannot be fenced, if there are any. */
export function describeUnfenceable ({ unfenceableIds }: RotationFacts): string | undefined {
  if (unfenceableIds.length === 0) return undefined
  return `The members ${unfenceableIds.join(', ')} have started a rotation of the CAs, and cannot be fenced with the ` +
    'old key that this restore has. Keep them off. If they serve, that is reported as a split brain. The old CAs ' +
    'still give access, so rotate again afterward'
}

/** Describes both for the plan, one sentence per line. `facts` is undefined if they are unknown until staging. */
export function describeRotation (caChange: CaChange, facts: RotationFacts | undefined): string[] {
  const lines = facts === undefined ? [] : [describeUnrotatedClients(facts), describeUnfenceable(facts)]
  if (caChange === 'rotated') {
    lines.unshift('Trust only the new CAs of the rotation. A client needs its certificate and its ca.crt from those')
  }
  return lines.filter(line => line !== undefined).map(line => `${line}.`)
}
