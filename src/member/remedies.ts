/**
 * What an operator can do about a member. The same remedy is a different command under systemd, in a terminal and in a
 * pod, so each platform words its own. Other modules explain the cause, and never name a platform's commands.
 */

/** The `--move-aside` argument for data that does not identify its member. */
export const UNKNOWN_MEMBER_ID = 'unknown'

/** The remedy for a conflict with an etcd that another tool runs. No remedy may touch that: it may be Kubernetes's. */
export const FOREIGN_ETCD_HINT =
  'Leave that etcd and its data as they are, and see "Beside another etcd" in docs/existing-etcd.md'

/** Each remedy is an instruction that completes a sentence such as "To fix that, …". It has no final period. */
export interface Remedies {
  /** Starts a member that has its data, and is not running. */
  readonly start: string
  /** Starts etcd again, once the cause of its exit is fixed. */
  readonly restart: string
  /** Finds out why etcd failed. */
  readonly readLog: string
  /** Starts the join API. */
  readonly startServer: string
  /** Checks that certificates are renewed and backups are taken on schedule. */
  readonly checkSync: string
  /** Gives the member another peer URL. */
  readonly move: string
  /** Lifts the member's fence. */
  readonly unfence: string
  /**
   * Joins while there is no data, given a new token.
   * @param options more options for the command, such as `--name m1`
   */
  readonly join: (options?: string) => string
  /** Joins with another minor version of etcd, such as `3.6`. */
  readonly useEtcd: (version: string) => string
  /** Joins as a new member, in place of one that is fenced or has left its cluster. */
  readonly rejoin: (memberId: string | undefined) => string
  /** Joins as a new member, in place of one whose data cannot be used. Says what becomes of that data. */
  readonly replace: (memberId: string | undefined) => string

  // The following are for other nodes too, which are assumed to run on the same platform.

  /** Brings back a cluster that has lost its quorum. */
  readonly recoverQuorum: string
  /** Restarts the members one at a time, which applies new etcd flags. */
  readonly restartMembers: string
  /** Stops nodes, and keeps them from starting again. */
  readonly stopNodes: string
  /** Adds the nodes of a fenced cluster to this one. */
  readonly addFencedNodes: string
}

/** Returns a sentence on how a member that is fenced, or has left its cluster, joins again. */
export function rejoinHint (memberId: string | undefined, remedies: Remedies): string {
  return `To join as a new member, ${remedies.rejoin(memberId)}`
}

/** Tells what happens to the data of a host that joins again as a new member. */
export const OLD_DATA_NOTE = 'the old data is renamed, not deleted'

/** Returns a sentence on how to replace a member whose data cannot be used. */
export function replaceHint (memberId: string | undefined, remedies: Remedies): string {
  return `To join as a new member, ${remedies.replace(memberId)}`
}

/** Returns recovery instructions for a member whose data is corrupt. */
export function corruptDataHint (memberId: string, remedies: Remedies): string {
  return `Check the disk. Only if the other members have quorum, replace this one: ${remedies.replace(memberId)}`
}

/** Returns two sentences on how to give a member another address. */
export function moveHint (remedies: Remedies): string {
  return `To move the member instead, ${remedies.move}. See "The hosts have new addresses" in docs/runbooks.md`
}

/** Says how to finish or abandon a restore that was interrupted after its files were in place. */
export function unfinishedRestoreHint (memberId: string, remedies: Remedies): string {
  return 'To finish it, run the same `lockkeeper restore` command again. If you have chosen another cluster since, ' +
    `${remedies.rejoin(memberId)} instead`
}
