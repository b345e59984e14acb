/** The admission data model: the members' observed health, and the state that Lockkeeper stores in etcd. */
import type { LookupFailure } from '../../lib/dial.ts'
import type { KeyValue, Member, MemberId } from '../../lib/etcd.ts'
import type { ReasonCode, RetryableReason } from '../../lib/reasons.ts'

/** A member's Status response. Its `member_id` was verified, because a client URL may point to another member. */
export interface MemberStatus {
  readonly dbSizeBytes: number
  /** The size without free pages, which is about what a defragmentation leaves. */
  readonly dbSizeInUseBytes?: number | undefined
  /** Infinity if the member has no quota. Before etcd 3.6, it is known only if the member's metrics can be read. */
  readonly quotaBytes?: number | undefined
  /** Whether its history has ever been compacted, by etcd or by a client. Known only from its metrics. */
  readonly hasCompacted?: boolean | undefined
  /** Undefined if the member has no leader. */
  readonly leader: MemberId | undefined
  readonly raftIndex: bigint
  readonly raftAppliedIndex: bigint
  /** The revision of the key space. Absent if the status was built from metrics. */
  readonly revision?: bigint | undefined
  /** The revision according to the metrics, which are not sampled at one instant. Do not compare it with an index. */
  readonly metricsRevision?: bigint | undefined
  /** Errors reported by etcd: alarms ("memberID:… alarm:NOSPACE") and "etcdserver: no leader". */
  readonly errors: readonly string[]
}

/**
 * What responds at a member's peer URL. Only etcd's peer port returns a member list with a cluster ID.
 * - unreachable: no response in HTTP.
 * - unidentified: a TLS server that rejects this host, for example because we have no peer certificate.
 * - uninitialized: an etcd without data. It is either new or has been wiped. A wiped etcd usually panics.
 * - member: an etcd that reports a cluster version, and therefore has the cluster's data.
 * - foreign: an etcd that belongs to another cluster.
 * - other-service: any other HTTP server, including etcd's client and metrics ports.
 */
export type PeerPortState = 'unreachable' | 'unidentified' | 'uninitialized' | 'member' | 'foreign' | 'other-service'

/**
 * What a TCP connection revealed about a peer port that did not respond.
 * - refused: the host is up, and nothing listens there.
 * - stalled: a process listens there, but did not respond in time.
 */
type PeerPortFailure = 'refused' | 'stalled'

/** etcd's measurements of its own performance. All are totals since its process started. */
export interface PerformanceCounters {
  /** The number of fdatasync calls on the write-ahead log. */
  readonly walFsyncs: number
  readonly walFsyncSeconds: number
  /** The number of commits to the database file. */
  readonly commits: number
  readonly commitSeconds: number
  /** The number of requests that took over 100 ms (--warning-apply-duration). */
  readonly slowApplies: number
  readonly leaderChanges: number
}

/** The file descriptors of an etcd process. */
export interface FileDescriptors {
  readonly open: number
  /** The soft limit (RLIMIT_NOFILE). */
  readonly limit: number
}

/** The result of probing one member once. */
export interface Probe {
  /** Undefined if no client URL returned a Status response from this member. */
  readonly status: MemberStatus | undefined
  /** Set if the member's client port is blocked or fails TLS. Checked only if its peer port rejects this host. */
  readonly isClientPortClosed?: boolean | undefined
  readonly peer: PeerPortState
  /** Undefined if the peer port responded, or if the cause is unknown. `health` derives from it. */
  readonly peerFailure?: PeerPortFailure | undefined
  /** Set if the member runs on this host, and yet no connection from here reaches its peer URL. */
  readonly isUnreachableLocally?: boolean | undefined
  /** Set if no connection reaches the peer URL, and this host resolves its name to loopback. */
  readonly resolvesToLoopback?: boolean | undefined
  /** Set if no connection was attempted, because this host did not resolve the peer URL's name. */
  readonly lookupFailure?: LookupFailure | undefined
  /** How long the peer port took to respond, including the time to connect. */
  readonly responseMs?: number | undefined
  /** Like `responseMs`, for a request that does not wait for the disk. It may be set although the probe failed. */
  readonly roundTripMs?: number | undefined
  /** Set if the peer port's response is unauthenticated. It can then show that the member is alive, but not ready. */
  readonly isUnverified?: boolean | undefined
  /** Set if the member has no Status, and has said that it does not know a lease that the cluster has granted. */
  readonly lacksLease?: boolean | undefined
  /** The peers to which the member reports an active link, or undefined if its metrics cannot be read. */
  readonly connectedPeers?: readonly MemberId[] | undefined
  /** The peers to which it reports a lost link. A link that has not come up since its start is in neither list. */
  readonly disconnectedPeers?: readonly MemberId[] | undefined
  /** From the member's cached metrics, so they may be several seconds older than the probe. */
  readonly counters?: PerformanceCounters | undefined
  /** From the same metrics. */
  readonly descriptors?: FileDescriptors | undefined
  /** The member's etcd version, if known. */
  readonly version?: string | undefined
  /** Whether the member's etcd version has learners. Undefined if neither its own version nor a voter's shows that. */
  readonly supportsLearners?: boolean | undefined
  /** Whether this etcd version rejects MemberAdd while any voter is down. */
  readonly requiresAllVoters?: boolean | undefined
  /** Set if peers would reject the member's certificate. Completes the sentence "its certificate …". */
  readonly tlsError?: string | undefined
  /** The validity period of the member's peer certificate, in milliseconds since the epoch, if peers check it. */
  readonly certificate?: { readonly notBeforeMs: number, readonly notAfterMs: number } | undefined
  /** Whether that period has ended, by this host's clock. */
  readonly hasExpiredCertificate?: boolean | undefined
}

