/** What a member reports on whether it can take part in a rotation. */
import { realpathSync } from 'node:fs'
import { dirname } from 'node:path'
import type { MemberDir } from '../state/directory.ts'
import { readEnvFile } from '../state/env-file.ts'

/** The field in a member's report of its flags that says whether it can take part. */
export const READINESS_FIELD = 'rotation'

const TLS_FILE_FLAG = /(?:^|-)(?:ca|cert|key)-file$/

/** Returns an etcd flag that names a TLS file of the operator's. The member's progress would not be its etcd's. */
export async function findUnmanagedFlag (memberDir: MemberDir): Promise<string | undefined> {
  const flags = await readEnvFile(memberDir.lastGoodFile) ?? []
  const pkiDir = realpathSync(memberDir.join('pki'))
  const isManaged = (path: string): boolean => path === '' || realpathSync(dirname(path)) === pkiDir
  return [...flags].find(([name, path]) => TLS_FILE_FLAG.test(name) && !isManaged(path))?.[0]
}

/** Returns the value of {@link READINESS_FIELD} for a standalone member. Never rejects. */
export async function reportReadiness (memberDir: MemberDir): Promise<'ready' | 'unmanaged'> {
  return findUnmanagedFlag(memberDir).then(flag => flag === undefined ? 'ready' : 'unmanaged', () => 'unmanaged')
}
