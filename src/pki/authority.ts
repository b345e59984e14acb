/**
 * Inspects CA certificates, following Go's crypto/x509, which etcd uses. A bundle is a PEM file of trusted
 * certificates. If a bundle is used for signing, the signing certificate comes first.
 */
import { X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import { AsnConvert } from '@peculiar/asn1-schema'
import * as asn1 from '@peculiar/asn1-x509'
import { containsAddress, createAddressSet, normalizeHost } from '../lib/net.ts'
import { hasSupportedKey, isSamePublicKey, MIN_RSA_BITS } from './key-types.ts'
import { parseBundle } from './pem.ts'
import { expiresAfter } from './validity.ts'

export type Usage = 'server' | 'client'

/** Extended key usages (RFC 5280, 4.2.1.12). */
export const USAGE_OIDS = { server: '1.3.6.1.5.5.7.3.1', client: '1.3.6.1.5.5.7.3.2' } as const

/** Exceeds any real chain length. Bounds the work on hostile input and on cycles of cross-signed CAs. */
const MAX_CHAIN_LENGTH = 10

/** Returns the first certificate of a PEM file, followed by as many of its issuers as the file contains. */
export function buildChain (bundle: string): X509Certificate[] {
  const [first, ...rest] = parseBundle(bundle)
  const chain: X509Certificate[] = []
  for (let next = first; next !== undefined && chain.length < MAX_CHAIN_LENGTH;) {
    const subject = next
    chain.push(subject)
    next = rest.find(issuer => !chain.includes(issuer) && isSignedBy(subject, issuer))
  }
  return chain
}

/** Checks issuer name and signature. Go, unlike OpenSSL, does not require the key IDs to match. */
export function isSignedBy (subject: X509Certificate, issuer: X509Certificate): boolean {
  return subject.issuer === issuer.subject && subject.verify(issuer.publicKey)
}

/** Returns the PEM intermediates that must accompany this CA's leaf certificates if peers trust only a root. */
export function extractIntermediates (bundle: string): string {
  const intermediates = listIssuers(bundle).filter(cert => !isSignedBy(cert, cert))
  return [...new Set(intermediates.map(String))].join('')
}

/**
 * Lists the CAs above a leaf of this CA. If the bundle has a cross-certificate of the CA, its chain comes first,
 * because OpenSSL tries only one.
 */
function listIssuers (bundle: string): X509Certificate[] {
  const [ca, ...others] = parseBundle(bundle)
  if (ca === undefined) return []
  const cross = others.find(cert => cert.issuer !== ca.issuer && isSameCa(String(cert), String(ca)))
  const crossChain = cross === undefined ? [] : buildChain([cross, ...others.filter(cert => cert !== cross)].join(''))
  return [...crossChain, ...buildChain(bundle)]
}

/** Reports whether a PEM bundle begins with a self-signed certificate. */
export function isRootCa (bundle: string): boolean {
  const [ca] = parseBundle(bundle)
  return ca !== undefined && isSignedBy(ca, ca)
}

/**
 * Reports whether a certificate chains to a CA in the bundle. Ignores validity periods and constraints.
 * @param cert a PEM certificate, optionally followed by intermediates
 */
export function chainsTo (cert: string, bundle: string): boolean {
  const anchors = parseBundle(bundle)
  return buildChain(cert).some(link => anchors.some(anchor => link.raw.equals(anchor.raw) || isSignedBy(link, anchor)))
}

/** Reports whether a PEM file contains the whole chain of its first certificate, up to a self-signed one. */
export function includesRoot (bundle: string): boolean {
  const roots = parseBundle(bundle).filter(cert => isSignedBy(cert, cert))
  return chainsTo(bundle, roots.join(''))
}

/** Reports whether both Go and OpenSSL recognize a CA in the bundle as the direct issuer of a PEM certificate. */
export function isIssuedBy (cert: string, bundle: string): boolean {
  const leaf = new X509Certificate(cert)
  return parseBundle(bundle).some(ca => leaf.checkIssued(ca) && isSignedBy(leaf, ca))
}

/** Reports whether two PEM bundles begin with the same CA, which either may have renewed. */
export function isSameCa (bundle: string, otherBundle: string): boolean {
  const [ca] = parseBundle(bundle)
  const [other] = parseBundle(otherBundle)
  if (ca === undefined || other === undefined) return bundle === otherBundle
  return ca.subject === other.subject && isSamePublicKey(ca.publicKey, other.publicKey)
}

/** Reports whether either of two PEM bundles trusts the CA with which the other begins. */
export function areRelatedCas (bundle: string, otherBundle: string): boolean {
  return isSameCa(bundle, otherBundle) || chainsTo(bundle, otherBundle) || chainsTo(otherBundle, bundle)
}

/** Returns the PEM bundle `given`, unless `known` is a renewed version of its CA. */
export function preferRenewed (known: string | undefined, given: string): string {
  if (known === undefined || known === given) return given
  return isSameCa(known, given) && expiresAfter(known, given) ? known : given
}

/** Returns the CA in a bundle that signed a PEM certificate. Of several, returns the one that expires last. */
export function findIssuer (cert: string, bundle: string): string | undefined {
  const chain = buildChain(cert)
  const issuers = parseBundle(bundle).filter(ca => chain.some(link => isSignedBy(link, ca)))
  return issuers.sort((a, b) => Date.parse(b.validTo) - Date.parse(a.validTo))[0]?.toString()
}

/** Returns a CA's subject key ID in hexadecimal, or undefined if it has none. */
export function subjectKeyId (ca: X509Certificate): string | undefined {
  const id = parseExtension(ca, asn1.id_ce_subjectKeyIdentifier, asn1.SubjectKeyIdentifier)
  return id && Buffer.from(id.buffer).toString('hex')
}

/** Returns the key ID of a certificate's issuer in hexadecimal, or undefined if the certificate does not state it. */
export function authorityKeyId (cert: X509Certificate): string | undefined {
  const id = parseExtension(cert, asn1.id_ce_authorityKeyIdentifier, asn1.AuthorityKeyIdentifier)?.keyIdentifier
  return id && Buffer.from(id.buffer).toString('hex')
}

/** Returns how many intermediates a CA allows below itself, or Infinity. */
export function maxPathLength (ca: X509Certificate): number {
  return parseExtension(ca, asn1.id_ce_basicConstraints, asn1.BasicConstraints)?.pathLenConstraint ?? Infinity
}

/** Reports whether a certificate's extended key usage allows `usage`. Without the extension, all are allowed. */
export function allowsUsage (cert: X509Certificate, usage: Usage): boolean {
  const oids = cert.keyUsage as readonly string[] | undefined
  return oids === undefined || oids.includes(USAGE_OIDS[usage]) || oids.includes(asn1.anyExtendedKeyUsage)
}

/**
 * Checks that a CA can currently issue a valid certificate for the given usages.
 * @returns an error message with the CA's subject and a remedy, or undefined if the CA is usable
 */
export function validateCa (bundle: string, usages: readonly Usage[]): string | undefined {
  const ca = new X509Certificate(bundle)
  const name = `the CA certificate "${formatName(ca.subject)}"`
  if (Date.now() > Date.parse(ca.validTo)) return `${name} expired on ${ca.validTo}. Renew it`
  if (Date.now() < Date.parse(ca.validFrom)) return `${name} is not valid before ${ca.validFrom}. Check the clock`
  // Version 1 certificates have no extensions, and Go accepts them as CAs.
  if (!ca.ca && parseExtensions(ca).length > 0) {
    return `${name} cannot sign certificates. Use one with CA:TRUE and the key usage keyCertSign`
  }
  if (!hasSupportedKey(ca)) {
    return `${name} has an unsupported key. Use RSA with at least ${MIN_RSA_BITS} bits, Ed25519, ` +
      'or ECDSA with P-256, P-384 or P-521'
  }
  const missing = usages.find(usage => !allowsUsage(ca, usage))
  return missing && `${name} lacks the extended key usage ${missing}Auth. Reissue it with that usage`
}

/** Formats a certificate's subject or issuer on one line. Node reports an empty name as undefined. */
export function formatName (name = ''): string {
  return name.replaceAll('\n', ', ')
}

/**
 * Returns a predicate for the DNS names and IP addresses that a CA's name constraints permit (RFC 5280, 4.2.1.10).
 * A single forbidden name, such as `localhost`, invalidates the whole certificate.
 */
export function permittedBy (bundle: string): (name: string) => boolean {
  const constraints = listIssuers(bundle).flatMap(ca => {
    return parseExtension(ca, asn1.id_ce_nameConstraints, asn1.NameConstraints) ?? []
  })
  return name => constraints.every(({ permittedSubtrees, excludedSubtrees }) => {
    const permitted = matchSubtrees(normalizeHost(name), permittedSubtrees)
    const excluded = matchSubtrees(normalizeHost(name), excludedSubtrees)
    return (permitted.length === 0 || permitted.includes(true)) && !excluded.includes(true)
  })
}

/**
 * Checks that a CA's name constraints permit a host.
 * @param option the flag that sets the host
 * @returns an error message with a remedy, or undefined if the host is permitted
 */
export function validateNameConstraints (bundle: string, host: string, option: string): string | undefined {
  if (permittedBy(bundle)(host)) return undefined
  return `the CA's name constraints do not permit ${host}. Choose a permitted name or address with ${option}`
}

/** Returns one result per subtree of the same type as `name`. Subtrees of other types do not constrain it. */
function matchSubtrees (name: string, subtrees: readonly asn1.GeneralSubtree[] = []): boolean[] {
  return [...subtrees].flatMap(({ base: { iPAddress: range, dNSName } }) => {
    if (isIP(name) !== 0) {
      if (range === undefined) return []
      return range.includes(':') === name.includes(':') && containsAddress(createAddressSet([range]), name)
    }
    const domain = dNSName?.toLowerCase()
    if (domain === undefined) return []
    // A leading dot matches subdomains only.
    return domain === '' || name === domain || name.endsWith(domain.startsWith('.') ? domain : `.${domain}`)
  })
}

/** Returns a certificate's extensions, without parsing their values. */
export function parseExtensions (cert: X509Certificate): readonly asn1.Extension[] {
  return AsnConvert.parse(cert.raw, asn1.Certificate).tbsCertificate.extensions ?? []
}

/** Parses one extension only. @peculiar/x509 parses them all, and throws on name types that it does not know. */
function parseExtension<T> (cert: X509Certificate, oid: string, type: new () => T): T | undefined {
  const extension = parseExtensions(cert).find(({ extnID }) => extnID === oid)
  return extension && AsnConvert.parse(extension.extnValue, type)
}
