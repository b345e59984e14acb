/**
 * What a member or a backup trusts. A history has at most one rotation, and so two CAs.
 *
 * The rules that only pass CAs along get the stand-ins from here. authorities.ts calls the others with real CAs.
 */
import type { Authority } from '../../../src/pki/trust/trust.ts'

export type CaName = 'old' | 'new'

/**
 * - old: it has taken part in no rotation.
 * - started, finished: it takes part in the rotation.
 * - complete: it has only the new CA, and has retired the old one.
 * - abandoned: it has only the old CA, and has retired the new one.
 * - joined: it has joined under the new CA, and has retired none.
 */
export type TrustName = 'old' | 'started' | 'finished' | 'complete' | 'abandoned' | 'joined'

interface Traits {
  /** The CAs whose keys it has. The first is its current one. Its peer certificate is valid under each. */
  readonly held: readonly [CaName, ...CaName[]]
  /** The CAs whose certificates its peer port accepts. */
  readonly accepted: readonly CaName[]
  readonly retired: readonly CaName[]
}

export const TRUSTS: Readonly<Record<TrustName, Traits>> = {
  old: { held: ['old'], accepted: ['old'], retired: [] },
  started: { held: ['new', 'old'], accepted: ['new', 'old'], retired: ['old'] },
  finished: { held: ['new', 'old'], accepted: ['new'], retired: ['old'] },
  complete: { held: ['new'], accepted: ['new'], retired: ['old'] },
  abandoned: { held: ['old'], accepted: ['old'], retired: ['new'] },
  joined: { held: ['new'], accepted: ['new'], retired: [] }
}

/** Returns the CA that signs, and whose statements are obeyed. */
export function currentCa (trust: TrustName): CaName {
  return TRUSTS[trust].held[0]
}

export function isRotating (trust: TrustName): trust is 'started' | 'finished' {
  return trust === 'started' || trust === 'finished'
}

/** Reports whether two can connect at a peer port, where each checks the other's certificate. */
export function canConnect (one: TrustName, other: TrustName): boolean {
  return one === other || (accepts(one, other) && accepts(other, one))
}

function accepts (verifier: TrustName, holder: TrustName): boolean {
  return TRUSTS[holder].held.some(ca => TRUSTS[verifier].accepted.includes(ca))
}

/** Returns a CA whose certificate and key are both its name. */
export function toStandIn (trust: TrustName): Authority & { readonly key: CaName } {
  const [current, former] = TRUSTS[trust].held
  return { cert: current, key: current, replaces: former && { cert: former, key: former, cross: 'cross' } }
}
