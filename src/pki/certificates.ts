/**
 * Creates CAs, and issues and validates certificates. New keys use ECDSA P-256. An existing CA may use another
 * algorithm; k0s uses RSA.
 */
// This import must come first, because @peculiar/x509 needs it at load time.
import 'reflect-metadata'
import { createPrivateKey, createPublicKey, KeyObject, webcrypto, X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import * as x509 from '@peculiar/x509'
import { normalizeHost } from '../lib/net.ts'
import {
  allowsUsage, extractIntermediates, isIssuedBy, permittedBy, subjectKeyId, USAGE_OIDS
} from './authority.ts'
import type { Usage } from './authority.ts'
import { validateKeyPair } from './key-pair.ts'
import { CURVES } from './key-types.ts'
import { CLOCK_SKEW_MS, DEFAULT_CERT_TTL_MS, readValidity, renewalTimeMs } from './validity.ts'

export { fingerprint } from './fingerprint.ts'

const DAY_MS = 24 * 3_600_000
/** Same as k0s and kubeadm. */
const CA_LIFETIME_MS = 10 * 365 * DAY_MS

const KEY_ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256' } as const

/** A certificate and its private key, PEM-encoded. */
export interface CertifiedKey {
  readonly cert: string
  readonly key: string
}

/** A CA that signs certificates. */
export interface Issuer extends CertifiedKey {
  /** The PEM intermediates that accompany them. Defaults to all that lead from the CA to a root in its bundle. */
  readonly chain?: string
}

export interface LeafRequest {
  /** etcd uses it as the user name. */
  readonly commonName?: string | undefined
  /** Identifies the holder of a certificate that has no common name. */
  readonly organization?: string | undefined
  /** DNS names and IP addresses. */
  readonly names: readonly string[]
  /** etcd's server certificate needs both usages, because the gRPC gateway connects to etcd as a client. */
  readonly usages: readonly Usage[]
  /** Defaults to one year. */
  readonly ttlMs?: number | undefined
}

/**
 * The fixed part of a member's peer certificate, with which Lockkeeper also connects to etcd. The common name is a user
 * with the root role, so a joiner must have no influence on it.
 */
export const MEMBER_PROFILE = { commonName: 'lockkeeper-member', usages: ['server', 'client'] } as const

/**
 * The fixed part of the certificate for a member's client port. It must not name a user: etcd's JSON gateway presents
 * it, and a request without an Accept header then runs as that user (seen on etcd 3.5.30 and 3.6.17).
 */
const CLIENT_PORT_PROFILE = { organization: 'lockkeeper-member', usages: MEMBER_PROFILE.usages } as const

export type EtcdPort = 'peer' | 'client'

/** The fixed parts of a member's certificates, by the port that they serve. */
export const PROFILES = { peer: MEMBER_PROFILE, client: CLIENT_PORT_PROFILE } as const

/** Creates a self-signed CA that is valid for ten years. */
export async function createCa (commonName: string, now = new Date()): Promise<CertifiedKey> {
  const keys = await generateKeys()
  const { keyCertSign, cRLSign, digitalSignature } = x509.KeyUsageFlags
  const keyIdentifier = await x509.SubjectKeyIdentifierExtension.create(keys.publicKey)
  const cert = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ CN: [commonName] }],
    keys,
    notBefore: new Date(now.getTime() - CLOCK_SKEW_MS),
    notAfter: new Date(now.getTime() + CA_LIFETIME_MS),
    signingAlgorithm: { name: 'ECDSA', hash: 'SHA-256' },
    extensions: [
      new x509.BasicConstraintsExtension(true, undefined, true),
      new x509.KeyUsagesExtension(keyCertSign | cRLSign | digitalSignature, true),
      keyIdentifier
    ]
  })
  return { cert: certificateToPem(cert), key: privateKeyToPem(keys.privateKey) }
}

/**
 * Reissues a self-signed CA for another ten years, with the same key, subject and extensions. It expires at midnight
 * UTC, so that nodes that renew it on the same day agree.
 */
export async function reissueCa (ca: CertifiedKey, now = new Date()): Promise<string> {
  const der = new Uint8Array(new X509Certificate(ca.cert).raw)
  const { subjectName, publicKey, notBefore, extensions } = new x509.X509Certificate(der)
  const todayMs = now.getTime() - now.getTime() % DAY_MS
  return signAs(ca, {
    subject: subjectName,
    publicKey,
    // This host's clock may be ahead, and every node installs the result.
    notBefore,
    notAfter: new Date(todayMs + CA_LIFETIME_MS),
    extensions
  })
}

/**
 * Certifies the key and subject of a CA with another CA. A certificate that carries the result in its chain is valid
 * for a client that trusts either.
 * @param caCert a PEM bundle that begins with the CA to certify
 */
