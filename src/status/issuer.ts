/** Checks, before a member is added, that a certificate from etcd's CA will work in this cluster. */
import { X509Certificate } from 'node:crypto'
import { voters } from '../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../admission/rules/types.ts'
import { createEtcdHttpClient } from '../etcd/probe/http-client.ts'
import type { EtcdHttpResult } from '../etcd/probe/http-client.ts'
import { PROBE_TIMEOUT_MS } from '../lib/timeouts.ts'
import { chainsTo, formatName, validateCa, validateNameConstraints } from '../pki/authority.ts'
import { issueCertificate, MEMBER_PROFILE } from '../pki/certificates.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { localNames } from '../pki/leaf.ts'

/** Results are cached because waiting joiners repeat their dry runs, which would otherwise put load on etcd. */
const CACHE_TTL_MS = 5_000

export const AUTO_TLS_HINT = 'If the members use --peer-auto-tls, append: -- --peer-auto-tls'
const AUTO_TLS_ERROR = `the members' peer certificates are self-signed by etcd. ${AUTO_TLS_HINT}`
/** The subject and issuer of the certificates that etcd generates (`transport.SelfCert`, 3.4 to 3.7). */
const AUTO_TLS_NAME = 'O=etcd'

export interface IssuerCheckOptions {
  /** The path of the CA certificate, for messages. */
  readonly caFile: string
  /** Returns the PEM-encoded certificates that this server presents to etcd's client and peer ports. */
  readonly serverCerts: () => readonly string[]
}

/**
 * Returns an error message with a remediation if a joiner's certificate would not work.
 * @param host the host of the joiner's peer URL, if known
 */
export type IssuerCheck = (
  ca: CertifiedKey, view: ClusterView | undefined, host?: string
) => Promise<string | undefined>

/**
 * Creates a check that validates the CA, then issues a throwaway member certificate and presents it to each voter.
 * Only a handshake reveals what a voter trusts. A voter that does not respond is not an error here.
 */
export function createIssuerCheck ({ caFile, serverCerts }: IssuerCheckOptions): IssuerCheck {
  let cached: { cert: string, expiresAtMs: number, error: Promise<string | undefined> } | undefined
  return async (ca, view, host) => {
    const peers = view === undefined ? [] : voters(view).filter(({ peerUrls }) => peerUrls[0]?.startsWith('https:'))
    if (peers.length === 0) return undefined
    if (cached?.cert !== ca.cert || performance.now() > cached.expiresAtMs) {
      const expiresAtMs = performance.now() + CACHE_TTL_MS
      cached = { cert: ca.cert, expiresAtMs, error: findIssuerError(ca, peers, serverCerts()) }
    }
    const error = await cached.error ??
      (host === undefined ? undefined : validateNameConstraints(ca.cert, host, '--peer-url'))
    // The CA then serves only the client ports, so only a joiner has to be told.
    if (error === AUTO_TLS_ERROR && host === undefined) return undefined
    return error && `cannot issue a working member certificate from ${caFile} on the server: ${error}`
  }
}

async function findIssuerError (
  ca: CertifiedKey, peers: readonly ObservedMember[], serverCerts: readonly string[]
): Promise<string | undefined> {
  const error = validateCa(ca.cert, MEMBER_PROFILE.usages) ?? await probeVoters(ca, peers)
  if (error !== undefined || serverCerts.some(cert => chainsTo(cert, ca.cert))) return error
  return 'a joiner would reject this server\'s client certificates, so it could not be promoted. ' +
    'Append their issuer to the CA file, or set --etcd-peer-cert and --etcd-peer-key to a key pair issued by that CA'
}

async function probeVoters (ca: CertifiedKey, peers: readonly ObservedMember[]): Promise<string | undefined> {
  // An unidentified peer port may belong to another cluster, so probe it only if no voter has been identified.
  const identified = peers.filter(({ peer }) => peer === 'member')
  const targets = identified.length > 0 ? identified : peers.filter(({ peer }) => peer === 'unidentified')
  const testCertificate = await issueCertificate(ca, { ...MEMBER_PROFILE, names: localNames([]) })
  const client = createEtcdHttpClient({ ca: ca.cert, ...testCertificate })
  try {
    const errors = await Promise.all(targets.map(async ({ peerUrls: [url = ''] }) => {
      return handshakeError(url, await client.get(url, '/version', PROBE_TIMEOUT_MS))
    }))
    return errors.find(error => error !== undefined)
  } finally {
    client.close()
  }
}

function handshakeError (url: string, response: EtcdHttpResult): string | undefined {
  if (response === 'unidentified') {
    return `the member at ${url} rejected a test certificate. ` +
      'Use a CA from that member\'s --peer-trusted-ca-file. If the member sets --peer-cert-allowed-cn, ' +
      `allow ${MEMBER_PROFILE.commonName}. Alternatively, give joiners their own certificates with --cert-dir`
  }
  if (response?.isVerified !== false || !response.hasUnknownCa || response.cert === undefined) return undefined
  const { subject, issuer } = new X509Certificate(response.cert)
  if (subject === AUTO_TLS_NAME && issuer === AUTO_TLS_NAME) return AUTO_TLS_ERROR
  return `a joiner would not trust the member at ${url}, whose certificate was issued by "${formatName(issuer)}". ` +
    'Append that issuer to the CA file'
}
