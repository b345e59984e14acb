/** What a restore needs from the system that runs the member. */
import type { FileHandle } from 'node:fs/promises'
import type { FenceNotice } from '../../api/schemas.ts'
import type { JoinFlags } from '../../config/options.ts'
import type { RestoreRecord } from '../fencing/restore-record.ts'
import type { PlanContext } from '../plan/context.ts'
import type { Plan } from '../plan/plan.ts'
import type { Step } from '../plan/transaction.ts'
import type { ReleaseFacts } from './rules.ts'
import type { RestoreSpec } from './stage.ts'

export interface RestoreHost {
  /** The member directory. */
  readonly dataDir: string
  readonly flags: Pick<JoinFlags, 'name' | 'peerUrl'>
  /** The member's own etcd flags. */
  readonly etcdFlags: readonly string[]
  /** A command, in backticks. */
  readonly endDrillCommand: string
  /** A sentence on how the restored cluster gets more members. */
  readonly addNodesHint: string
  /** What to do once the restored member has yielded to another cluster. */
  readonly yieldHint: string
  /** In a pod, the DNS domain of the release's pods. They read the fence notices from the {@link claim}. */
  readonly peerDomain?: string
  /** Throws unless this host can run a member, whatever its data. */
  check: () => Promise<void>
  /** Only a pod has one. */
  readonly claim?: RestoreClaim
  /** Lists the data directories of another etcd that `--from-local-data` imports if this host has no member. */
  listForeignData: () => Promise<string[]>
  hasMember: () => Promise<boolean>
  isStopped: () => Promise<boolean>
  /** @param etcdVersion the minor version that wrote the data, if known */
  planTools: (etcdVersion: string | undefined, context: PlanContext) => Promise<RestoreTools>
  /** The steps start the member again if they are rolled back. */
  planStop: () => Promise<Step[]>
  /** Plans to run the restored member, whose files are in place, and to wait until it serves. */
  planStart: (record: RestoreRecord) => Promise<Plan>
}

/** Names the only cluster that may serve in a release. */
export interface RestoreClaim {
  /** Also returns the unverified notices in the claim that have not been withdrawn. */
  read: () => Promise<ReleaseFacts & { readonly notices: readonly FenceNotice[] }>
  /**
   * Makes the claim name the restored cluster, and adds the notices that `issue` signs for a given time.
   * @returns that time in milliseconds since the epoch, or undefined if the outcome is unknown
   * @throws RefusedError if another restore has taken the claim since this one began
   */
  take: (record: RestoreRecord, issue: (atMs: number) => FenceNotice[]) => Promise<number | undefined>
}

export interface RestoreTools {
  /** Put the programs in place. */
  readonly steps: readonly Step[]
  readonly etcd: { readonly sourcePath: string, readonly path: string }
  readonly etcdutl: string
  /** Runs `stageRestore` as the member's user. */
  stage: (spec: RestoreSpec, backup: FileHandle | undefined, context: PlanContext) => Promise<void>
}
