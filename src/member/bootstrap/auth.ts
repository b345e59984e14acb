/**
 * Prepares a standalone cluster for `etcdctl auth enable`. etcd takes the user from a client certificate's common name,
 * so Lockkeeper keeps working if the name in the members' peer certificates has the root role.
 */
import type { EtcdResult } from '../../admission/ports.ts'
import { withEtcd } from '../../etcd/connect.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import { issueCertificate, MEMBER_PROFILE } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { toEtcdOptions } from '../etcd/access.ts'

const CALL_OPTIONS = { timeoutMs: 10_000 }
const USER_EXISTS_ERROR = 'etcdserver: user name already exists'

/**
 * Gives the members' user the root role, creating it if necessary. Idempotent.
 *
 * This creates neither the root user nor the root role. `etcdctl auth enable` fails if that role already exists.
 */
export async function provisionMemberUser (url: string, ca: CertifiedKey): Promise<EtcdResult<unknown>> {
  const { commonName: user } = MEMBER_PROFILE
  return asRoot(url, ca, async ({ client }) => {
    const added = await client.unary('Auth.UserAdd', { name: user, options: { no_password: true } }, CALL_OPTIONS)
    if (!added.ok && added.failure.message !== USER_EXISTS_ERROR) return added
    return client.unary('Auth.UserGrantRole', { user, role: 'root' }, CALL_OPTIONS)
  })
}

/** Disables authentication, without root's password. Idempotent. */
export async function disableAuth (url: string, ca: CertifiedKey): Promise<EtcdResult<unknown>> {
  return asRoot(url, ca, async ({ client }) => client.unary('Auth.AuthDisable', {}, CALL_OPTIONS))
}

/** The root user exists whenever authentication is enabled. */
async function asRoot<T> (url: string, ca: CertifiedKey, action: (etcd: EtcdConnection) => Promise<T>): Promise<T> {
  const root = await issueCertificate(ca, { commonName: 'root', usages: ['client'], names: [] })
  return withEtcd(toEtcdOptions([url], ca.cert, root), action)
}
