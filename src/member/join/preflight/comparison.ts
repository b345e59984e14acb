/** The input and the result of comparing a new member with the others of an attached cluster. */
import type { EtcdFlags } from '../../../etcd/flags.ts'
import type { EtcdVersion } from '../../../etcd/version.ts'
import type { MemberConfig } from '../../etcd/config.ts'
import type { MemberFile } from '../../state/member-file.ts'

/** Some of this host's IP addresses. A list is empty if it is unknown. */
export interface HostAddresses {
  /** Those at which this host reaches its own peer URL. */
  readonly ofPeerUrl: readonly string[]
  /** Those on the networks where the other members serve clients without a certificate. */
  readonly client: readonly string[]
  /** Those on the networks where the other members serve their peers. */
  readonly peer: readonly string[]
}

export interface ProspectiveMember extends Pick<MemberFile, 'peerUrl' | 'clientUrl' | 'isBehindNat'> {
  /** Includes the paths of the certificates that a server has yet to issue. */
  readonly config: MemberConfig
  readonly etcdVersion: EtcdVersion
  readonly addresses: HostAddresses
  /** Whether the operator chose the peer URL. */
  readonly hasExplicitPeerUrl: boolean
  /** Whether the member's certificates come from a server. */
  readonly hasIssuedCertificates: boolean
}

export interface AccessWarning {
  readonly code: 'ClientTermsDiffer' | 'AccessFlagsDiffer' | 'AccessFlagsUnknown'
  readonly message: string
}

export interface Comparison {
  /** The differences that the operator has not asked for. Each is a sentence that starts in lower case. */
  readonly differences: readonly string[]
  /** The etcd flags that remove those differences. */
  readonly remedy: EtcdFlags
  /** What to report if the member joins. */
  readonly warnings: readonly AccessWarning[]
}
