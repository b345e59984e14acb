/** The files with which a client, such as etcdctl or kube-apiserver, connects to etcd. */
import { X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { isPlainUrl } from '../../admission/rules/peer-url.ts'
import { UsageError } from '../../lib/errors.ts'
import { isIssuedBy, isSameCa } from '../../pki/authority.ts'
import { issueCertificate } from '../../pki/certificates.ts'
import type { CertifiedKey, Issuer } from '../../pki/certificates.ts'
import { readFileIfExists, writePublic, writeSecret } from '../../pki/files.ts'
import { parseBundle } from '../../pki/pem.ts'
import { readValidity } from '../../pki/validity.ts'

/**
 * etcd's peer port has no users, and accepts Raft messages from any certificate of the CA. It rejects a certificate
 * only if that lists addresses and the connection comes from none of them. The client port has no such check.
 */
const NO_ADDRESS = '0.0.0.0'
const ENV_FILE = 'etcdctl.env'
const EXPLICIT_COMMENT = '# These endpoints came from --endpoints. A renewal keeps them while this line is here.\n'

export interface ClientBundleSpec {
  /** The common name, which etcd uses as the user name if authentication is enabled. */
  readonly name: string
  /** False for a client that logs in through etcd's JSON gateway, which rejects certificates with a common name. */
  readonly hasCommonName: boolean
  readonly ttlMs: number
  readonly ca: Issuer
  /** The PEM CA bundle that verifies etcd. */
  readonly trustBundle: string
  /** Reports whether a rotation has replaced the CA with which a PEM bundle begins. */
  readonly isRetired?: (bundle: string) => boolean
  readonly endpoints: readonly string[]
  /** Whether the operator chose the endpoints. */
  readonly hasExplicitEndpoints?: boolean
}

/** The paths of the files, and the details of the certificate. */
export interface ClientBundle {
  readonly name: string
  readonly expiresAt: string
  readonly endpoints: readonly string[]
  readonly ca: string
  readonly cert: string
  readonly key: string
  readonly env: string
  /** True if the directory had another `ca.crt`. Clients load that file only when they start. */
  readonly hasCaChanged: boolean
}

/**
 * Issues a client certificate into a directory, replacing an earlier certificate of the same client.
 * @throws UsageError if that would overwrite any other certificate or key, or add a common name
 * @throws PkiError if a file cannot be read or written
 */
export async function writeClientBundle (directory: string, spec: ClientBundleSpec): Promise<ClientBundle> {
  const { name, trustBundle, endpoints } = spec
  const caFile = join(directory, 'ca.crt')
  const env = join(directory, ENV_FILE)
  const cert = join(directory, 'client.crt')
  const key = join(directory, 'client.key')
  const [oldCa = trustBundle, oldCert] = await Promise.all([caFile, cert].map(readFileIfExists))
  // The key is unreadable if the directory has been given to another user since.
  const hasKey = existsSync(key)
  const isOwnCa = isSameCa(oldCa, trustBundle) || spec.isRetired?.(oldCa) === true
  const conflict = isOwnCa ? findConflict(oldCert, hasKey, oldCa, spec) : 'ca.crt from a different CA'
  if (conflict !== undefined) {
    throw new UsageError(`cannot write to ${directory}: it contains a ${conflict}`,
      { hint: 'Choose another directory' })
  }
  const hadNoCommonName = oldCert !== undefined && new X509Certificate(oldCert).subject === `O=${name}`
  if (hadNoCommonName && spec.hasCommonName) {
    throw new UsageError(`cannot renew ${cert}: it has no common name, and its client may fail with one`,
      { hint: 'Add --no-common-name, or choose another directory' })
  }
  const issued = await issueClientCertificate(spec)
  // The certificate comes first. After a power failure, it shows a rerun that it may replace the key.
  await writePublic(cert, issued.cert)
  await writeSecret(key, issued.key)
  // Until now, the previous CA has shown whose the previous certificate was.
  await writePublic(caFile, trustBundle)
  const variables = { ENDPOINTS: endpoints.join(','), CACERT: caFile, CERT: cert, KEY: key }
  const lines = Object.entries(variables).map(([suffix, value]) => {
    return `export ETCDCTL_${suffix}='${value.replaceAll('\'', '\'\\\'\'')}'\n`
  })
  if (spec.hasExplicitEndpoints === true) lines.unshift(EXPLICIT_COMMENT)
  await writePublic(env, lines.join(''))
  const expiresAt = new Date(readValidity(issued.cert).notAfterMs).toISOString()
  return { name, expiresAt, endpoints, ca: caFile, cert, key, env, hasCaChanged: oldCa !== trustBundle }
}

/**
 * Returns the endpoints of the bundle in a directory, and whether the operator chose them.
 * @throws PkiError if its file cannot be read
 */
export async function readBundleEndpoints (directory: string): Promise<{ urls: string[], areExplicit: boolean }> {
  const text = await readFileIfExists(join(directory, ENV_FILE)) ?? ''
  const [, list = ''] = /^export ETCDCTL_ENDPOINTS='([^']{1,4096})'$/m.exec(text) ?? []
  const urls = list.split(',').filter(url => isPlainUrl(url) && URL.canParse(url))
  return { urls, areExplicit: urls.length > 0 && text.includes(EXPLICIT_COMMENT) }
}

/** Issues a certificate that etcd accepts on its client port, but not on its peer port. */
export async function issueClientCertificate (
  { name, hasCommonName, ttlMs, ca }: Omit<ClientBundleSpec, 'trustBundle' | 'endpoints'>
): Promise<CertifiedKey> {
  const subject = hasCommonName ? { commonName: name } : { organization: name }
  return issueCertificate(ca, { ...subject, names: [NO_ADDRESS], usages: ['client'], ttlMs })
}

function findConflict (
  cert: string | undefined, hasKey: boolean, oldCa: string, { name, ca }: ClientBundleSpec
): string | undefined {
  if (cert === undefined) return hasKey ? 'client.key without a certificate' : undefined
  const isSameClient = parseBundle(cert).length > 0 && isIssuedBy(cert, ca.cert + oldCa) &&
    [`CN=${name}`, `O=${name}`].includes(new X509Certificate(cert).subject)
  return isSameClient ? undefined : 'client.crt that was issued to a different client'
}
