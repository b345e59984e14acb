/** The interface that hides whether etcd runs as a child process or under a service manager. */
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import type { EtcdBinary } from '../../etcd/process/binary.ts'
import type { EtcdExit } from '../../etcd/process/spawn.ts'
import type { MemberConfig } from '../config.ts'
import type { RejoinCommand } from '../remediation.ts'
import type { MemberFile } from '../state-file.ts'

export interface Runner {
  /** The command that error messages recommend for rejoining. */
  readonly rejoinCommand: RejoinCommand
  /** Ensures that a server on this host does not bootstrap a cluster while the member is joining. Idempotent. */
  reserveDirectory: () => Promise<void>
  /** Reports whether the member's existing etcd data must be moved aside instead of being reused. */
  shouldDiscardData: (member: MemberFile) => Promise<boolean>
  /** Returns the member's state with any runner-specific changes that must be persisted before etcd starts. */
  prepareState: (member: MemberFile) => Promise<MemberFile>
  /** Starts etcd, or arranges for it to be started. */
  start: (prepared: PreparedMember) => Promise<StartResult>
}

/** A member that is ready to start: its certificates exist and its state file is written. */
export interface PreparedMember {
  readonly member: MemberFile
  readonly config: MemberConfig
  readonly binary: EtcdBinary
}

export type StartResult =
  /** etcd is running, and the caller must supervise it. */
  | { readonly kind: 'running', readonly etcd: RunningEtcd }
  /** A service manager will start and supervise etcd. */
  | { readonly kind: 'delegated' }
  /** etcd was not started, because the member has been removed from the cluster. */
  | { readonly kind: 'removed', readonly wasVoter: boolean }

export interface RunningEtcd {
  /** A client for this member and its peers. The caller must close it. */
  readonly client: EtcdHttpClient
  readonly exited: Promise<EtcdExit>
  /** Starts a graceful shutdown, and kills etcd if that takes too long. */
  terminate: () => void
}
