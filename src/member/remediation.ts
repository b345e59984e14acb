/** Instructions for replacing a member whose data can no longer be used. */

/** The `--move-aside` argument for data that does not identify its member. */
export const UNKNOWN_MEMBER_ID = 'unknown'

/** The `lockkeeper` subcommand with which an operator rejoins this host. */
export type RejoinCommand = 'join' | 'install member'

/** Returns a sentence that explains how to rejoin as a new member. */
export function moveAsideHint (memberId: string | undefined, command: RejoinCommand): string {
  return 'To join as a new member, run ' +
    `\`lockkeeper ${command} --move-aside ${memberId ?? UNKNOWN_MEMBER_ID} TOKEN\` ` +
    '(the old data is renamed, not deleted)'
}

/** Returns recovery instructions for a member whose data is corrupt. */
export function rejoinRemediation (memberId: string, command: RejoinCommand): string {
  return 'If the other members have quorum, replace this one: ' +
    `run \`lockkeeper ${command} --move-aside ${memberId} TOKEN\` with the same options as before ` +
    '(the old data is renamed, not deleted). Otherwise restore a backup (docs/backup.md)'
}
