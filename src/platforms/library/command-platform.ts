/** A member of `lockkeeper/client`, as a command sees it. */
import type { Platform } from '../../member/platform.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { foregroundPlatform } from '../process/platform.ts'
import { libraryPlatform } from './platform.ts'

/** Returns a platform that acts as that of `lockkeeper join` does, but whose remedies fit a program. */
export function libraryCommandPlatform (memberDir: MemberDir): Platform {
  const platform = libraryPlatform(memberDir)
  return { ...platform, ...foregroundPlatform(memberDir, platform.remedies) }
}
