/** The options with which a member's processes connect to etcd's client port. */
import { recordEvent } from '../../admission/state/history.ts'
import type { Action } from '../../admission/state/history.ts'
import { loadEtcdOptions, withEtcd } from '../../etcd/connect.ts'
import type { EtcdConnection, EtcdOptions } from '../../etcd/connect.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import type { ActiveMember } from '../state/member-file.ts'

type MemberAccess = Pick<ActiveMember, 'node' | 'clusterId' | 'etcd'>

/**
 * Returns the options for a member's own etcd, bound to its cluster. Other fields in the state file, such as a password
 * file, are ignored.
 * @throws UsageError if the member's certificate cannot be read
 */
export async function loadMemberOptions (
  { node, clusterId, etcd: { endpoint, ca, cert, key } }: MemberAccess
): Promise<EtcdOptions> {
  return loadEtcdOptions({ endpoints: [endpoint], ca, cert, key }, { node, clusterId })
}

/** Connects to a member's etcd with the certificate that it has now. */
export async function withMemberEtcd<T> (member: MemberAccess, work: (etcd: EtcdConnection) => Promise<T>): Promise<T> {
  return withEtcd(await loadMemberOptions(member), work)
}

/** Adds to the history that this process's user has done something to a member. Ignores every failure. */
export async function recordMemberEvent (member: MemberAccess, action: Action): Promise<void> {
  const event = { actor: describeInvoker(), action, subject: member.node }
  await withMemberEtcd(member, async ({ store }) => recordEvent(store, event)).catch(() => undefined)
}

/** Returns the options for a PEM CA and a client certificate that exist only in memory. */
export function toEtcdOptions (
  endpoints: readonly string[], expected: EtcdOptions['expected'], caCert: string, { cert, key }: CertifiedKey
): EtcdOptions {
  const credentials = { ca: Buffer.from(caCert), cert: Buffer.from(cert), key: Buffer.from(key) }
  return { endpoints, expected, credentials, peerCredentials: credentials }
}
