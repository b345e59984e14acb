import type { AdmissionDeps } from '../../admission/ports.ts'
import type { Policy } from '../../admission/rules/policy.ts'
import type { ViewCache } from '../../admission/view.ts'
import type { ProtectionStatus } from '../../api/schemas/schemas.ts'
import type { Finding } from '../../api/status/findings.ts'
import type { BackupStatus } from '../../cluster/backup/status.ts'
import type { EtcdConnection, EtcdOptions } from '../../etcd/connect.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isAdmitted, readMemberFile } from '../../member/state/member-file.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'
import type { ServerFile } from '../../server/server-file.ts'

/** The connection to the cluster, and this host's state, from which the checks collect their inputs. */
interface NodeState extends Pick<ServerFile, 'caKeyFile' | 'etcdCaFile' | 'standalone' | 'overrides'> {
  readonly memberDir: MemberDir | undefined
  /** Returns the PEM CA that verifies the servers, if known. */
  readonly readServerCa: () => Promise<string | undefined>
}

export interface DoctorContext extends EtcdOptions {
  readonly deps: AdmissionDeps
  readonly connection: EtcdConnection
  readonly views: ViewCache
  /** Returns the admission policy according to the latest view. */
  readonly policy: () => Policy
  /** Undefined if this host has neither a server nor a member. */
  readonly node: NodeState | undefined
  /** Undefined if no server has run on this host. */
  readonly server: ServerFile | undefined
  /** Set if the members' data is to be compared even where that stalls their clients. */
  readonly isComparisonRequested?: boolean | undefined
}

export interface LocalMember {
  readonly memberDir: MemberDir
  readonly member: AdmittedMember
}

/** Returns this host's member, if a cluster has admitted it. */
export async function readLocalMember ({ node }: DoctorContext): Promise<LocalMember | undefined> {
  const memberDir = node?.memberDir
  if (memberDir === undefined) return undefined
  const member = await readMemberFile(memberDir)
  return isAdmitted(member) ? { memberDir, member } : undefined
}

export interface Report {
  readonly findings: readonly Finding[]
  readonly protection?: ProtectionStatus | undefined
  /** Undefined if this host takes no scheduled backups. */
  readonly backups?: BackupStatus | undefined
}
