/** Generates certificates as other tools would, without Lockkeeper's PKI code. */
import 'reflect-metadata'
import { createHash, KeyObject, webcrypto } from 'node:crypto'
import { AsnConvert } from '@peculiar/asn1-schema'
import * as asn1 from '@peculiar/asn1-x509'
import * as x509 from '@peculiar/x509'

const DAY_MS = 24 * 3_600_000
export const RSA = {
  name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256', modulusLength: 2_048, publicExponent: Uint8Array.of(1, 0, 1)
}
const { serverAuth, clientAuth } = x509.ExtendedKeyUsage

interface CertOptions {
  readonly issuer?: TestCert
  readonly algorithm?: typeof RSA | { name: string, namedCurve?: string }
  readonly keyFormat?: 'pkcs1' | 'sec1' | 'pkcs8'
  /** How the subject key ID is derived. Default: SHA-256, as in Go 1.25 and later. */
  readonly keyId?: 'sha256' | 'sha1' | 'none'
  readonly subject?: x509.Name
  readonly hash?: string
  readonly validDays?: number
  readonly extensions?: readonly x509.Extension[]
}

export interface TestCert {
  readonly cert: string
  readonly key: string
  readonly subject: x509.Name
  readonly signingKey: webcrypto.CryptoKey
}

async function generateCertificate (commonName: string, options: CertOptions): Promise<TestCert> {
  const { issuer, algorithm = { name: 'ECDSA', namedCurve: 'P-256' }, keyFormat = 'pkcs8', keyId = 'sha256' } = options
  const keys = await webcrypto.subtle.generateKey(algorithm, true, ['sign', 'verify']) as webcrypto.CryptoKeyPair
  const extensions = [...options.extensions ?? []]
  if (keyId !== 'none') {
    const spki = AsnConvert.parse(await webcrypto.subtle.exportKey('spki', keys.publicKey), asn1.SubjectPublicKeyInfo)
    const digest = createHash(keyId).update(Buffer.from(spki.subjectPublicKey)).digest('hex')
    extensions.push(new x509.SubjectKeyIdentifierExtension(digest.slice(0, 40)))
  }
  const subject = options.subject ?? new x509.Name([{ O: ['Müller, Inc.'] }, { CN: [commonName] }])
  const cert = await x509.X509CertificateGenerator.create({
    subject,
    issuer: issuer?.subject ?? subject,
    publicKey: keys.publicKey,
    signingKey: issuer?.signingKey ?? keys.privateKey,
    signingAlgorithm: { name: 'ECDSA', hash: options.hash ?? 'SHA-256' },
    notBefore: new Date(Date.now() - 10 * DAY_MS),
    notAfter: new Date(Date.now() + (options.validDays ?? 900) * DAY_MS),
    extensions
  })
  const key = KeyObject.from(keys.privateKey).export({ type: keyFormat, format: 'pem' }).toString()
  return { cert: `${cert.toString('pem')}\n`, key, subject, signingKey: keys.privateKey }
}

/** Creates a CA, which is a root unless it has an issuer. */
export async function newCa (name: string, { extensions = [], ...options }: CertOptions = {}): Promise<TestCert> {
  const basicConstraints = new x509.BasicConstraintsExtension(true, undefined, true)
  const keyUsage = new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true)
  return generateCertificate(name, { ...options, extensions: [basicConstraints, keyUsage, ...extensions] })
}

/** Creates a self-signed certificate with the name that etcd gives those of --peer-auto-tls. */
export async function newAutoTlsCertificate (options: CertOptions = {}): Promise<TestCert> {
  return generateCertificate('', { ...options, subject: new x509.Name([{ O: ['etcd'] }]) })
}

export interface LeafOptions extends CertOptions {
  readonly commonName?: string
  readonly ip?: string
  readonly usages?: x509.ExtendedKeyUsage[]
}

/** Issues a certificate, by default for an etcd member on loopback. */
export async function newLeaf (issuer: TestCert, options: LeafOptions = {}): Promise<TestCert> {
  const { commonName = 'etcd', ip = '127.0.0.1', usages = [serverAuth, clientAuth] } = options
  const names = new x509.SubjectAlternativeNameExtension([{ type: 'ip', value: ip }])
  const extensions = [names, new x509.ExtendedKeyUsageExtension(usages), ...options.extensions ?? []]
  return generateCertificate(commonName, { ...options, issuer, extensions })
}

/** Builds a name constraints extension. */
export function permitOnly (...names: ReadonlyArray<Partial<asn1.GeneralName>>): x509.Extension {
  const subtrees = names.map(name => new asn1.GeneralSubtree({ base: new asn1.GeneralName(name) }))
  const constraints = new asn1.NameConstraints({ permittedSubtrees: new asn1.GeneralSubtrees(subtrees) })
  return new x509.Extension(asn1.id_ce_nameConstraints, true, AsnConvert.serialize(constraints))
}
