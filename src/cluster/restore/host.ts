/** What a restore needs from the system that runs the member. */
import type { FileHandle } from 'node:fs/promises'
import type { NodeFlags } from '../../config/options.ts'
import type { EtcdVersion } from '../../etcd/version.ts'
import type { RestoreRecord } from '../../member/fencing/restore-record.ts'
import type { Platform } from '../../member/platform.ts'
import type { PlanContext } from '../plan/context.ts'
import type { Plan } from '../plan/plan.ts'
import type { Step, Transaction } from '../plan/transaction.ts'
import { HOST_ARBITER } from './arbiter.ts'
import type { Arbiter } from './arbiter.ts'
import type { RestoreSource } from './source.ts'
import type { RestoreSpec } from './stage.ts'

export interface RestoreHost extends Platform {
  readonly flags: Partial<Pick<NodeFlags, 'name' | 'peerUrl' | 'listen'>>
  /** The member's own etcd flags. */
  readonly etcdFlags: readonly string[]
  /** Where a backup from a pipe is stored, unless TMPDIR is set. */
  readonly spoolDir: string
  readonly wording: RestoreWording
  readonly arbiter: Arbiter
  /** Reports whether a peer URL cannot be that of a member here, because the platform names all of its nodes. */
  isOutside: (peerUrl: string) => boolean
  /**
   * Opens the data of another etcd, if the platform has any for `--from-local-data` to import.
   * @param hasMember if true, only data that has changed since this node got its member
   */
  openImport: (hasMember: boolean) => Promise<RestoreSource | undefined>
  /** Throws unless this host can run a member, whatever its data. */
  check: () => Promise<void>
  hasMember: () => Promise<boolean>
  isStopped: () => Promise<boolean>
  /** @param etcdVersion the minor version that wrote the data, if known */
  planTools: (etcdVersion: string | undefined, context: PlanContext) => Promise<RestoreTools>
  /** The steps start the member again if they are rolled back. */
  planStop: () => Promise<Step[]>
  /** Runs the restored member, whose files are in place, and waits until it serves. */
  start: (record: RestoreRecord, transaction: Transaction) => Promise<StartedMember>
  /** Removes the files that this and earlier runs have kept for a rollback. Never rejects. */
  removeLeftovers?: () => Promise<void>
}

/** The parts that are the same on every host, whatever runs its member. */
export const PLAIN_HOST: Pick<RestoreHost, 'arbiter' | 'isOutside' | 'openImport'> = {
  arbiter: HOST_ARBITER,
  isOutside: () => false,
  openImport: async () => undefined
}

export type StartedMember = Pick<Plan, 'summarize'>

/** What a restore says about the platform, besides its remedies. */
interface RestoreWording {
  /** Sentences for the plan, on what runs the restored member. */
  readonly destination: string
  /** A noun phrase for restarting the member without waiting for quorum. */
  readonly restart: string
  /** Completes the sentence "To end the drill, …". */
  readonly endDrill: string
}

export interface RestoreTools {
  /** Put the programs in place. */
  readonly steps: readonly Step[]
  readonly inputs?: Plan['inputs']
  /** `version` is set if that etcd may not fit the data. */
  readonly etcd: { readonly sourcePath: string, readonly path: string, readonly version?: EtcdVersion }
  readonly etcdutl: string
  /** Runs `stageRestore` as the member's user. */
  stage: (spec: RestoreSpec, backup: FileHandle | undefined, context: PlanContext) => Promise<void>
}
