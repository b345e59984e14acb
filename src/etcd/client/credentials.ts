/** Loads etcd client credentials from disk. */
import type { EtcdAccess } from '../../config/etcd-access.ts'
import { errorMessage, UsageError } from '../../lib/errors.ts'
import { readTextFile } from '../../lib/text-file.ts'
import { validateKeyPair } from '../../pki/key-pair.ts'
import type { ClientCredentials } from '../../pki/tls.ts'
import type { EtcdCredentials } from './endpoint.ts'

export interface Credentials {
  /** Used on etcd's client port. */
  readonly credentials: EtcdCredentials
  /** Used on etcd's peer port. */
  readonly peerCredentials: ClientCredentials
}

/**
 * Reads the TLS files and the password file named by the `--etcd-*` options.
 * @param peer the key pair for peer ports; defaults to the client key pair
 * @throws UsageError if a file cannot be read, or a certificate and its key are not a valid pair
 */
export async function readCredentials (
  { ca, cert, key, username, passwordFile }: Omit<EtcdAccess, 'endpoints'>, peer?: Pick<EtcdAccess, 'cert' | 'key'>
): Promise<Credentials> {
  const password = await readOptionFile('--etcd-password-file', passwordFile)
  const credentials = {
    ca: await readOptionFile('--etcd-ca', ca),
    cert: await readOptionFile('--etcd-cert', cert),
    key: await readOptionFile('--etcd-key', key),
    username,
    password: password && trimBlankLines(password.toString())
  }
  checkKeyPair({ cert, key }, credentials)
  if (peer === undefined) return { credentials, peerCredentials: credentials }
  const peerCredentials = {
    ca: credentials.ca,
    cert: await readOptionFile('--etcd-peer-cert', peer.cert),
    key: await readOptionFile('--etcd-peer-key', peer.key)
  }
  checkKeyPair(peer, peerCredentials)
  return { credentials, peerCredentials }
}

/** Removes the final line break and any blank lines after it. Spaces before it are part of a password. */
function trimBlankLines (text: string): string {
  const lineEnd = text.indexOf('\n', text.trimEnd().length)
  return lineEnd === -1 ? text : text.slice(0, lineEnd).replace(/\r$/, '')
}

/** OpenSSL's own error names neither file, and it silently ignores a key of another type than the certificate's. */
function checkKeyPair (paths: Pick<EtcdAccess, 'cert' | 'key'>, { cert, key }: ClientCredentials): void {
  if (cert === undefined || key === undefined) return
  const problem = validateKeyPair({ cert: cert.toString(), key: key.toString() })
  if (problem === undefined) return
  throw new UsageError(`cannot use ${paths.cert} and ${paths.key}: ${problem}`,
    { hint: 'Use a certificate with its own key' })
}

/**
 * Reads the file that a command-line option refers to, and converts it to UTF-8.
 * @returns undefined if the option is not set
 * @throws UsageError if the file cannot be read
 */
export async function readOptionFile (option: string, path: string | undefined): Promise<Buffer | undefined> {
  if (path === undefined) return undefined
  try {
    return Buffer.from(await readTextFile(path))
  } catch (cause) {
    throw new UsageError(`cannot read ${option}: ${errorMessage(cause)}`, { cause })
  }
}

/** Returns the PEM client certificates for etcd's client and peer ports. */
export function listClientCertificates ({ credentials, peerCredentials }: Credentials): string[] {
  return [credentials, peerCredentials].flatMap(({ cert }) => cert?.toString() ?? [])
}
