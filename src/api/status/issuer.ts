/** Checks, before a member is added, that a certificate from etcd's CA will work in this cluster. */
import { X509Certificate } from 'node:crypto'
import { voters } from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { createEtcdHttpClient, isAutoTlsCertificate } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpResult } from '../../etcd/probe/http-client.ts'
import { listLocalUrls, primaryPeerUrl } from '../../lib/etcd.ts'
import { createMemo } from '../../lib/memo.ts'
import { isTlsUrl } from '../../lib/net.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { buildChain, chainsTo, formatName, validateCa, validateNameConstraints } from '../../pki/authority.ts'
import { issueCertificate, MEMBER_PROFILE } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { localNames } from '../../pki/leaf.ts'
import type { ClientCredentials } from '../../pki/tls.ts'

/** Results are cached because waiting joiners repeat their dry runs, which would otherwise put load on etcd. */
const CACHE_TTL_MS = 5_000

export const AUTO_TLS_HINT = 'If the members use --peer-auto-tls, append: -- --peer-auto-tls'
const AUTO_TLS_ERROR = `the members' peer certificates are self-signed by etcd. ${AUTO_TLS_HINT}`
const SEPARATE_CAS_GUIDE = '"Separate CAs for clients and peers" in docs/existing-etcd.md'
const SEPARATE_CAS_ERROR = 'the members use this CA only on their peer ports, so clients would not trust a new ' +
  `member. A server signs with only one CA. Give joiners their own certificates, as ${SEPARATE_CAS_GUIDE} describes`

