/** Recovery instructions for a joined member whose etcd data is damaged. */
import { moveAsideId } from './state-file.ts'
import type { MemberFile } from './state-file.ts'

/** Returns instructions for replacing the member with the given command. */
export function rejoinRemediation (member: MemberFile | undefined, command: 'join' | 'install member'): string {
  return 'If the other members have quorum, replace this one: ' +
    `run \`lockkeeper ${command} --move-aside ${moveAsideId(member)} TOKEN\` with the same options as before ` +
    '(the old data is renamed, not deleted). Otherwise restore a backup (docs/backup.md)'
}
