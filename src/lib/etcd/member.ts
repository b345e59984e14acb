/** etcd's members and their IDs. */

declare const memberIdBrand: unique symbol

/** An etcd member ID: a uint64 as a decimal string. A JS number would lose digits above 2^53. */
export type MemberId = string & { readonly [memberIdBrand]: never }

/** Brands a decimal string from etcd as a member ID. */
export function memberId (decimal: string): MemberId {
  return decimal as MemberId
}

/** Formats a member ID in hexadecimal, as etcdctl does. The API and the logs use this form. */
export function hexId (id: MemberId): string {
  return BigInt(id).toString(16)
}

/** Parses a hexadecimal member ID. Returns undefined if it is malformed. */
export function memberIdFromHex (hex: string): MemberId | undefined {
  if (!/^[0-9a-fA-F]{1,16}$/.test(hex)) return undefined
  return memberId(BigInt(`0x${hex}`).toString(10))
}

/** A MemberList entry. `name` and `clientUrls` are empty until the member starts and publishes its attributes. */
export interface Member {
  readonly id: MemberId
  readonly name: string
  readonly peerUrls: readonly string[]
  readonly clientUrls: readonly string[]
  readonly isLearner: boolean
  /** Set for the member that served the list, if it did so on loopback: that client URL. */
  readonly localUrl?: string | undefined
}

/** Returns the peer URL by which logs and records identify a member. etcd rejects a member that has none. */
export function primaryPeerUrl ({ peerUrls }: Pick<Member, 'peerUrls'>): string {
  return peerUrls[0] ?? ''
}

/** Reports whether a member has published its attributes. As in etcd, a dead member still counts as started. */
export function isStarted (member: Member): boolean {
  return member.name !== '' || member.clientUrls.length > 0
}

/** Reports whether a member is a learner or an unstarted voter. */
export function isPending (member: Member): boolean {
  return member.isLearner || !isStarted(member)
}

export interface MemberList {
  /** In decimal. */
  readonly clusterId: string
  readonly members: readonly Member[]
}
