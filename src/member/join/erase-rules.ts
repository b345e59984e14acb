/** Decides whether a host erases its keys. These functions perform no I/O. */
import type { AdmittedMember } from '../state/member-file.ts'
import type { KeyStatement } from './key-proof.ts'

export interface EraseFacts {
  readonly member: Pick<AdmittedMember, 'phase' | 'memberId' | 'clusterId' | 'standalone'>
  readonly hasCaKeys: boolean
  /** A statement that is authenticated by every CA key that this host has. */
  readonly statement: KeyStatement | undefined
}

/**
 * Why the keys stay:
 * - attached: another tool owns the CAs, and this host's server or clients may use the member's certificate.
 * - member: nothing shows that the member has left, and it needs its keys to start.
 * - last-copy: no other node was seen to have the CA keys. They could issue new certificates, so those stay too.
 */
export type KeepReason = 'attached' | 'member' | 'last-copy'

export type EraseDecision = { readonly kind: 'erase' } | { readonly kind: 'keep', readonly reason: KeepReason }

/** Reports whether a statement comes from another member of this host's cluster. */
export function isFromPeer ({ memberId, clusterId }: EraseFacts['member'], statement: KeyStatement): boolean {
  return statement.clusterId === clusterId && statement.holderId !== memberId
}

/**
 * Decides whether to erase the keys of the certificates and of the CAs. The holder was a voter after this member's
 * removal, so of two hosts that leave at once, at most one relies on the other.
 */
export function decideErase ({ member, hasCaKeys, statement }: EraseFacts): EraseDecision {
  if (member.standalone !== true) return { kind: 'keep', reason: 'attached' }
  if (statement !== undefined && isFromPeer(member, statement)) {
    return statement.memberIds.includes(member.memberId) ? { kind: 'keep', reason: 'member' } : { kind: 'erase' }
  }
  if (member.phase !== 'left') return { kind: 'keep', reason: 'member' }
  return hasCaKeys ? { kind: 'keep', reason: 'last-copy' } : { kind: 'erase' }
}

/** Says in one line that a removal revokes nothing. */
export function describeLastingAccess (isStandalone: boolean): string {
  const remedy = isStandalone ? '`lockkeeper cert rotate-ca` has replaced the CAs' : 'etcd\'s CA is replaced'
  return `The host, and any copy of its keys, keeps its access to etcd until ${remedy}. ` +
    'See "Removed members" in docs/security.md.'
}
