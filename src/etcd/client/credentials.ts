/** Reads the files that an etcd client needs. */
import { readFile } from 'node:fs/promises'
import type { EtcdAccess } from '../../config/etcd-access.ts'
import { UsageError } from '../../lib/errors.ts'
import type { ClientCredentials } from '../../pki/tls.ts'
import type { EtcdCredentials } from './endpoint.ts'

export interface Credentials {
  /** Used on etcd's client port. */
  readonly credentials: EtcdCredentials
  /** Used on etcd's peer port. */
  readonly peerCredentials: ClientCredentials
}

/**
 * @param peer the key pair for peer ports, when it is not the one for client ports
 * @throws UsageError that names the option and the file when one cannot be read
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
    password: password?.toString().replace(/\r?\n$/, '')
  }
  if (peer === undefined) return { credentials, peerCredentials: credentials }
  return {
    credentials,
    peerCredentials: {
      ca: credentials.ca,
      cert: await readOptionFile('--etcd-peer-cert', peer.cert),
      key: await readOptionFile('--etcd-peer-key', peer.key)
    }
  }
}

/** @throws UsageError that names the option and the file */
export async function readOptionFile (option: string, path: string | undefined): Promise<Buffer | undefined> {
  if (path === undefined) return undefined
  try {
    return await readFile(path)
  } catch (error) {
    throw new UsageError(`${option}: ${error instanceof Error ? error.message : String(error)}`)
  }
}

/** Returns the client certificates, PEM, that are presented to etcd's client and peer ports. */
export function listClientCertificates ({ credentials, peerCredentials }: Credentials): string[] {
  return [credentials, peerCredentials].flatMap(({ cert }) => cert?.toString() ?? [])
}