export async function crossSignCa (caCert: string, signer: CertifiedKey, now = new Date()): Promise<string> {
  const subject = new X509Certificate(caCert)
  const issuer = new X509Certificate(signer.cert)
  const { subjectName, publicKey } = new x509.X509Certificate(new Uint8Array(subject.raw))
  const [keyId, issuerKeyId] = [subject, issuer].map(subjectKeyId)
  const extensions: x509.Extension[] = [
    new x509.BasicConstraintsExtension(true, 0, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true)
  ]
  if (keyId !== undefined) extensions.push(new x509.SubjectKeyIdentifierExtension(keyId))
  if (issuerKeyId !== undefined) extensions.push(new x509.AuthorityKeyIdentifierExtension(issuerKeyId))
  return signAs(signer, {
    subject: subjectName,
    publicKey,
    notBefore: new Date(now.getTime() - CLOCK_SKEW_MS),
    // Of several certificates for one key, `readPair` takes the one that expires last for the CA.
    notAfter: new Date(Math.min(Date.parse(subject.validTo), Date.parse(issuer.validTo))),
    extensions
  })
}

/** Generates the PEM private key of a leaf certificate. */
export async function generateLeafKey (): Promise<string> {
  return privateKeyToPem((await generateKeys()).privateKey)
}

/** Generates a key pair and issues a certificate for it. */
export async function issueCertificate (
  ca: Issuer, request: LeafRequest, now = new Date()
): Promise<CertifiedKey> {
  const key = await generateLeafKey()
  return { cert: await signCertificate(ca, createPublicKey(key), request, now), key }
}

/**
 * Creates a certificate signing request (PKCS #10). Both results are PEM-encoded.
 * @param existingKey a PEM key that Lockkeeper generated earlier. By default, a new key is generated.
 */
export async function createCsr (
  names: readonly string[], existingKey?: string
): Promise<{ readonly request: string, readonly key: string }> {
  const keys = existingKey === undefined ? await generateKeys() : await importKeys(existingKey)
  const request = await x509.Pkcs10CertificateRequestGenerator.create({
    keys,
    signingAlgorithm: { name: 'ECDSA', hash: 'SHA-256' },
    extensions: [createSanExtension(names.map(normalizeHost))]
  })
  return { request: `${request.toString('pem')}\n`, key: privateKeyToPem(keys.privateKey) }
}

/**
 * Issues a certificate for a public key. Names that the CA's name constraints forbid are omitted.
 * @returns the PEM certificate, followed by any intermediate CAs
 */
