/** The interface that hides whether etcd runs as a child process or under a service manager. */
import type { EtcdHttpClient } from '../../../etcd/probe/http-client.ts'
import type { EtcdBinary } from '../../etcd/binary.ts'
import type { MemberConfig } from '../../etcd/config.ts'
import type { EtcdProcess } from '../../etcd/spawn.ts'
import type { AdmittedMember, MemberChange } from '../../state/member-file.ts'

export interface Runner {
  /** True if a member that has its data keeps its peer URL, whatever the options say. */
  readonly hasFixedAddress?: boolean
  /** Ensures that this host does not bootstrap a cluster while the member is joining. Idempotent. */
  reserveDirectory: () => Promise<void>
  /** Reports whether the member's existing etcd data must be moved aside instead of being reused. */
  shouldDiscardData: (member: AdmittedMember) => Promise<boolean>
  /** Returns the member's state with any runner-specific changes that must be persisted before etcd starts. */
  prepareState: (member: AdmittedMember) => Promise<AdmittedMember>
}

/** The runner of a joiner that has etcd started, instead of leaving that to its caller. */
export interface StartingRunner extends Runner {
  /** Starts etcd, which the caller must supervise. Returns undefined if a service manager will do both. */
  start: (prepared: PreparedMember) => Promise<RunningEtcd | undefined>
}

/** A member that is ready to start: its certificates exist and its state file is written. */
export interface PreparedMember {
  readonly member: AdmittedMember
  readonly config: MemberConfig
  readonly binary: EtcdBinary
  /** Set if the state file could not be written. The promotion tries again. */
  readonly unsavedChange?: MemberChange | undefined
}

export interface RunningEtcd extends Pick<EtcdProcess, 'exited' | 'terminate'> {
  /** A client for this member and its peers. The caller must close it. */
  readonly client: EtcdHttpClient
}
