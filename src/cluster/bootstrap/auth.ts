/**
 * Prepares a standalone cluster for `etcdctl auth enable`. etcd takes the user from a client certificate's common name,
 * so Lockkeeper keeps working if the name in the members' peer certificates has the root role.
 */
import { AUTH_DISABLED_ERROR } from '../../etcd/client/endpoint.ts'
import { withEtcd } from '../../etcd/connect.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import type { EtcdResult } from '../../lib/etcd.ts'
import { toEtcdOptions } from '../../member/etcd/access.ts'
import { issueCertificate, MEMBER_PROFILE } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'

/** etcd hashes a password with bcrypt, which takes seconds on a busy host. */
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

/**
 * Enables authentication, and sets root's password. Idempotent. A password that works is not set again, because that
 * would end the clients' sessions.
 * @param onDisabled is called if etcd reports that authentication is disabled. Only then is it enabled.
 */
export async function enableAuth (
  url: string, ca: CertifiedKey, password: string, onDisabled?: () => void
): Promise<EtcdResult<unknown>> {
  const root = { name: 'root', password }
  return asRoot(url, ca, async ({ client }) => {
    const login = await client.unary('Auth.Authenticate', root, CALL_OPTIONS)
    // etcd cannot give a password to a user that was created without one.
    if (login.ok || login.failure.message.includes('no password user')) return login
    const isDisabled = login.failure.message === AUTH_DISABLED_ERROR
    if (isDisabled) onDisabled?.()
    let set = await client.unary('Auth.UserAdd', { ...root, options: { no_password: false } }, CALL_OPTIONS)
    if (!set.ok && set.failure.message === USER_EXISTS_ERROR) {
      set = await client.unary('Auth.UserChangePassword', root, CALL_OPTIONS)
    }
    if (!set.ok) return set
    const granted = await client.unary('Auth.UserGrantRole', { user: root.name, role: 'root' }, CALL_OPTIONS)
    if (!granted.ok) return granted
    if (isDisabled) {
      const enabled = await client.unary('Auth.AuthEnable', {}, CALL_OPTIONS)
      if (!enabled.ok) return enabled
    }
    return client.unary('Auth.Authenticate', root, CALL_OPTIONS)
  })
}

/** Disables authentication, without root's password. Idempotent. */
export async function disableAuth (url: string, ca: CertifiedKey): Promise<EtcdResult<unknown>> {
  return asRoot(url, ca, async ({ client }) => client.unary('Auth.AuthDisable', {}, CALL_OPTIONS))
}

/** The root user exists whenever authentication is enabled. */
async function asRoot<T> (url: string, ca: CertifiedKey, action: (etcd: EtcdConnection) => Promise<T>): Promise<T> {
  const root = await issueCertificate(ca, { commonName: 'root', usages: ['client'], names: [] })
  return withEtcd(toEtcdOptions([url], 'private', ca.cert, root), action)
}
