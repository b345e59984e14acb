/** Tells commands that a program runs a member through `lockkeeper/client`, so that their advice fits. */
import { existsSync } from 'node:fs'
import * as durable from '../../lib/durable.ts'
import type { MemberDir } from './directory.ts'

/** An empty file. A command that is still root can look for it without opening another user's files. */
const MARKER_FILE = 'run-by-program'

/** Reports whether a program has made the member's last start. */
export function isRunByProgram (memberDir: MemberDir): boolean {
  return existsSync(memberDir.join(MARKER_FILE))
}

/** Records what makes this start. Never rejects, because a member starts on a full disk too. */
export async function recordRunByProgram (memberDir: MemberDir, isProgram: boolean): Promise<void> {
  if (isRunByProgram(memberDir) === isProgram) return
  const path = memberDir.join(MARKER_FILE)
  const recorded = isProgram ? durable.writeFile(path, '', 0o600) : durable.remove(path)
  await recorded.catch(() => undefined)
}
