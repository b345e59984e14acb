/** The options of a join, and the values that its phases share. */
import type { JoinToken } from '../../api/tokens/join-token.ts'
import type { ExtraFlags } from '../etcd/config.ts'
import type { JoinEventListener } from '../events.ts'
import type { Platform } from '../platform.ts'
import type { MemberDir, MemberDirOptions } from '../state/directory.ts'
import type { ActiveMember, AdmittedMember } from '../state/member-file.ts'
import type { PeriodicSyncOptions } from '../sync/sync.ts'
import type { Runner } from './runners/runner.ts'

export interface JoinOptions extends MemberDirOptions, Pick<PeriodicSyncOptions, 'backUpIfDue'> {
  /** Returns the platform, once the member directory is known. */
  readonly platformFor: (memberDir: MemberDir) => Platform
  /** Provides the join token. It may reject if there is none: restarting a member does not require a token. */
  readonly token: () => Promise<JoinToken>
  /** Defaults to an address of this host that the server can reach. */
  readonly peerUrl?: string | undefined
  /** A directory with the member's certificates. By default they are issued by the cluster's etcd CA. */
  readonly certDir?: string | undefined
  /** Stores none of the CA keys that the token grants. A server then signs the member's certificates. */
  readonly discardsCaKeys?: boolean
  /** Extra etcd flags, which override the joiner's settings. */
  readonly etcdFlags?: readonly string[]
  /** The path of the etcd binary. Defaults to LOCKKEEPER_ETCD_BINARY, or else the first suitable one on PATH. */
  readonly etcdBinary?: string | undefined
  /** If the existing member has this ID, its data is renamed and the host rejoins. Use `unknown` if it has no ID. */
  readonly moveAside?: string | undefined
  /** Runs the preflight checks without joining. */
  readonly checkOnly?: boolean
  /** How long to keep retrying. Defaults to 30 minutes. The timeout never stops a running etcd. */
  readonly timeoutMs?: number
  /** If admission must wait for one of these reasons, the join fails with it as the code. A later join resumes it. */
  readonly giveUpOn?: ReadonlySet<string> | undefined
  /** Cancels the join and stops etcd. A leader first hands over, unless the reason is an `UrgentStop`. */
  readonly signal: AbortSignal
  /** If set, etcd's configuration is written to this file as ETCD_* variables, and a service manager starts etcd. */
  readonly etcdEnvFile?: string | undefined
  /** Receives each log line of the etcd child process. */
  readonly onEtcdLine?: (line: string) => void
  /** Receives the member's state whenever its etcd child process has become a voter with a leader. */
  readonly onReady?: (member: ActiveMember) => void
  readonly onEvent: JoinEventListener
}

export interface JoinContext extends Pick<
  JoinOptions,
  'name' | 'token' | 'peerUrl' | 'certDir' | 'etcdBinary' | 'etcdEnvFile' | 'moveAside' | 'discardsCaKeys' |
  'giveUpOn' | 'backUpIfDue' | 'timeoutMs' | 'signal' | 'onReady' | 'onEvent'
> {
  /** The member directory, which this process has locked. */
  readonly memberDir: MemberDir
  /** The member name to use if neither `name` nor the state file provides one. */
  readonly defaultName: string
  /** True if `name` or `dataDir` selected the member. */
  readonly isNamed: boolean
  readonly extraFlags: ExtraFlags
  readonly platform: Platform
  readonly runner: Runner
}

/** This host's membership in a cluster. */
export interface Membership {
  readonly member: AdmittedMember
  /** The state file from which `member` was derived. Undefined for an adoption. */
  readonly stored: AdmittedMember | undefined
  /** Set only if the membership was just granted, in which case etcd starts without data. */
  readonly initialCluster?: readonly string[]
}
