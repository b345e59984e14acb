/** The public options of `joinCluster`. They are published as type declarations, so they use no third-party types. */
import type { JoinToken } from '../../tokens/join-token.ts'
import type { JoinEventListener } from './events.ts'

export interface JoinOptions extends MemberDirOptions, RunnerOptions {
  /** Provides the join token. It may reject if there is none: restarting a member does not require a token. */
  readonly token: () => Promise<JoinToken>
  /** Defaults to an address of this host that the server can reach. */
  readonly peerUrl?: string | undefined
  /** A directory with the member's certificates. By default they are issued by the cluster's etcd CA. */
  readonly certDir?: string | undefined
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
  /** Cancels the join and stops etcd. */
  readonly signal: AbortSignal
  readonly onEvent: JoinEventListener
}

export interface MemberDirOptions {
  /** The member name. Defaults to the host name. */
  readonly name?: string | undefined
  /** The member directory. */
  readonly dataDir?: string | undefined
  /** If `dataDir` is not set, the member directory is `<membersDir>/<name>`. */
  readonly membersDir?: string | undefined
}

export interface RunnerOptions {
  /** If set, etcd's configuration is written to this file as ETCD_* variables, and a service manager starts etcd. */
  readonly etcdEnvFile?: string | undefined
  /** Receives each log line of the etcd child process. */
  readonly onEtcdLine?: (line: string) => void
  readonly onEvent: JoinEventListener
}
