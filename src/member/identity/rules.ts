/**
 * Tells a member's own host from a copy of it. `decideAddresses` decides whether this host may add its addresses to the
 * peer certificate, and `decideClone` whether its data may start. These functions perform no I/O.
 *
 * etcd accepts a peer only from an address that its certificate names. That is all that tells a member from a clone of
 * its machine, which has the same data, keys and secret. So a certificate grows only on evidence that the peer URL
 * leads to this host. This host's resolver is no evidence: Debian, cloud-init and Docker all resolve a machine's own
 * name to the machine itself, on a clone too.
 */
import type { Sighting } from '../state/member-file.ts'

/**
 * How another member responds to the current certificate.
 * - accepted: it accepts the address that etcd connects from.
 * - accepted-other-address: it rejects that address, but accepts another address of this host.
 * - rejected: it rejects that address, and no other is known to work.
 * - unknown: there was no verified response.
 */
export type PeerResponse = 'accepted' | 'accepted-other-address' | 'rejected' | 'unknown'

export interface CertAddressFacts {
  /** An earlier start found the member running on another host. See {@link decideClone}. */
  readonly isKnownCopy: boolean
  /** The server has just admitted this host, and etcd has yet to start. */
  readonly isNewMember: boolean
  /** The platform runs at most one process under the member's name, as a StatefulSet does. */
  readonly hasStableIdentity: boolean
  /** The peer URL has an IP address, and this host has that address. */
  readonly hasPeerAddress: boolean
  /** The etcd on this host has quorum. If its connections are rejected, the peers reach it at its peer URL. */
  readonly hasQuorum: boolean
  readonly peers: readonly PeerResponse[]
}

export type CertAddressDecision =
  /** `isUrgent` is set if a peer rejects the member's connections until then. */
  | { readonly kind: 'add', readonly isUrgent: boolean }
  /** Keep the current names, because nothing is known yet. */
  | { readonly kind: 'wait' }
  /** Keep the current names, because the peers do not take this host for the member. It may be a copy. */
  | { readonly kind: 'unrecognized' }

/** Decides whether to add this host's addresses. No outcome keeps etcd from starting, or a certificate from renewal. */
export function decideAddresses (facts: CertAddressFacts): CertAddressDecision {
  const { isKnownCopy, isNewMember, hasStableIdentity, hasPeerAddress, hasQuorum, peers } = facts
  if (isKnownCopy) return { kind: 'unrecognized' }
  const isAccepted = peers.includes('accepted') || peers.includes('accepted-other-address')
  const isRejected = peers.includes('rejected') || peers.includes('accepted-other-address')
  const isMemberHost = isNewMember || hasStableIdentity || hasPeerAddress || hasQuorum || isAccepted
  if (isMemberHost) return { kind: 'add', isUrgent: isRejected }
  return isRejected ? { kind: 'unrecognized' } : { kind: 'wait' }
}

/** A verified etcd that has just responded. The IDs are hexadecimal. */
export interface SightedMember extends Sighting {
  readonly memberId: string
  readonly clusterId: string
}

export interface CloneFacts {
  /** The IDs in this host's data. */
  readonly memberId: string
  readonly clusterId: string
  /** The last Raft index that this host's data has applied, or 0 if that is unknown. */
  readonly appliedIndex: number
  /** What an earlier start found. */
  readonly original: Sighting | undefined
  /** The members that respond on other hosts on which this one may be. */
  readonly responders: readonly SightedMember[]
  /** Whether an etcd is running on this host's data, and so may be what responded. */
  readonly isRunningHere: boolean
}

export type CloneDecision = { readonly kind: 'start' } | { readonly kind: 'copy', readonly original: Sighting }

/**
 * Decides whether the data is a copy. The only proof of that is the same member, running somewhere else.
 *
 * Once that member is down, the proof holds only if this data lacks entries that it had acknowledged. If not, the other
 * host was the copy, or what responded was this host's own etcd.
 */
export function decideClone (facts: CloneFacts): CloneDecision {
  const { memberId, clusterId, appliedIndex, original, responders, isRunningHere } = facts
  const running = responders.find(other => other.memberId === memberId && other.clusterId === clusterId)
  if (running !== undefined && !isRunningHere) {
    return { kind: 'copy', original: { url: running.url, raftIndex: running.raftIndex } }
  }
  const isBehind = original !== undefined && appliedIndex < original.raftIndex
  return isBehind ? { kind: 'copy', original } : { kind: 'start' }
}
