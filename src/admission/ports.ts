/**
 * The interfaces through which admission performs I/O: a clock, etcd's membership API, member probes, and a
 * key-value store with leases and transactions.
 */
import type { Clock } from '../lib/clock.ts'
import type { CallOptions, EtcdResult, Member, MemberId, MemberList, Store, Txn, TxnReply } from '../lib/etcd.ts'
import type { Logger } from '../lib/logger.ts'
import type { LeaderTraffic, Probe } from './rules/types.ts'

/** etcd's membership API. */
export interface MembershipApi {
  /**
   * Runs a linearizable transaction, then lists the members on the same endpoint. etcd 3.4 serves MemberList from local
   * state, so the transaction acts as a read barrier that brings the endpoint up to date.
   */
  read: (txn: Txn, options: CallOptions) => Promise<EtcdResult<{ readonly reply: TxnReply, readonly list: MemberList }>>
  /** Lists the members from one endpoint's local state, which works without quorum but may be stale. */
  readLocal: (options: CallOptions) => Promise<EtcdResult<MemberList>>
  /** Adds a learner through `proposer` if its client URL is verified and needs no login, or a configured endpoint. */
  addLearner: (peerUrl: string, options: CallOptions, proposer?: Member) => Promise<EtcdResult<MemberId>>
  /** Promotes a learner. Calls `leader` directly if its client URL is verified, since forwarding hides most errors. */
  promote: (id: MemberId, leader: Member | undefined, options: CallOptions) => Promise<EtcdResult<void>>
  /** Removes a member. Routes the call like `addLearner`. */
  remove: (id: MemberId, options: CallOptions, proposer?: Member) => Promise<EtcdResult<void>>
  /** Transfers leadership. Only the leader serves this call, so an unverified client URL results in `never-sent`. */
  moveLeader: (leader: Member, to: MemberId, options: CallOptions) => Promise<EtcdResult<void>>
}

/** The etcd flags that must match on all members, as far as a member exposes them. */
export interface EtcdSettings {
  /** The known values by flag name. */
  readonly flags: Readonly<Record<string, string>>
  /** The flags that may be set in the member's environment or configuration file. Any others have etcd's defaults. */
  readonly unknownFlags: readonly string[]
}

export interface ProbeTargets extends MemberList {
  /** A lease that exists now, in decimal. It shows whether a voter without a Status keeps up with the log. */
  readonly leaseId?: string | undefined
}

/** A `strict` probe ends at its timeout, and so cannot open a connection to a distant member. */
export type ProbeMode = 'wait-for-connections' | 'strict'

/**
 * Probes members and joiners directly. No method rejects. `timeoutMs` bounds one round trip, so a call that has to open
 * a connection to a distant host can take up to four times as long.
 */
export interface Prober {
  probe: (list: ProbeTargets, timeoutMs: number, mode?: ProbeMode) => Promise<ReadonlyMap<MemberId, Probe>>
  /** Reports whether the member has applied the grant of a lease. Undefined if no trusted response says. */
  hasLease: (member: Member, leaseId: string, timeoutMs: number) => Promise<boolean | undefined>
  /** Reports whether the process listening at `peerUrl` proves knowledge of `challenge`. */
  verifyJoiner: (peerUrl: string, challenge: string, timeoutMs: number) => Promise<boolean>
  /** Reports whether the host at `peerUrl` actively refuses connections to that port. False on a timeout. */
  refusesConnections: (peerUrl: string, timeoutMs: number) => Promise<boolean>
  /** Returns undefined unless the member responds on its client port and confirms that it is the leader. */
  readLeaderTraffic: (leader: Member, timeoutMs: number) => Promise<LeaderTraffic | undefined>
  readSettings: (timeoutMs: number) => Promise<EtcdSettings>
}

/** The log message for each step of a join or removal. The keys are also used as metric labels. */
export const JOIN_STEPS = {
  admitted: 'admitted joiner as a learner',
  adopted: 'adopted orphaned pending member',
  started: 'pending member started',
  promoted: 'promoted member to voter',
  evicted: 'evicting pending member',
  abandoned: 'join abandoned before promotion',
  replaced: 'removing dead voter to replace it',
  removed: 'removed member on request',
  pruned: 'removed dead voter'
} as const

export type JoinStep = keyof typeof JOIN_STEPS

interface JoinStepFields {
  readonly node: string | undefined
  /** Correlates a joiner's log records, including those written before it has a member ID. */
  readonly peerUrl: string
  readonly member: MemberId
  /** The cause of an eviction or removal. */
  readonly message?: string | undefined
  /** The time from admission to promotion. */
  readonly durationMs?: number | undefined
}

export interface AdmissionLogger extends Logger {
  /** Records a step in the log and the metrics. */
  step: (step: JoinStep, fields: JoinStepFields) => void
}

/** Discards all records. Used by commands that print their own progress. */
export const NOOP_LOGGER: AdmissionLogger = { info: () => undefined, warn: () => undefined, step: () => undefined }

/** Returns a host's IP addresses, or an empty list if the lookup fails or exceeds about a second. Never rejects. */
export type HostResolver = (host: string) => Promise<readonly string[]>

/** A change of the membership that etcd has applied. A step can be logged before that, and more than once. */
export interface MembershipChange extends Pick<JoinStepFields, 'node' | 'peerUrl' | 'member' | 'message'> {
  /** A pending member is evicted, whatever the cause. A voter is removed. */
  readonly kind: 'admitted' | 'promoted' | 'evicted' | 'removed'
  /** The token with which the join or the voter's removal was requested, if any. */
  readonly tokenId: string | undefined
}

export interface AdmissionDeps {
  readonly clock: Clock
  readonly store: Store
  readonly membership: MembershipApi
  readonly prober: Prober
  readonly resolveHost: HostResolver
  readonly logger: AdmissionLogger
  /** Receives the changes that this replica completes. It must not throw. */
  readonly onMembershipChange?: ((change: MembershipChange) => void) | undefined
}
