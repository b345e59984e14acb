/** Reads the files that an etcd client needs. */
import { readFile } from 'node:fs/promises'
import type { EtcdAccess } from '../../config/etcd-access.ts'
import { UsageError } from '../../lib/errors.ts'
import type { KeyFiles } from '../process/flags.ts'
import type { EtcdOptions } from '../connect.ts'

export type Credentials = Pick<EtcdOptions, 'credentials' | 'peerCredentials'>

/**
 * @param peer the key pair for peer ports, when it is not the one for client ports
 * @throws UsageError that names the option and the file when one cannot be read
 */
export async function readCredentials (
  { ca, cert, key, username, passwordFile }: Omit<EtcdAccess, 'endpoints'>, peer?: KeyFiles
): Promise<Credentials> {
  const password = await readOption('--etcd-password-file', passwordFile)
  const credentials = {
    ca: await readOption('--etcd-ca', ca),
    cert: await readOption('--etcd-cert', cert),
    key: await readOption('--etcd-key', key),
    username,
    password: password?.toString().replace(/\r?\n$/, '')
  }
  if (peer === undefined) return { credentials, peerCredentials: credentials }
  return {
    credentials,
    peerCredentials: {
      ca: credentials.ca,
      cert: await readOption('--etcd-peer-cert', peer.cert),
      key: await readOption('--etcd-peer-key', peer.key)
    }
  }
}

/** @throws UsageError that names the option and the file */
export async function readOption (option: string, path: string | undefined): Promise<Buffer | undefined> {
  if (path === undefined) return undefined
  try {
    return await readFile(path)
  } catch (error) {
    throw new UsageError(`${option}: ${error instanceof Error ? error.message : String(error)}`)
  }
}

/** Returns the client certificates, PEM, that are presented to etcd's client and peer ports. */
export function certificatesOf ({ credentials, peerCredentials }: Credentials): string[] {
  return [credentials, peerCredentials].flatMap(({ cert }) => cert?.toString() ?? [])
}
