/** Appends entries to a member's state file, once all writers have started. Arguments: DIR NAME WRITERS COUNT. */
import { pollUntil } from '../../../src/lib/poll.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { readMemberFile, updateMember } from '../../../src/member/state/member-file.ts'

const [path = '', name = '', writers, count] = process.argv.slice(2)
const memberDir = new MemberDir(path)

async function append (entry: string): Promise<void> {
  await updateMember(memberDir, member => member && { ...member, retiredCas: [...member.retiredCas ?? [], entry] })
}

await append(name)
const haveAllStarted = async (): Promise<boolean> =>
  ((await readMemberFile(memberDir))?.retiredCas?.length ?? 0) >= Number(writers)
await pollUntil(haveAllStarted, { intervalMs: 10, timeoutMs: 120_000 })
for (let index = 0; index < Number(count); index++) await append(`${name}${index}`)
