/** The values that the phases of a join share. */
import type { ExtraFlags } from '../etcd/config.ts'
import type { JoinOptions } from './options.ts'
import type { Runner } from './runners/runner.ts'
import type { AdmittedMember } from '../state/member-file.ts'

export interface JoinContext extends Pick<
  JoinOptions, 'name' | 'token' | 'peerUrl' | 'certDir' | 'etcdBinary' | 'moveAside' | 'signal' | 'onEvent'
> {
  /** The member directory, which this process has locked. */
  readonly dataDir: string
  /** The member name to use if neither `name` nor the state file provides one. */
  readonly defaultName: string
  readonly extraFlags: ExtraFlags
  readonly runner: Runner
}

/** This host's membership in a cluster. */
export interface Membership {
  readonly member: AdmittedMember
  /** Set only if the membership was just granted, in which case etcd starts without data. */
  readonly initialCluster?: readonly string[]
}
