/**
 * Decides how a CA is renewed. A renewed CA has the same key and subject, so every certificate that it has issued stays
 * valid, and the old and the new version can be in use at the same time.
 */
import { X509Certificate } from 'node:crypto'
import { AsnConvert } from '@peculiar/asn1-schema'
import { Certificate, id_ce_nameConstraints } from '@peculiar/asn1-x509'
import {
  allowsUsage, authorityKeyId, buildChain, formatName, isIssuedBy, isSameCa, isSignedBy, maxPathLength, parseExtensions,
  preferRenewed, subjectKeyId, validateCa
} from '../../pki/authority.ts'
import type { Usage } from '../../pki/authority.ts'
import { parseBundle } from '../../pki/pem.ts'
import type { OfferedCa } from '../../pki/trust/pki-dir.ts'
import { expiresAfter, isCaRenewalDue, readValidity } from '../../pki/validity.ts'

/** The subjects of the CAs that Lockkeeper generates. A rotation appends its time. */
const OWN_SUBJECT = /^CN=(?:etcd|kubernetes)-ca(?:@\d+)?$/

/** A CA that a node has. */
export interface InstalledCa {
  /** A PEM bundle that begins with the CA. */
  readonly cert: string
  /** In PEM. Undefined on a node without the CA keys. */
  readonly key: string | undefined
  /** What the CA must be allowed to certify. */
  readonly usages: readonly Usage[]
}

type CaRenewal =
  | { readonly kind: 'keep' }
  | { readonly kind: 'reissue', readonly key: string }
  | { readonly kind: 'install', readonly cert: string }
  /** `cause` completes the sentence "cannot renew the CA: …". */
  | { readonly kind: 'refuse', readonly cause: string }

/** Returns a file that has none of the installed CAs, if there is one. */
export function findForeignCa (
  installed: ReadonlyArray<Pick<InstalledCa, 'cert'>>, offered: readonly OfferedCa[]
): OfferedCa | undefined {
  return offered.find(({ bundle }) => installed.every(({ cert }) => findLatestVersion(cert, bundle) === undefined))
}

/**
 * Decides what `cert renew-ca` does with one CA.
 * @param offered undefined without `--pki-dir`
 */
export function decideRenewal (ca: InstalledCa, offered: readonly OfferedCa[] | undefined, nowMs: number): CaRenewal {
  for (const { file, bundle } of offered ?? []) {
    const version = findLatestVersion(ca.cert, bundle)
    if (version !== undefined) return decideInstall(ca, version, { file, bundle })
  }
  const key = isOwnCa(ca.cert) ? ca.key : undefined
  if (offered !== undefined) {
    const isDue = isCaRenewalDue(readValidity(ca.cert), nowMs)
    return key !== undefined && isDue ? { kind: 'reissue', key } : { kind: 'keep' }
  }
  if (key !== undefined) return { kind: 'reissue', key }
  const cause = isOwnCa(ca.cert)
    ? 'this node does not have its key. Run this command on a node that has, or pass that node\'s CAs with --pki-dir'
    : 'Lockkeeper did not create it. Have its issuer renew it with the same key and subject, and pass it with --pki-dir'
  return { kind: 'refuse', cause }
}

function decideInstall (ca: InstalledCa, version: string, { file, bundle }: OfferedCa): CaRenewal {
  const refuse = (problem: string): CaRenewal => ({ kind: 'refuse', cause: `${file}: ${problem}` })
  if (expiresAfter(ca.cert, version)) return refuse('it expires before the installed version')
  if (!expiresAfter(version, ca.cert)) {
    if (!hasRenewedIssuer(ca.cert, bundle)) return { kind: 'keep' }
    // The nodes compare bundles by their first certificate.
    return refuse('only an issuer of the CA is renewed. Have the CA itself signed again, with a later expiry')
  }

  // etcd accepts the clients of every CA in the file, so one that is only in the offered bundle must not get there.
  const versions: string[] = []
  for (const installed of parseBundle(ca.cert).map(String)) {
    const latest = preferRenewed(findLatestVersion(installed, bundle), installed)
    const problem = latest === installed ? undefined : validateReplacement(installed, latest, ca)
    if (problem !== undefined) return refuse(problem)
    versions.push(latest)
  }
  return { kind: 'install', cert: mergeBundles(versions) }
}

