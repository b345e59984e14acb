import { openMemberBackend } from '../cluster/node/backend.ts'
import type { Backend } from '../server/backend.ts'
import type { Lifecycle } from '../server/context.ts'
import { environment } from './environment.ts'
import { choosePlatform } from './platform.ts'

/** Opens the backend for the member that Lockkeeper runs on this host. */
export async function openLocalBackend (lifecycle: Lifecycle): Promise<Backend> {
  await environment.requireOwnData()
  return openMemberBackend(lifecycle, choosePlatform)
}
