/** The options with which a member's processes connect to etcd's client port. */
import { loadEtcdOptions } from '../../etcd/connect.ts'
import type { EtcdConnection, EtcdOptions } from '../../etcd/connect.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { JoinError } from '../errors.ts'
import type { ActiveMember, AdmittedMember } from '../state/member-file.ts'

/**
 * Returns the options for a member's own etcd. Other fields in the state file, such as a password file, are ignored.
 * @throws UsageError if the member's certificate cannot be read
 */
export async function loadMemberOptions ({ endpoint, ca, cert, key }: ActiveMember['etcd']): Promise<EtcdOptions> {
  return loadEtcdOptions({ endpoints: [endpoint], ca, cert, key })
}

/**
 * Checks that an etcd is not in another cluster than a member. Another etcd can take a stopped member's client port,
 * and without TLS, or with a shared CA, the connection succeeds. An etcd that does not respond passes.
 * @throws JoinError with the code `ClusterIdMismatch`
 */
export async function rejectOtherCluster (
  { membership, client }: EtcdConnection, { node, clusterId }: AdmittedMember
): Promise<void> {
  const list = await membership.readLocal({ timeoutMs: READ_TIMEOUT_MS })
  const foundId = list.ok ? hexId(memberId(list.value.clusterId)) : undefined
  if (foundId === undefined || foundId === clusterId) return
  throw new JoinError('ClusterIdMismatch', `cannot use etcd at ${client.preferred().url}: it is in cluster ` +
    `${foundId}, but ${node} is a member of cluster ${clusterId}. Start ${node}, or use another node`)
}

/** Returns the options for a PEM CA and a client certificate that exist only in memory. */
export function toEtcdOptions (endpoints: readonly string[], caCert: string, { cert, key }: CertifiedKey): EtcdOptions {
  const credentials = { ca: Buffer.from(caCert), cert: Buffer.from(cert), key: Buffer.from(key) }
  return { endpoints, credentials, peerCredentials: credentials }
}
