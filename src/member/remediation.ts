/** Instructions for replacing a member whose data can no longer be used. */

/** The `--move-aside` argument for data that does not identify its member. */
export const UNKNOWN_MEMBER_ID = 'unknown'

/** The `lockkeeper` subcommand with which an operator rejoins this host. */
export type RejoinCommand = 'join' | 'install member'

/** Returns a sentence that explains how to rejoin as a new member. */
export function rejoinHint (memberId: string | undefined, command: RejoinCommand): string {
  return `To join as a new member, run ${formatRejoin(memberId, command)} (the old data is renamed, not deleted)`
}

/** Returns recovery instructions for a member whose data is corrupt. */
export function rejoinRemediation (memberId: string, command: RejoinCommand): string {
  return 'If the other members have quorum, replace this one: ' +
    `run ${formatRejoin(memberId, command)} with the same options as before ` +
    '(the old data is renamed, not deleted). Otherwise restore a backup (docs/backup.md)'
}

/** `join` needs the member ID, because a service manager may repeat its options on every start. */
function formatRejoin (memberId: string | undefined, command: RejoinCommand): string {
  const option = command === 'join' ? `--move-aside ${memberId ?? UNKNOWN_MEMBER_ID}` : '--rejoin'
  return `\`lockkeeper ${command} ${option} --token-file -\``
}
