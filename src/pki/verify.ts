/**
 * Verifies server certificates that Go accepts but OpenSSL rejects. This happens if:
 * - the subject equals the CA's (cfssl was given the same names for both), which OpenSSL treats as self-signed;
 * - the authority key ID differs from the CA's subject key ID;
 * - the common name, which Go ignores, violates a name constraint.
 */
import { X509Certificate } from 'node:crypto'
import { AsnConvert } from '@peculiar/asn1-schema'
import * as asn1 from '@peculiar/asn1-x509'
import { allowsUsage, isSignedBy, parseExtensions, permittedBy } from './authority.ts'
import { isValidForHost, subjectAltNames } from './certificates.ts'
import { hasSupportedKey } from './key-types.ts'
import { parseBundle } from './pem.ts'

/** Go processes these, so they may be critical. */
const KNOWN_EXTENSIONS: readonly string[] = [
  asn1.id_ce_basicConstraints, asn1.id_ce_keyUsage, asn1.id_ce_extKeyUsage, asn1.id_ce_subjectAltName,
  asn1.id_ce_certificatePolicies
]
/** RSA and ECDSA with SHA-256, SHA-384 or SHA-512, and Ed25519 (RFC 4055, 5758 and 8410). */
const STRONG_SIGNATURES: readonly string[] = [
  '1.2.840.113549.1.1.11', '1.2.840.113549.1.1.12', '1.2.840.113549.1.1.13',
  '1.2.840.10045.4.3.2', '1.2.840.10045.4.3.3', '1.2.840.10045.4.3.4',
  '1.3.101.112'
]

/**
 * Verifies a server's certificate from scratch, because OpenSSL reports only one of a chain's errors. No chain is
 * built, so the direct issuer must be in the bundle. Anything that is not checked here is rejected.
 */
export function verifyLikeGo (der: Buffer, host: string, bundle: string): boolean {
  try {
    const cert = new X509Certificate(der)
    return parseBundle(bundle).some(ca => isValidIssuer(ca, cert)) && isValidLeaf(cert, host)
  } catch {
    return false // No certificate, or one that cannot be parsed.
  }
}

function isValidIssuer (ca: X509Certificate, cert: X509Certificate): boolean {
  return isSignedBy(cert, ca) && ca.ca && isValidLink(ca) &&
    subjectAltNames(cert.toString()).every(permittedBy(ca.toString()))
}

function isValidLeaf (cert: X509Certificate, host: string): boolean {
  const { signatureAlgorithm } = AsnConvert.parse(cert.raw, asn1.Certificate)
  return isValidLink(cert) && isValidForHost(cert.toString(), host) &&
    STRONG_SIGNATURES.includes(signatureAlgorithm.algorithm)
}

/** Applies the checks that Go applies to every certificate in a chain, including the trust anchor. */
function isValidLink (cert: X509Certificate): boolean {
  return Date.parse(cert.validFrom) <= Date.now() && Date.now() <= Date.parse(cert.validTo) &&
    hasSupportedKey(cert) && allowsUsage(cert, 'server') && parseExtensions(cert).every(isUnderstood)
}

function isUnderstood ({ critical, extnID, extnValue }: asn1.Extension): boolean {
  if (extnID !== asn1.id_ce_nameConstraints) return !critical || KNOWN_EXTENSIONS.includes(extnID)
  // `permittedBy` enforces constraints on host names and addresses only.
  const { permittedSubtrees, excludedSubtrees } = AsnConvert.parse(extnValue, asn1.NameConstraints)
  return [permittedSubtrees, excludedSubtrees].flatMap(subtrees => Array.from(subtrees ?? new asn1.GeneralSubtrees()))
    .every(({ base }) => (base.dNSName ?? base.iPAddress) !== undefined)
}
