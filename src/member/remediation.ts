/** Instructions for replacing a member whose data can no longer be used. */
import { quoteShellArg } from '../lib/sanitize.ts'
import { findPod, formatReplacePod } from './kubernetes/pod.ts'

/** The `--move-aside` argument for data that does not identify its member. */
export const UNKNOWN_MEMBER_ID = 'unknown'

/** The `lockkeeper` subcommand with which an operator rejoins this host. */
export type RejoinCommand = `join --data-dir ${string}` | 'install member'

/** Returns the `join` command for the member in a directory. Without --data-dir, it might create another member. */
export function joinCommandFor (dataDir: string): RejoinCommand {
  return `join --data-dir ${quoteShellArg(dataDir)}`
}

/** Returns a sentence that explains how to rejoin as a new member. */
export function rejoinHint (memberId: string | undefined, command: RejoinCommand): string {
  return `To join as a new member, run ${formatRejoin(memberId, command)} (${describeOldData()})`
}

/** Returns recovery instructions for a member whose data is corrupt. */
export function rejoinRemediation (memberId: string, command: RejoinCommand): string {
  return 'If the other members have quorum, replace this one: ' +
    `run ${formatRejoin(memberId, command)}${findPod() === undefined ? ' with the same options as before' : ''} ` +
    `(${describeOldData()}). Otherwise restore a backup (docs/backup.md)`
}

/** Formats the command that rejoins. `join` needs the member ID, because a service manager may repeat its options. */
export function formatRejoin (memberId: string | undefined, command: RejoinCommand): string {
  const pod = findPod()
  if (pod !== undefined) return formatReplacePod(pod)
  const option = command === 'install member' ? '--rejoin' : `--move-aside ${memberId ?? UNKNOWN_MEMBER_ID}`
  return `\`lockkeeper ${command} ${option} --token-file -\``
}

function describeOldData (): string {
  return findPod() === undefined ? 'the old data is renamed, not deleted' : 'this deletes its data'
}