/**
 * A summary of a member's health.
 * - healthy: returns its Status and has a leader.
 * - reachable: responds, but returns no Status or has no leader.
 * - slow: is running, but responds too late for a probe, or not at all.
 * - stalled: is a voter that responds, but applies none of the entries that the cluster has committed.
 * - down: its host refuses connections, or the etcd there has lost the member's data.
 * - unreachable: does not respond at its peer URL, for an unknown reason. It may be running.
 * - unstarted: has not published its attributes.
 */
export type Health = typeof HEALTH_STATES[number]
export const HEALTH_STATES = ['healthy', 'reachable', 'slow', 'stalled', 'down', 'unreachable', 'unstarted'] as const

/** A member with its latest probe and its health history. Durations use this replica's monotonic clock. */
export interface ObservedMember extends Member, Probe {
  readonly normalizedPeerUrls: readonly string[]
  readonly health: Health
  /** Whether the member responded to a probe that is still valid. A live member is never replaced. */
  readonly alive: boolean
  /**
   * Whether the member counts toward quorum: in a probe that is still valid, it had the cluster's data and responded at
   * its peer URL, and it is not stalled.
   */
  readonly ready: boolean
  /** Set in the view of a proof if the member responds, but is not ready because it gave no proof. See proof.ts. */
  readonly lacksProof?: boolean
  /** How long every probe has found the member ready; 0 if the last one did not. A stall does not reset it. */
  readonly readyForMs: number
  /** How long the member has been unresponsive; 0 while it is alive. */
  readonly unreachableForMs: number
  /** How long the member has been responding on its client port but not its peer port. */
  readonly peerUnreachableForMs: number
  /** The time since this replica first saw the member in the member list. */
  readonly observedForMs: number
  /** The time since the member last showed progress, for a learner's eviction. 0 if it is alive without a Status. */
  readonly stalledForMs: number
  /** How long a voter has lacked committed entries without applying any. Undefined if it is not seen to be behind. */
  readonly behindForMs?: number | undefined
}

export const ALARMS = ['NOSPACE', 'CORRUPT'] as const
export type Alarm = typeof ALARMS[number]

/** The node that a member was added for. */
export interface Owner {
  readonly node: string
  readonly tokenId?: string | undefined
  /** The hexadecimal SHA-256 hash of the member secret. k0s joiners have no secret. */
  readonly secretHash?: string | undefined
}

/** Identifies the joiner that is being admitted. */
export interface JoinerIdentity extends Owner {
  readonly peerAddress: string
}

/** The value of the join lock: the joining node, and the server replica that reconciles its member. */
export interface LockValue extends JoinerIdentity {
  /** Set if the holder is not changing the membership. `node` is then the host that the operation is for. */
  readonly operation?: 'defrag' | 'maintenance'
  /** Absent until MemberAdd returns. */
  readonly memberId?: MemberId
  readonly replica: string
  /** An RFC 3339 timestamp, for display only. */
  readonly since: string
  /** A promotion blocker that only the lock holder can observe. */
  readonly message?: string | undefined
  /** Set if the holder is removing the member. For display only. */
  readonly isRemoval?: boolean
  /** See {@link QueueEntry}. */
  readonly isIdle?: boolean | undefined
}

interface LockState {
  readonly value: LockValue
  readonly createRevision: bigint
}