function hasRenewedIssuer (installed: string, offered: string): boolean {
  const issuers = buildChain(installed).slice(1).map(String)
  return issuers.some(issuer => expiresAfter(findLatestVersion(issuer, offered) ?? issuer, issuer))
}

/** Checks that a later version of a certificate in a CA's bundle can take its place. A renewal cannot be undone. */
function validateReplacement (installed: string, renewed: string, ca: InstalledCa): string | undefined {
  const before = new X509Certificate(installed)
  const { subject, issuer } = before
  const name = `"${formatName(subject)}"`
  if (!hasSameIssuer(installed, renewed, ca.cert)) {
    return `${name} has another issuer than the installed version, so it would not chain to the root that members ` +
      `and clients trust. Have it signed with the original key of "${formatName(issuer)}"`
  }
  if (!isNamedAlike(installed, renewed)) {
    return `the key identifier of ${name} or the encoding of its subject differs, so existing certificates would not ` +
      'be accepted. Renew it from the installed certificate, as `openssl x509 -x509toreq` does'
  }
  if (readNameConstraints(renewed) !== readNameConstraints(installed)) {
    return `the name constraints of ${name} differ, which would change whose certificates are accepted`
  }
  const intermediatesBelow = buildChain(ca.cert).findIndex(link => link.raw.equals(before.raw))
  if (maxPathLength(new X509Certificate(renewed)) < intermediatesBelow) {
    return `the path length of ${name} does not allow the CAs below it`
  }
  return validateCa(renewed, ca.usages.filter(usage => allowsUsage(before, usage)))
}

/** An issuer that is not in the bundle can be compared only by its name and key ID. */
function hasSameIssuer (installed: string, renewed: string, bundle: string): boolean {
  const before = new X509Certificate(installed)
  const after = new X509Certificate(renewed)
  const issuer = parseBundle(bundle).find(candidate => isSignedBy(before, candidate))
  if (issuer !== undefined) return isIssuedBy(renewed, String(issuer))
  const keyId = authorityKeyId(before)
  return after.issuer === before.issuer && (keyId === undefined || keyId === authorityKeyId(after))
}

/** Returns the encoded extension in hexadecimal, or undefined if there is none. */
function readNameConstraints (cert: string): string | undefined {
  const extension = parseExtensions(new X509Certificate(cert)).find(({ extnID }) => extnID === id_ce_nameConstraints)
  return extension && Buffer.from(extension.extnValue.buffer).toString('hex')
}

/** Returns the version of a CA in a PEM bundle that expires last. */
export function findLatestVersion (ca: string, bundle: string): string | undefined {
  const versions = parseBundle(bundle).map(String).filter(cert => isSameCa(cert, ca))
  return versions.find(version => !versions.some(other => expiresAfter(other, version)))
}

/** Reports whether a CA is named and signed like those that Lockkeeper generates. */
export function isOwnCa (cert: string): boolean {
  const ca = new X509Certificate(cert)
  return OWN_SUBJECT.test(ca.subject) && isSignedBy(ca, ca)
}

/** Go finds an issuer by the bytes of its subject, and OpenSSL also compares the key identifier, if there is one. */
function isNamedAlike (cert: string, otherCert: string): boolean {
  const ca = new X509Certificate(cert)
  const other = new X509Certificate(otherCert)
  const encodeSubject = ({ raw }: X509Certificate): Buffer =>
    Buffer.from(AsnConvert.serialize(AsnConvert.parse(raw, Certificate).tbsCertificate.subject))
  const keyIds = new Set([subjectKeyId(ca), subjectKeyId(other)].filter(id => id !== undefined))
  return encodeSubject(ca).equals(encodeSubject(other)) && keyIds.size <= 1
}

/** Joins PEM bundles, with only the first version of each CA. A bundle may also have the CAs of clients. */
export function mergeBundles (bundles: readonly string[]): string {
  const certs = bundles.flatMap(parseBundle).map(String)
  return certs.filter((cert, index) => certs.findIndex(other => isSameCa(other, cert)) === index).join('')
}
