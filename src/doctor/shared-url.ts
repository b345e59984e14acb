/** Checks the external URL for `doctor` and `status`. */
import type { ClusterView } from '../admission/rules/types.ts'
import { resolveSettings } from '../config/settings.ts'
import { hexId, memberId } from '../lib/etcd.ts'
import type { Finding } from '../status/findings.ts'
import { diagnoseNamesake, findNamesakes } from '../status/shared-url.ts'
import { omitUnsafeUrl } from '../tokens/servers.ts'
import type { DoctorContext } from './context.ts'

type HostState = Pick<DoctorContext, 'node' | 'credentials'>

/**
 * Returns the external URL that this host's tokens name.
 * @param ca the PEM CA that verifies the servers
 */
export function findExternalUrl ({ node, credentials }: HostState, view: ClusterView, ca: string): string | undefined {
  const stored = omitUnsafeUrl(view.settings, ca, credentials.ca?.toString())
  return node?.overrides['external-url'] ?? resolveSettings(stored, node?.standalone === true)['external-url']
}

/** Reports the other clusters behind the external URL, if this one has quorum. */
export async function checkSharedUrl (host: HostState, view: ClusterView, timeoutMs: number): Promise<Finding[]> {
  const ca = view.stale ? undefined : await host.node?.readServerCa()
  if (ca === undefined) return []
  const url = findExternalUrl(host, view, ca)
  if (url === undefined) return []
  const query = { url, ca, clusterId: hexId(memberId(view.clusterId)) }
  return (await findNamesakes(query, timeoutMs)).map(namesake => diagnoseNamesake(query, namesake))
}
