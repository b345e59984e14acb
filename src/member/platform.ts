/**
 * The system that runs a member: systemd, a plain process, a program or an orchestrator. `cli/platform.ts` chooses one
 * and passes it down, so no other module asks where it runs.
 */
import type { ClusterView } from '../admission/rules/types.ts'
import type { UnratedFinding } from '../api/status/findings.ts'
import type { AbsenceAdvisor } from '../api/status/voter-findings.ts'
import type { FenceNotice } from './api/fence-schemas.ts'
import type { Remedies } from './remedies.ts'
import type { MemberDir } from './state/directory.ts'
import type { AdmittedMember } from './state/member-file.ts'

export interface Platform {
  readonly memberDir: MemberDir
  readonly remedies: Remedies
  /** True if a program runs the member through `lockkeeper/client`. Only its directory can show that to a command. */
  readonly isProgram?: boolean
  /** Set if the installer has set the member up. */
  readonly services?: InstalledServices
  /** Set if an orchestrator runs all members of the cluster. */
  readonly orchestrator?: Orchestrator
  /** Reports how etcd's last start went, for `doctor`. */
  readLastStart: () => Promise<LastStart>
  /**
   * Stops the cluster that superseded a fenced member's own, and lets that member start again. Idempotent.
   * @returns sentences on the outcome, or undefined if the member was not fenced
   * @throws LockkeeperError unless that cluster was seen to stop, or is declared lost
   */
  unfence: (member: AdmittedMember, request: UnfenceRequest) => Promise<string | undefined>
}

interface InstalledServices {
  /**
   * Keeps the services from restarting a member that has left. Never rejects.
   * @returns a sentence on the outcome, if there was anything to do
   */
  retire: () => Promise<string | undefined>
  findMissing: () => Promise<MissingService | undefined>
  /** Returns the path of the etcd that the services run. */
  readEtcdPath: () => Promise<string | undefined>
}

/**
 * A system that runs every member of a cluster from one declaration.
 *
 * It runs at most one process under a member's name, so any address of this process is the member's own. Elsewhere,
 * this host may be a clone. It also declares the member's own etcd flags, and rolls them back. So a fallback undoes
 * only the cluster settings: earlier flags could open what the declaration has since closed.
 */
export interface Orchestrator {
  /** The names under which it lets clients reach any member. Each member's certificate has them. */
  readonly serviceNames: readonly string[]
  /** Reports voters that would fail together, for `doctor`. Never rejects. */
  checkPlacement: (view: ClusterView) => Promise<UnratedFinding[]>
  readonly adviseOnAbsence: AbsenceAdvisor
  /**
   * Records that an operator has chosen this member's cluster over another, before that one's members are stopped.
   * @param issue signs the notice against the other cluster, for a time in milliseconds since the epoch
   */
  recordChoice: (clusterId: string, issue: (atMs: number) => FenceNotice) => Promise<RecordedChoice>
}

/** A service that the member needs, and that the installer has not set up. `sync` may also have been stopped. */
export type MissingService = 'member' | 'server' | 'sync'

interface RecordedChoice {
  /** The time of the notice, in milliseconds since the epoch. */
  readonly atMs: number
  /** The peer URLs of all nodes that the orchestrator runs. The other cluster has no members elsewhere. */
  readonly peerUrls: readonly string[]
}

export interface LastStart {
  /** The error with which etcd exited, if it has not run since. */
  readonly exitError: string | undefined
  /** Set if etcd runs with its previous configuration, because Lockkeeper failed or was too slow before the start. */
  readonly fallback?: 'failed' | 'timeout' | undefined
}

export interface UnfenceRequest {
  /** Stops a successor that is serving, even if the member's own cluster may not regain its quorum. */
  readonly isForced: boolean
  /** Declares the successor's silent members lost. */
  readonly isAssumedLost: boolean
  /** More hosts on which to look for the successor. */
  readonly hosts: readonly string[]
  /** The PEM key of the successor's etcd CA, if it differs from the member's. */
  readonly otherCaKey: string | undefined
  /** Asks the operator, and throws unless the answer is yes. */
  readonly confirm: (question: string) => Promise<void>
}