/** A queued joiner. Entries are ordered by create revision, never by wall-clock time. */
export interface QueueEntry extends Omit<Owner, 'secretHash'> {
  readonly key: string
  readonly peerAddress: string
  readonly replica: string
  /** An RFC 3339 timestamp, for display only. */
  readonly since: string
  /** Set while the joiner has stopped asking, for display only. It keeps its position until the lease expires. */
  readonly isIdle?: boolean | undefined
  readonly createRevision: bigint
  readonly leaseId: string
}

/** The report of a joiner that was refused, or that the server cannot reach at its peer URL. For display only. */
export interface BlockedJoiner {
  readonly node: string
  readonly peerAddress: string
  /** Tells apart the hosts that share a copied configuration. It may be a load balancer's. */
  readonly remoteAddress?: string | undefined
  readonly reason: ReasonCode
  readonly detail: string
}

export interface StoredBlockedJoiner extends BlockedJoiner {
  readonly key: string
  readonly leaseId: string
}

/** The time that a joiner must still wait before it can replace a voter. */
interface ReplacementDelay {
  readonly memberId: MemberId
  readonly remainingMs: number
  /** Whether the joiner proved that it owns the voter or runs on its host. */
  readonly isVerified: boolean
}

/** A joiner that is waiting to replace a voter. */
export interface WaitingReplacement extends ReplacementDelay {
  /** When `remainingMs` was measured. An RFC 3339 timestamp, for display only. */
  readonly recordedAt: string
}

/** A server's countdown to the removal of a dead voter. */
export interface PendingCleanup {
  readonly memberId: MemberId
  readonly remainingMs: number
  /** When `remainingMs` was measured. An RFC 3339 timestamp, for display only. */
  readonly recordedAt: string
  /** Whether the removal would leave fewer than --min-voters. */
  readonly needsSuccessor: boolean
}

/** The leader's count of the Raft traffic from each peer. A connected follower responds to every heartbeat. */
export interface LeaderTraffic {
  readonly leader: MemberId
  /** Cumulative since the leader's process started. A peer that has sent nothing is absent. */
  readonly receivedBytes: ReadonlyMap<MemberId, number>
}

export interface Pause {
  readonly user: string
  readonly reason: string
  readonly since: string
}

/** A member's turn to be down. */
export interface Maintenance {
  readonly memberId: MemberId
  readonly user: string
  readonly reason: string
  /** An RFC 3339 timestamp. */
  readonly since: string
  /** When its holder last repeated the request for an operator's turn. */
  readonly repeatedAt?: string | undefined
  /** Set for a restart's turn, which ends by itself. Otherwise it is an operator's. */
  readonly isRestart?: boolean | undefined
}

export type StoredMaintenance = Maintenance & Pick<KeyValue, 'modRevision' | 'leaseId'>

/** The history of one membership. Timestamps are RFC 3339; verdicts depend only on whether they are set. */
export interface JoinRecord extends Owner {
  readonly memberId: MemberId
  readonly peerAddress: string
  /** `request` if added through the API; `adopted` if added externally or if the original record was lost. */
  readonly origin: 'request' | 'adopted'
  /** The IP addresses at which the joiner passed the reachability challenge. */
  readonly verifiedAddresses?: readonly string[]
  /** When the joiner started waiting. */
  readonly requestedAt?: string
  readonly addedAt: string
  readonly startedAt?: string
  readonly promotedAt?: string
  /** The dead voter that this member replaced. */
  readonly replaces?: MemberId
  /** Set if the member's owner reported that its data is lost. It is then evicted, and never resumed or promoted. */
  readonly dataLossReported?: boolean
  /** Set, together with `evictingAt`, if the member's removal was requested or its token was revoked. */
  readonly removalRequested?: boolean
  /** Written before the eviction starts. Once set, the member is never resumed or promoted. */
  readonly evictingAt?: string
  readonly evictedAt?: string
  /** May be written before the voter is removed. Meaningless while the voter is still a member. */
  readonly removedAt?: string | undefined
  /** Who asked for the removal or the eviction. Absent if a server decided on it. */
  readonly removedBy?: string | undefined
  /** The cause of the removal. */
  readonly message?: string | undefined
  /** The time from admission to promotion, measured on a monotonic clock. */
  readonly durationMs?: number
}

/**
 * Reports whether a server has seen any step of the member's join. Otherwise the record only holds the secret or the
 * owner of an existing member, such as the first one after a rotation of the CAs, and `addedAt` is when it was written.
 */
export function describesJoin ({ origin, startedAt, promotedAt, evictingAt, evictedAt }: JoinRecord): boolean {
  return origin === 'request' || (startedAt ?? promotedAt ?? evictingAt ?? evictedAt) !== undefined
}

