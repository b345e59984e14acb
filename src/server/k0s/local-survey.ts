import type { ClusterView } from '../../admission/rules/types.ts'
import { identifyApi } from '../../api/client/identify.ts'
import type { ProtectionStatus } from '../../api/schemas/schemas.ts'
import type { ServerFile } from '../server-file.ts'
import { readIdentity } from './identity.ts'
import { surveyControllers } from './survey.ts'

/** Surveys the k0s controllers, even if the local server is down. Returns undefined for a server without --k0s. */
export async function readProtection (
  server: ServerFile | undefined, view: ClusterView | undefined
): Promise<ProtectionStatus | undefined> {
  if (server?.k0s === undefined) return undefined
  // Skip TLS verification, because a custom certificate may be valid only for the load balancer.
  const api = await identifyApi(server.localUrl)
  const isServerRunning = api.ok && api.responder === 'lockkeeper'
  const identity = await readIdentity(server.k0s, async () => view)
  return surveyControllers(server.k0s, view, { isServerRunning, identity: identity.kind })
}
