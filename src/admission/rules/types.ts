/**
 * The terms of the admission protocol as types: members as etcd lists them, what this replica has observed of them,
 * and the values under Lockkeeper's own prefix.
 */

declare const memberIdBrand: unique symbol

/** An etcd member ID: a uint64 as a decimal string. A JS number would lose digits above 2^53. */
export type MemberId = string & { readonly [memberIdBrand]: never }

/** Marks a decimal string that came from etcd as a member ID. */
export function memberId (decimal: string): MemberId {
  return decimal as MemberId
}

/** The hexadecimal form, as in etcd's own tools; used in the API and the logs. */
export function hexId (id: MemberId): string {
  return BigInt(id).toString(16)
}

/** Parses the hexadecimal form; undefined if it is malformed. */
export function memberIdFromHex (hex: string): MemberId | undefined {
  if (!/^[0-9a-fA-F]{1,16}$/.test(hex)) return undefined
  return memberId(BigInt(`0x${hex}`).toString(10))
}

/** A member as in MemberList. `name` and `clientUrls` are empty until it has started and published itself. */
export interface Member {
  readonly id: MemberId
  readonly name: string
  readonly peerUrls: readonly string[]
  readonly clientUrls: readonly string[]
  readonly isLearner: boolean
}

/** etcd's term for "has published itself". It never becomes false again: a dead member is still started. */
export function isStarted (member: Member): boolean {
  return member.name !== '' || member.clientUrls.length > 0
}

/** Not a working voter yet: a learner, or a voter that has never started. */
export function isPending (member: Member): boolean {
  return member.isLearner || !isStarted(member)
}

/** A member's own Status. Its `member_id` has been checked: a client URL may lead to another member. */
export interface MemberStatus {
  readonly dbSizeBytes: number
  /** Undefined if this member knows no leader. */
  readonly leader: MemberId | undefined
  readonly raftIndex: bigint
  readonly raftAppliedIndex: bigint
  /** etcd's own complaints: alarms ("memberID:… alarm:NOSPACE") and "etcdserver: no leader". */
  readonly errors: readonly string[]
}

/**
 * What GET /version at a member's peer port has shown.
 * - silent: no answer.
 * - opaque: an answer, but no version (a TLS alert, because we have no certificate).
 * - undecided: an etcd without data. It is new, or its disk was wiped: then it usually panics.
 * - member: it names the cluster's version, so it has the cluster's data.
 * - elsewhere: an etcd of another cluster.
 */
export type PeerPortState = 'unreachable' | 'unidentified' | 'uninitialized' | 'member' | 'foreign'

/** The result of probing one member once. */
export interface Probe {
  /** Undefined if none of its client URLs returned this member's Status. */
  readonly status: MemberStatus | undefined
  readonly peer: PeerPortState
  /** The members to which it says that it has no connection; undefined when it says nothing. */
  readonly disconnectedPeers?: readonly MemberId[] | undefined
  /** The version of its etcd, if known. */
  readonly version?: string | undefined
  /** This version of etcd adds no member while any voter is down. */
  readonly requiresAllVoters?: boolean | undefined
  /** Why the other members reject its certificate, as the end of "its certificate …"; undefined if they accept it. */
  readonly tlsError?: string | undefined
}

/**
 * - healthy: it returns its Status and knows a leader.
 * - reachable: it answers, but returns no Status or knows no leader.
 * - unreachable: it does not answer, or not at its peer URL.
 * - unstarted: it has not published itself.
 */
export type Health = 'healthy' | 'reachable' | 'unreachable' | 'unstarted'

/** A member, its last probe, and what this replica has observed of it over time, on its own monotonic clock. */
export interface ObservedMember extends Member, Probe {
  /** Its peer URLs in canonical form, for comparisons. */
  readonly normalizedPeerUrls: readonly string[]
  readonly health: Health
  /** Its process gave any sign of life within the last second. Such a member is not replaced. */
  readonly alive: boolean
  /** Within the last second it had the cluster's data and answered at its peer URL: it can vote, or be promoted. */
  readonly ready: boolean
  /** For how long every probe has found it fit; 0 if the last one did not. Milliseconds. */
  readonly readyForMs: number
  /** For how long it has given no sign of life; 0 while it is `there`. Milliseconds. */
  readonly unreachableForMs: number
  /** For how long it has answered clients, but not at its peer URL; else 0. Milliseconds. */
  readonly peerUnreachableForMs: number
  /** For how long this replica has seen it in the member list. Milliseconds. */
  readonly observedForMs: number
  /** For how long its applied index has neither grown nor equalled the leader's; 0 if unreadable. Milliseconds. */
  readonly stalledForMs: number
}

export type Alarm = 'NOSPACE' | 'CORRUPT'

/** The node that a membership was made for. */
export interface Owner {
  readonly node: string
  readonly tokenId?: string | undefined
  /** SHA-256 of the secret that the joiner has kept, hexadecimal. k0s has none. */
  readonly secretHash?: string | undefined
}

/** Whoever is being let in. */
export interface JoinerIdentity extends Owner {
  readonly peerAddress: string
}

/** The value of the slot key: which node is joining, and which replica attends it. */
export interface LockValue extends JoinerIdentity {
  /** Absent until MemberAdd has answered. */
  readonly memberId?: MemberId
  readonly replica: string
  /** RFC 3339, for people only. */
  readonly since: string
  /** Why the member is not a voter yet, if only the replica that attends it can know. */
  readonly message?: string | undefined
}

