/**
 * `server.json` in the data directory: how the commands on this host, such as `lockkeeper token`, find the server's
 * etcd. They need no token, so a lost one locks nobody out.
 */
import { mkdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import type { Policy } from '../admission/rules/policy.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { droppedUser } from '../lib/privileges.ts'
import { UsageError } from '../lib/errors.ts'

export interface ServerFile {
  /** Where joiners reach it. */
  readonly url: string
  /** Where this host reaches it, whatever is in between for others. */
  readonly localUrl?: string
  /** PEM file of the CA that its certificate is checked against. */
  readonly caFile: string
  /** A key that tokens with CA keys hand out. */
  readonly caKeyFile?: string | undefined
  /** The certificate of the CA that signs member certificates, if any. Its key is `caKeyFile`. */
  readonly etcdCaFile?: string | undefined
  readonly etcd: EtcdAccess
  /** What it shows to peer ports, where that is something else. */
  readonly peer?: { readonly cert: string, readonly key: string } | undefined
  readonly policy?: Policy
  /** Where its tokens are, when not in etcd. */
  readonly kubeconfig?: string | undefined
}

/** Returns the path of `server.json` in a data directory. */
export function serverFilePath (dataDir: string): string {
  return join(dataDir, 'server.json')
}

export async function writeServerFile (dataDir: string, file: ServerFile): Promise<void> {
  await mkdir(dataDir, { recursive: true, mode: 0o700 })
  await writeFileAtomic(serverFilePath(dataDir), `${JSON.stringify(file, undefined, 2)}\n`, { mode: 0o600 })
}

/** @returns undefined when there is none, or a later version has written it */
export async function readServerFile (dataDir: string): Promise<ServerFile | undefined> {
  const text = await readFile(serverFilePath(dataDir), 'utf8').catch((error: unknown) => {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ENOENT') return '{}'
    if (code !== 'EACCES' || droppedUser() !== undefined) throw error
    throw new UsageError(`${serverFilePath(dataDir)} cannot be read: run this as the server's user, such as root`)
  })
  const file = JSON.parse(text) as Partial<ServerFile>
  return file.url === undefined || file.etcd === undefined || file.caFile === undefined ? undefined : file as ServerFile
}