interface IssuerCheckOptions {
  /** The path of the CA certificate, for messages. */
  readonly caFile: string
  /** Returns the PEM-encoded certificates that this server presents to etcd's client and peer ports. */
  readonly serverCerts: () => readonly string[]
  /** Returns the key pair for the client ports. Omit it in a standalone cluster, which has only one etcd CA. */
  readonly clientCredentials?: (() => ClientCredentials) | undefined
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
export function createIssuerCheck (options: IssuerCheckOptions): IssuerCheck {
  const { caFile } = options
  const memo = createMemo<Promise<string | undefined>>(CACHE_TTL_MS)
  return async (ca, view, host) => {
    const peers = view === undefined ? [] : voters(view).filter(({ peerUrls }) => peerUrls[0]?.startsWith('https:'))
    if (peers.length === 0) return undefined
    const error = await memo(async () => findIssuerError(ca, peers, options), ca.cert) ??
      (host === undefined ? undefined : validateNameConstraints(ca.cert, host, '--peer-url'))
    // The CA then serves only the client ports, so only a joiner has to be told.
    if (error === AUTO_TLS_ERROR && host === undefined) return undefined
    return error && `cannot issue a working member certificate from ${caFile} on the server: ${error}`
  }
}

/**
 * Reports whether the voters are seen to use TLS for which a new member needs a certificate from a CA. Peers with
 * --peer-auto-tls need none, and a peer port that does not respond shows nothing.
 */
export async function needsIssuedCertificates (view: ClusterView): Promise<boolean> {
  if (voters(view).some(({ clientUrls }) => clientUrls.some(isTlsUrl))) return true
  const urls = voters(view).flatMap(({ peerUrls }) => peerUrls.filter(isTlsUrl))
  const responses = await requestVersions(urls, {})
  return responses.some(response => response !== undefined && !usesAutoTls(response))
}

/** Sends a request to each URL on a new connection, whose handshake shows what either side trusts. */
async function requestVersions (
  urls: readonly string[], credentials: ClientCredentials, localUrls?: readonly string[]
): Promise<EtcdHttpResult[]> {
  const client = createEtcdHttpClient(credentials, localUrls)
  return Promise.all(urls.map(async url => client.get(url, '/version', PROBE_TIMEOUT_MS))).finally(client.close)
}

function usesAutoTls (response: EtcdHttpResult): boolean {
  if (response === 'unidentified' || response?.isVerified !== false || response.cert === undefined) return false
  return isAutoTlsCertificate(response.cert)
}

async function findIssuerError (
  ca: CertifiedKey, peers: readonly ObservedMember[], options: IssuerCheckOptions
): Promise<string | undefined> {
  const serverCerts = options.serverCerts()
  const error = validateCa(ca.cert, MEMBER_PROFILE.usages) ?? await probeVoters(ca, peers, options)
  if (error !== undefined || serverCerts.some(cert => chainsTo(cert, ca.cert))) return error
  if (serverCerts.length === 0) {
    return 'this server has no certificate to present to a joiner\'s peer port, so it could not promote the joiner. ' +
      'Set --etcd-peer-cert and --etcd-peer-key to a key pair issued by that CA'
  }
  return 'a joiner would reject this server\'s client certificates, so it could not be promoted. ' +
    'Append their issuer to the CA file, or set --etcd-peer-cert and --etcd-peer-key to a key pair issued by that CA'
}

async function probeVoters (
  ca: CertifiedKey, peers: readonly ObservedMember[], { clientCredentials }: IssuerCheckOptions
): Promise<string | undefined> {
  // An unidentified peer port may belong to another cluster, so probe it only if no voter has been identified.
  const identified = peers.filter(({ peer }) => peer === 'member')
  const targets = identified.length > 0 ? identified : peers.filter(({ peer }) => peer === 'unidentified')
  const testCertificate = await issueCertificate(ca, { ...MEMBER_PROFILE, names: localNames([]) })
  const urls = targets.map(primaryPeerUrl)
  const responses = await requestVersions(urls, { ca: ca.cert, ...testCertificate })
  const error = urls.map((url, index) => handshakeError(url, responses[index])).find(text => text !== undefined)
  if (error !== undefined || clientCredentials === undefined) return error
  return await hasSeparateClientCa(ca, targets, testCertificate, clientCredentials()) ? SEPARATE_CAS_ERROR : undefined
}

/** Reports whether the voters present this CA's certificates to their peers, but only another CA's to their clients. */
async function hasSeparateClientCa (
  ca: CertifiedKey, members: readonly ObservedMember[], peerPair: ClientCredentials, clientPair: ClientCredentials
): Promise<boolean> {
  const clientUrls = members.flatMap(({ localUrl, clientUrls }) => {
    return [localUrl ?? '', ...clientUrls.filter(url => url.startsWith('https:'))].find(isTlsUrl) ?? []
  })
  const onClientPorts = await checkIssuedBy(ca, clientUrls, clientPair, listLocalUrls(members))
  if (onClientPorts.length === 0 || onClientPorts.includes(true)) return false
  // If the peer ports have another CA too, the CA is being replaced, and the operator has added it to every bundle.
  return (await checkIssuedBy(ca, members.map(primaryPeerUrl), peerPair)).includes(true)
}

/** Returns, for each URL that responds, whether its certificate chains to the signing CA or to that CA's issuers. */
async function checkIssuedBy (
  ca: CertifiedKey, urls: readonly string[], { cert, key }: ClientCredentials, localUrls?: readonly string[]
): Promise<boolean[]> {
  const responses = await requestVersions(urls, { ca: buildChain(ca.cert).join(''), cert, key }, localUrls)
  return responses.flatMap(response => {
    return typeof response === 'object' ? response.isVerified || !response.hasUnknownCa : []
  })
}

function handshakeError (url: string, response: EtcdHttpResult): string | undefined {
  if (response === 'unidentified') {
    return `the member at ${url} rejected a test certificate. ` +
      `If its two ports have different CAs, neither CA works here: see ${SEPARATE_CAS_GUIDE}. ` +
      'Otherwise use a CA from that member\'s --peer-trusted-ca-file. If its --peer-cert-allowed-cn excludes ' +
      `${MEMBER_PROFILE.commonName}, give joiners their own certificates, ` +
      'as "Using your own CA" in docs/existing-etcd.md describes'
  }
  if (response?.isVerified !== false || !response.hasUnknownCa || response.cert === undefined) return undefined
  if (usesAutoTls(response)) return AUTO_TLS_ERROR
  const { issuer } = new X509Certificate(response.cert)
  return `a joiner would not trust the member at ${url}, whose certificate was issued by "${formatName(issuer)}". ` +
    'Append that issuer to the CA file'
}
