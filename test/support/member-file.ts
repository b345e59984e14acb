import type { MemberDir } from '../../src/member/state/directory.ts'
import { updateMember } from '../../src/member/state/member-file.ts'
import type { MemberFile } from '../../src/member/state/member-file.ts'

/** Replaces a member's state file. */
export async function writeMemberFile (memberDir: MemberDir, member: MemberFile): Promise<void> {
  await updateMember(memberDir, () => member)
}