export interface LockState {
  readonly value: LockValue
  readonly createRevision: bigint
}

/** A waiting joiner. Its place in the line follows from the key's create revision, not from a clock. */
export interface QueueEntry extends Omit<Owner, 'secretHash'> {
  readonly key: string
  readonly peerAddress: string
  readonly replica: string
  /** RFC 3339, for people only. */
  readonly since: string
  readonly createRevision: bigint
  readonly leaseId: string
}

/** One that wants to join, and is not found at its address. */
export interface UnreachableJoiner {
  readonly node: string
  readonly peerAddress: string
  readonly leaseId: string
}

export interface Pause {
  readonly user: string
  readonly reason: string
  readonly since: string
}

/** The history of one membership. Times are RFC 3339, for people: only whether one is set may decide something. */
export interface JoinRecord extends Owner {
  readonly memberId: MemberId
  readonly peerAddress: string
  /** request: added through the API. adopted: added by somebody else, or its record was lost. */
  readonly origin: 'request' | 'adopted'
  /** The IP addresses at which the joiner passed the reachability challenge. */
  readonly verifiedAddresses?: readonly string[]
  /** When its joiner began to wait. */
  readonly requestedAt?: string
  readonly addedAt: string
  readonly startedAt?: string
  readonly promotedAt?: string
  /** The dead voter whose place it took. */
  readonly replaces?: MemberId
  /** Its data is lost: it is removed, never resumed or promoted. */
  readonly dataLost?: boolean
  /** Written before the removal. From then on the member is never resumed or promoted. */
  readonly evictingAt?: string
  readonly evictedAt?: string
  readonly message?: string
  /** From the admitted request until it was a voter, on a monotonic clock. Milliseconds. */
  readonly durationMs?: number
}

/** What a replica of the server announces about itself, under a lease. */
export interface ReplicaInfo {
  readonly id: string
  readonly address: string
  readonly version: string
  readonly caFingerprint: string
}

/** The state of the cluster at one moment. All verdicts and plans are based on one. */
export interface ClusterView {
  /** When reading it began, on this replica's monotonic clock. Milliseconds. */
  readonly readAtMs: number
  /** No linearizable read succeeded: `members` is one endpoint's local belief, the rest is the last known state. */
  readonly stale: boolean
  /** etcd's cluster ID, decimal. */
  readonly clusterId: string
  readonly members: readonly ObservedMember[]
  readonly leader: MemberId | undefined
  readonly alarms: readonly Alarm[]
  readonly lock: LockState | undefined
  /** Whose the member is that has no record yet. */
  readonly pendingOwner: JoinerIdentity | undefined
  /** Oldest first. */
  readonly queue: readonly QueueEntry[]
  readonly unreachable: readonly UnreachableJoiner[]
  readonly pause: Pause | undefined
  /** Oldest first. */
  readonly records: ReadonlyMap<MemberId, JoinRecord>
  readonly replicas: readonly ReplicaInfo[]
}

/** The token that a joiner has shown. */
export interface TokenScope {
  readonly id: string
  /** The only node that may use it; undefined for any. */
  readonly node: string | undefined
  /** How many memberships it may make; undefined for any number. */
  readonly uses: number | undefined
}

/** A join request whose syntax is valid. */
export interface JoinRequest {
  readonly node: string
  /** In canonical form, for comparisons and MemberAdd. */
  readonly peerUrl: string
  /** Exactly as the joiner sent it, for its own entry in `initialCluster`. */
  readonly peerAddress: string
  /** Where its peer URL leads, as far as this server knows. */
  readonly addresses?: readonly string[]
  /**
   * The joiner's former membership, whose data is lost. Its ID makes the request repeatable: a member with another ID
   * is the new one.
   */
  readonly dataLost?: MemberId | undefined
  readonly token?: TokenScope
  /** SHA-256 of the secret that proves a membership to be the joiner's own, hexadecimal. k0s sends none. */
  readonly secretHash?: string | undefined
  /** What the joiner answers at its peer URL until its etcd starts. k0s answers nothing there. */
  readonly challenge?: string | undefined
  /** It asks until it is let in, so people may be shown what keeps it out. */
  readonly isWaiting?: boolean
}

/** Why a joiner has to wait. Each is answered as 503 with Retry-After. */
export type WaitReason =
  | 'JoinInProgress' | 'Queued' | 'JoinerUnreachable' | 'Stabilizing' | 'MemberDown' | 'NoQuorum' | 'Alarm'
  | 'EtcdUnreachable' | 'EtcdPermissionDenied' | 'EtcdBusy' | 'Paused' | 'QueueFull' | 'TokenStoreUnavailable'

/** Why a joiner is refused. Asking again does not help. */
export type RefusalReason =
  | 'BadPeerAddress' | 'AlreadyMember' | 'PeerURLInUse' | 'NameInUse'
  | 'ClusterFull' | 'TokenExhausted' | 'LastVoter'

export interface Wait {
  readonly kind: 'wait'
  readonly reason: WaitReason
  readonly detail: string
  /** It is about this joiner, not the cluster: whoever waits for it keeps nobody else out. */
  readonly isJoinerSpecific?: true
}

export interface Refusal {
  readonly kind: 'refuse'
  readonly reason: RefusalReason
  readonly detail: string
}

export function mustWait (reason: WaitReason, detail: string): Wait {
  return { kind: 'wait', reason, detail }
}

export function refuse (reason: RefusalReason, detail: string): Refusal {
  return { kind: 'refuse', reason, detail }
}