/** Reports whether the member's owner or an operator asked for its eviction, as opposed to a timeout causing it. */
export function isEvictionRequested (record: JoinRecord | undefined): boolean {
  return record?.dataLossReported === true || record?.removalRequested === true
}

export const SLOWDOWN_CAUSES = ['cpu', 'wal-fsync', 'commit', 'round-trip', 'slow-applies', 'leader-changes'] as const

/** A recent measurement that is far from etcd's guidance. See src/api/status/slowdowns.ts. */
export interface Slowdown {
  readonly cause: typeof SLOWDOWN_CAUSES[number]
  readonly memberId: MemberId
  /** The other end of a round trip. */
  readonly peerId?: MemberId
  /** A count for `slow-applies` and `leader-changes`, and otherwise milliseconds. */
  readonly value: number
  /** The length of the period that was measured. */
  readonly windowMs: number
}

/** What a server shares with other servers and with commands. Slowdowns affect the choice of a new leader. */
export interface ReplicaReport {
  readonly slowdowns?: readonly Slowdown[] | undefined
  /** With --k0s, the etcd member on the same host. */
  readonly memberId?: MemberId | undefined
  /** A `ProtectionReason`, possibly one that only a newer version knows. */
  readonly protection?: string | undefined
}

/** A server replica's registration, stored under a lease. */
export interface ReplicaInfo extends ReplicaReport {
  readonly id: string
  readonly address: string
  /** The host name, for display. It tells apart the servers behind one address. */
  readonly host?: string | undefined
  readonly version: string
  readonly caFingerprint: string
}

/** Cluster settings by name, as stored in etcd. The values are not validated; see src/config/settings.ts. */
export type StoredSettings = Readonly<Record<string, string>>

export interface SettingsVersion {
  readonly settings: StoredSettings
  /** The etcd revision at which an operator stored these settings, or 0 if it is unknown. */
  readonly revision: number
}

/** The settings that are in force. See `decideSettings`. */
export type SettingsDecision =
  /** Neither etcd nor this node has any. */
  | { readonly kind: 'unset', readonly version?: undefined }
  | { readonly kind: 'stored', readonly version: SettingsVersion }
  /** This node's copy is in force, and should be written back. */
  | { readonly kind: 'lost', readonly version: SettingsVersion }

/** A snapshot of the cluster state. Every verdict and plan is computed from a single view. */
export interface ClusterView {
  /** When the read started, on this replica's monotonic clock. */
  readonly readAtMs: number
  /**
   * True if the linearizable read failed. `members` then comes from one endpoint's local state, and the other fields
   * keep their last known values. That does not prove that quorum is lost; see `assessQuorum`.
   *
   * Either part may be newer than the other, so a stale view never justifies a write about a member.
   */
  readonly stale: boolean
  /** The etcd cluster ID in decimal. */
  readonly clusterId: string
  /** True if k0s runs the members. */
  readonly isK0s: boolean
  readonly members: readonly ObservedMember[]
  /** How long the members had to respond. See `chooseProbeTimeoutMs`. */
  readonly probeTimeoutMs: number
  /** etcd's --election-timeout, or its default if the flag is unknown. */
  readonly electionTimeoutMs: number
  readonly leader: MemberId | undefined
  readonly alarms: readonly Alarm[]
  readonly lock: LockState | undefined
  /** The owner of a member whose join record is not yet written. */
  readonly pendingOwner: JoinerIdentity | undefined
  /** The stored entries, oldest first. To report the queue, use `listWaiting`. */
  readonly queue: readonly QueueEntry[]
  readonly blockedJoiners: readonly StoredBlockedJoiner[]
  readonly replacements: readonly WaitingReplacement[]
  readonly cleanups: readonly PendingCleanup[]
  /** The dead voters whose place a joiner is ready to take. */
  readonly successors: readonly MemberId[]
  readonly pause: Pause | undefined
  /** Always for one of `members`. A stale view has none, so that a turn never hides or prolongs an outage. */
  readonly maintenance: StoredMaintenance | undefined
  /** The members that take part in a rotation of the CAs. Any etcd client can forge these, so they only delay joins. */
  readonly rotation: readonly RotationProgress[]
  /** Oldest first. */
  readonly records: ReadonlyMap<MemberId, JoinRecord>
  readonly replicas: readonly ReplicaInfo[]
  /** The settings in force, which outlive their key in etcd. */
  readonly settings: StoredSettings
  readonly settingsSource: SettingsDecision
  /**
   * The keys that mean nothing, so the other fields omit them: those that need a lease and have none, and a maintenance
   * that is not a member's.
   */
  readonly obsoleteKeys: ReadonlyArray<Pick<KeyValue, 'key' | 'modRevision'>>
}

