/** Checks that a new member's keys suit the cipher suites of TLS 1.2, each of which needs one type of key. */
import { X509Certificate } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import type { EtcdFlags, PortTls } from '../../../etcd/flags.ts'
import type { DryRunBody } from '../../api/response-schemas.ts'
import { MemberUsageError } from '../../errors.ts'
import type { MemberConfig } from '../../etcd/config.ts'

type Flags = Readonly<Record<string, string>>

/**
 * Refuses a member that would have a key for which it, or its peers, allow no cipher suite.
 * @throws MemberUsageError with the code `CipherSuitesUnusable`
 */
export async function checkCipherSuites (config: MemberConfig, { accessFlags = [] }: DryRunBody): Promise<void> {
  const { peerUrl, listenClientUrls, peerTls, clientTls, extraFlags } = config
  if (!needsRsaKeys(extraFlags.values, accessFlags.map(({ flags }) => flags))) return
  const ports = [{ urls: [peerUrl], tls: peerTls }, { urls: listenClientUrls, tls: clientTls }]
  for (const { urls, tls } of ports) {
    if (!urls.some(url => url.startsWith('https:')) || await hasRsaKey(tls)) continue
    throw new MemberUsageError('CipherSuitesUnusable', 'cannot join: --cipher-suites allows only RSA keys, and this ' +
      'member would have an ECDSA key, so every handshake in TLS 1.2 would fail',
    { hint: 'Provide certificates with RSA keys in --cert-dir' })
  }
}

/**
 * Reports whether only RSA keys work for a new member.
 * @param members the access flags of the other members. The new one needs their suites, unless it names its own.
 */
export function needsRsaKeys (own: EtcdFlags, members: readonly Flags[]): boolean {
  const restrictive = members.filter(flags => allowsOnlyRsa(flags['cipher-suites']))
  const ownSuites = own.get('cipher-suites')
  if (ownSuites === undefined) return restrictive.length > 0
  // TLS 1.3 ignores the list.
  return allowsOnlyRsa(ownSuites) || restrictive.some(flags => flags['tls-max-version'] === 'TLS1.2')
}

function allowsOnlyRsa (suites = ''): boolean {
  return suites.includes('_RSA_') && !suites.includes('_ECDSA_')
}

/** Without a certificate file, Lockkeeper or etcd generates the key, and both use ECDSA. */
async function hasRsaKey ({ cert }: PortTls): Promise<boolean> {
  return cert !== undefined && new X509Certificate(await readFile(cert)).publicKey.asymmetricKeyType === 'rsa'
}