export async function signCertificate (
  ca: Issuer, publicKey: KeyObject, request: LeafRequest, now = new Date()
): Promise<string> {
  const issuer = new X509Certificate(ca.cert)
  // Copy the CA's key ID instead of recomputing it (RFC 5280, 4.2.1.2), because the hash varies: Go 1.25 and later use
  // SHA-256, and earlier versions use SHA-1.
  const issuerKeyId = subjectKeyId(issuer)
  const names = [...new Set(request.names.map(normalizeHost))].filter(permittedBy(ca.cert))
  const spki = new Uint8Array(publicKey.export({ type: 'spki', format: 'der' }))
  const extensions: x509.Extension[] = [
    new x509.BasicConstraintsExtension(false, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
    new x509.ExtendedKeyUsageExtension(request.usages.map(usage => USAGE_OIDS[usage]))
  ]
  if (issuerKeyId !== undefined) extensions.push(new x509.AuthorityKeyIdentifierExtension(issuerKeyId))
  extensions.push(await x509.SubjectKeyIdentifierExtension.create(spki))
  if (names.length > 0) extensions.push(createSanExtension(names))
  const cert = await signAs(ca, {
    subject: [request.commonName === undefined ? { O: [request.organization ?? ''] } : { CN: [request.commonName] }],
    publicKey: spki,
    notBefore: new Date(now.getTime() - CLOCK_SKEW_MS),
    // No certificate outlives its CA.
    notAfter: new Date(Math.min(now.getTime() + (request.ttlMs ?? DEFAULT_CERT_TTL_MS), Date.parse(issuer.validTo))),
    extensions
  })
  return cert + (ca.chain ?? extractIntermediates(ca.cert))
}

async function signAs (
  ca: CertifiedKey, fields: Omit<x509.X509CertificateCreateWithKeyParams, 'issuer' | 'signingKey' | 'signingAlgorithm'>
): Promise<string> {
  const issuer = new x509.X509Certificate(new Uint8Array(new X509Certificate(ca.cert).raw)).subjectName
  const signingKey = await importSigningKey(ca.key)
  const signer = { issuer, signingKey, signingAlgorithm: { ...signingKey.algorithm, hash: 'SHA-256' } }
  return certificateToPem(await x509.X509CertificateGenerator.create({ ...fields, ...signer }))
}

function createSanExtension (names: readonly string[]): x509.SubjectAlternativeNameExtension {
  return new x509.SubjectAlternativeNameExtension(names.map(name => {
    return { type: isIP(name) === 0 ? 'dns' : 'ip', value: name }
  }))
}

/**
 * Determines whether a certificate must be reissued.
 * @param request the names that it must contain, and the longest time for which it may remain valid
 * @returns the cause, such as "it expires on …"; undefined if no renewal is needed
 */
export function renewalCause (
  leaf: CertifiedKey,
  ca: string,
  { names, ttlMs = Infinity }: Pick<LeafRequest, 'names' | 'ttlMs'>,
  nowMs = Date.now()
): string | undefined {
  if (validateKeyPair(leaf) !== undefined) return 'it is corrupt'
  if (!isIssuedBy(leaf.cert, ca)) return 'it was issued by another CA'
  const { validFrom, validTo } = new X509Certificate(leaf.cert)
  const validity = readValidity(leaf.cert)
  // A certificate that expires together with its CA cannot be extended.
  const canExtend = validity.notAfterMs !== readValidity(ca).notAfterMs
  if (canExtend && nowMs >= renewalTimeMs(validity)) return `it expires on ${validTo}`
  if (nowMs < validity.notBeforeMs) return `it is not valid before ${validFrom}`
  if (validity.notAfterMs > nowMs + ttlMs + CLOCK_SKEW_MS) return 'the configured lifetime has been shortened'
  // The CA's constraints are read only if a name is missing, which spares most starts the ASN.1 libraries.
  const missing = names.filter(name => !isValidForHost(leaf.cert, name) && permittedBy(ca)(name))
  return missing.length === 0 ? undefined : `it is not valid for ${missing.join(', ')}`
}

/** Reports whether a certificate is valid for a host name or IP address. Like Go, it ignores the common name. */
export function isValidForHost (cert: string | Buffer, host: string): boolean {
  const certificate = new X509Certificate(cert)
  const name = normalizeHost(host)
  const match = isIP(name) === 0 ? certificate.checkHost(name, { subject: 'never' }) : certificate.checkIP(name)
  return match !== undefined
}

/**
 * Checks that other members would accept a peer certificate for `host`. Does not verify the issuer.
 * @param onlyUsage set if the member has separate certificates for serving and for connecting
 * @returns a phrase that completes "the certificate …"; undefined if it is acceptable
 */
export function validatePeerCertificate (
  cert: string, host: string, nowMs = Date.now(), onlyUsage?: 'server' | 'client'
): string | undefined {
  const certificate = new X509Certificate(cert)
  const { validFrom, validTo } = certificate
  if (nowMs > Date.parse(validTo)) return `has expired (${validTo})`
  if (nowMs < Date.parse(validFrom)) return `is not valid before ${validFrom}. Check the system clock`
  const usages = onlyUsage === undefined ? MEMBER_PROFILE.usages : [onlyUsage]
  if (!usages.every(usage => allowsUsage(certificate, usage))) {
    const purpose = onlyUsage ?? 'both server and client'
    return `must allow ${purpose} authentication (extendedKeyUsage=${usages.map(usage => `${usage}Auth`).join()})`
  }
  // etcd also accepts a client certificate that names no host.
  if (onlyUsage === 'client') return undefined
  return isValidForHost(cert, host) ? undefined : `is not valid for ${host}, the host in this member's peer URL`
}

/** Returns the DNS names and IP addresses among a certificate's subject alternative names. */
export function subjectAltNames (cert: string): string[] {
  // Node escapes commas within a name, so splitting is safe.
  const entries = new X509Certificate(cert).subjectAltName?.split(', ') ?? []
  return entries.flatMap(entry => /^(?:DNS|IP Address):(.+)$/.exec(entry)?.[1] ?? []).map(normalizeHost)
}

async function generateKeys (): Promise<webcrypto.CryptoKeyPair> {
  return await webcrypto.subtle.generateKey(KEY_ALGORITHM, true, ['sign', 'verify'])
}

async function importKeys (key: string): Promise<webcrypto.CryptoKeyPair> {
  const spki = createPublicKey(key).export({ type: 'spki', format: 'der' })
  const pkcs8 = createPrivateKey(key).export({ type: 'pkcs8', format: 'der' })
  return {
    publicKey: await webcrypto.subtle.importKey('spki', spki, KEY_ALGORITHM, true, ['verify']),
    privateKey: await webcrypto.subtle.importKey('pkcs8', pkcs8, KEY_ALGORITHM, true, ['sign'])
  }
}

/** Imports a CA's key from PKCS #8, PKCS #1 or SEC 1 PEM. */
async function importSigningKey (caKey: string): Promise<webcrypto.CryptoKey> {
  const key = createPrivateKey(caKey)
  const der = key.export({ type: 'pkcs8', format: 'der' })
  return await webcrypto.subtle.importKey('pkcs8', der, signatureAlgorithm(key), false, ['sign'])
}

function signatureAlgorithm (key: KeyObject): { name: string, namedCurve?: string, hash?: string } {
  switch (key.asymmetricKeyType) {
    case 'ec': return { name: 'ECDSA', namedCurve: CURVES[key.asymmetricKeyDetails?.namedCurve ?? ''] ?? 'P-256' }
    case 'ed25519': return { name: 'Ed25519' }
    default: return { name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256' }
  }
}

function certificateToPem (cert: x509.X509Certificate): string {
  return `${cert.toString('pem')}\n`
}

function privateKeyToPem (key: webcrypto.CryptoKey): string {
  return KeyObject.from(key).export({ type: 'pkcs8', format: 'pem' }).toString()
}
