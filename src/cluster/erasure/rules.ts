/** Decides whether a host erases its keys. These functions perform no I/O. */
import type { AdmittedMember } from '../../member/state/member-file.ts'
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
type KeepReason = 'attached' | 'member' | 'last-copy'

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

/** Each list has the fingerprints of keys. */
export interface CopyFacts {
  /** Another voter has proven that it holds these. */
  readonly proven: readonly string[]
  /** A rotation has replaced their CAs. */
  readonly retired: readonly string[]
  /** The cluster has issued member certificates for these, which a former member does not need. */
  readonly issued: readonly string[]
}

/**
 * Decides whether to erase a copy of a key, once {@link decideErase} has allowed the erasure. Any other key may be the
 * last copy of another cluster's.
 * @param fingerprint undefined if the key cannot be parsed
 */
export function isErasableCopy (fingerprint: string | undefined, { proven, retired, issued }: CopyFacts): boolean {
  return fingerprint !== undefined && [...proven, ...retired, ...issued].includes(fingerprint)
}

/**
 * What became of a file with keys:
 * - erased, rewritten: the file is deleted, or the backup has no keys any more.
 * - unproven: it still has keys that {@link isErasableCopy} protects.
 * - damaged: the backup cannot be read to its end, so a copy could lose data.
 * - unexamined: it is among the scheduled backups, but is not one of them.
 */
export type CopyOutcome =
  | { readonly kind: 'erased' | 'rewritten' | 'unproven' | 'damaged' | 'unexamined', readonly path: string }
  | { readonly kind: 'failed', readonly path: string, readonly reason: string }

/** Says what was erased, and names each file that may still have keys, with a next step. */
export function describeCopies (outcomes: readonly CopyOutcome[]): string[] {
  const describe = (kind: CopyOutcome['kind'], format: (paths: string, count: number) => string): string[] => {
    const paths = outcomes.filter(outcome => outcome.kind === kind).map(({ path }) => path)
    return paths.length === 0 ? [] : [format(paths.join(', '), paths.length)]
  }
  const failures = outcomes.filter(outcome => outcome.kind === 'failed')
  return [
    ...describe('erased', (_, count) => `Erased ${count} other ${count === 1 ? 'file' : 'files'} with keys.`),
    ...describe('rewritten', (_, count) => `Removed the keys from ${count} scheduled ` +
      `${count === 1 ? 'backup' : 'backups'}, and kept the data.`),
    ...describe('unproven', paths => `Other keys remain in ${paths}, because no node of this cluster was seen to ` +
      'have them. If its servers were down, run `lockkeeper leave` again. Otherwise move those files off this host.'),
    ...describe('damaged', paths => `Keys may remain in damaged backups: ${paths}. Delete them, unless you need to ` +
      'salvage their data.'),
    ...describe('unexamined', paths => `Keys may remain in other archives: ${paths}. Move them off this host.`),
    ...failures.map(({ path, reason }) => `Keys may remain in ${path}: ${reason}.`),
    ...failures.length > 0 ? ['Fix that, and run `lockkeeper leave` again.'] : []
  ]
}

/** Says in one line that a removal revokes nothing. */
export function describeLastingAccess (isStandalone: boolean): string {
  const remedy = isStandalone ? '`lockkeeper cert rotate-ca` has replaced the CAs' : 'etcd\'s CA is replaced'
  return `The host, and any copy of its keys, keeps its access to etcd until ${remedy}. ` +
    'See "Removed members" in docs/security.md.'
}