/** How far a member has come in a rotation of the CAs. */
export interface RotationProgress {
  readonly memberId: MemberId
  /** Identifies the rotation. */
  readonly id: string
  /** The fingerprint of the new etcd CA. */
  readonly ca: string
  /**
   * - started: it has certificates from the new CA, and trusts the old one too.
   * - finishing: it is about to trust only the new CA.
   * - finished: its etcd has restarted with only the new CA.
   */
  readonly phase: 'started' | 'finishing' | 'finished'
  /** The hash of the member's new secret. */
  readonly secretHash: string
  /** Authenticates the other fields to any holder of the rotation's token. */
  readonly mac: string
}

/** The part of a view that identifies the members and the servers. */
export interface Roster extends Pick<ClusterView, 'records' | 'replicas'> {
  readonly members: readonly Member[]
}

/** The ID and limits of the token that a joiner presented. */
export interface TokenScope {
  /** The public part of the token. Safe to display and log. */
  readonly id: string
  /** The node that the token is bound to, if any. */
  readonly node: string | undefined
  /** The maximum number of members that can join with the token, or undefined if unlimited. */
  readonly uses: number | undefined
  /** The hexadecimal IDs of the members that the token's own record counts as uses. It outlasts their join records. */
  readonly usedBy?: readonly string[] | undefined
}

/**
 * Evidence that a joiner runs on a member's host, and that the member's etcd is not running.
 * - challenge: the joiner answered the reachability challenge at the member's peer URL.
 * - source-address: the request came from the member's address, where the peer port refuses connections.
 */
export interface HostProof {
  readonly kind: 'challenge' | 'source-address'
  readonly member: MemberId
}

/** A syntactically valid join request. */
export interface JoinRequest {
  readonly node: string
  /** The normalized peer URL, used for comparisons and MemberAdd. */
  readonly peerUrl: string
  /** The peer URL exactly as sent, used for the joiner's entry in `initialCluster`. */
  readonly peerAddress: string
  /** The IP addresses that the peer URL resolves to on this server. */
  readonly addresses?: readonly string[]
  /**
   * The ID of the joiner's previous member, whose data is lost. Using an ID rather than a flag keeps the request
   * idempotent, because a retry cannot match the replacement member.
   */
  readonly dataLost?: MemberId | undefined
  readonly token?: TokenScope
  /** The hexadecimal SHA-256 hash of the member secret, which proves ownership. Not sent by k0s. */
  readonly secretHash?: string | undefined
  /** The HMAC key for the reachability challenge. Not sent by k0s. */
  readonly challenge?: string | undefined
  /** The IP address that the request came from. Undefined if it cannot be trusted to identify the joiner's host. */
  readonly sourceAddress?: string | undefined
  /** Set by the server once it has verified the proof. */
  readonly hostProof?: HostProof
  /** The client's apparent IP address, for display. Unlike `sourceAddress`, it proves nothing. */
  readonly remoteAddress?: string | undefined
  /** Whether the joiner retries until it is admitted. Only then is a blocked dry run reported in `status`. */
  readonly isWaiting?: boolean
}

/** What is known about a joiner even if its request is invalid. */
export type JoinerDescription = Pick<JoinRequest, 'node' | 'peerAddress' | 'remoteAddress' | 'token'>

/** Non-retryable reasons. */
export type RefusalReason =
  | 'BadPeerAddress' | 'AlreadyMember' | 'PeerURLInUse' | 'NameInUse'
  | 'ClusterFull' | 'TokenExhausted' | 'LastVoter' | 'BadRequest' | 'WrongNode'
  | 'NotFound' | 'ServerOutdated' | 'OutageNotAccepted' | 'TurnNotOwned'

export interface Wait {
  readonly kind: 'wait'
  readonly reason: RetryableReason
  readonly detail: string
  /** Set if the cause affects only this joiner, which therefore must not hold up the queue. */
  readonly isJoinerSpecific?: true
  /** Set if the reason is `ReplacementDelayed`. */
  readonly replacement?: ReplacementDelay
}

export interface Refusal {
  readonly kind: 'refuse'
  readonly reason: RefusalReason
  readonly detail: string
}

/** Creates a retryable verdict. */
export function mustWait (reason: RetryableReason, detail: string): Wait {
  return { kind: 'wait', reason, detail }
}

/** Creates a final refusal. */
export function refuse (reason: RefusalReason, detail: string): Refusal {
  return { kind: 'refuse', reason, detail }
}
