/**
 * The server's state file, `server.json`. Local commands such as `lockkeeper token` read it to connect to etcd
 * directly, so losing every token does not lock the operator out.
 */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { EtcdAccess } from '../config/etcd-access.ts'
import type { Settings } from '../config/settings.ts'
import { hasErrorCode, UsageError } from '../lib/errors.ts'
import { BOOLEAN, jsonParser, NUMBER, TEXT, TEXT_MAP, TEXTS } from '../lib/json.ts'
import { droppedUser, withOwnerOf } from '../lib/privileges.ts'
import { readJsonFile, writeStateFile } from '../lib/state-file.ts'
import type { KeyPairPaths } from '../pki/files.ts'

/** The settings that a server with --k0s started with, which surveys compare with k0s's current configuration. */
export interface K0sAttachment {
  readonly dataDir: string
  readonly apiPort: number
  readonly listen: { readonly host?: string | undefined, readonly port: number }
}

export interface ServerFile {
  /** The URL advertised to joiners. */
  readonly url: string
  /** The URL for local clients, which bypasses any load balancer. */
  readonly localUrl: string
  /** Path to the CA certificate that verifies the API. */
  readonly caFile: string
  /** Path to a CA key that tokens can grant access to. */
  readonly caKeyFile?: string | undefined
  /** Path to the CA certificate that signs member certificates, if any. Its key is `caKeyFile`. */
  readonly etcdCaFile?: string | undefined
  readonly etcd: EtcdAccess
  /** The key pair for peer ports, if it differs from the key pair for client ports. */
  readonly peer?: KeyPairPaths | undefined
  /** The cluster settings that this server's options override. */
  readonly overrides: Settings
  /** Set if the server uses the member in this directory instead of --etcd-endpoints. */
  readonly memberDir?: string | undefined
  /** True if Lockkeeper bootstrapped the cluster. */
  readonly standalone: boolean
  /** Set if tokens are stored in Kubernetes rather than in etcd. */
  readonly kubeconfig?: string | undefined
  /** Set if the server runs with --k0s. */
  readonly k0s?: K0sAttachment | undefined
}

const parseServerFile = jsonParser({
  type: 'object',
  properties: {
    url: TEXT,
    localUrl: TEXT,
    caFile: TEXT,
    caKeyFile: TEXT,
    etcdCaFile: TEXT,
    etcd: { type: 'object', properties: { endpoints: TEXTS }, additionalProperties: TEXT, required: ['endpoints'] },
    peer: TEXT_MAP,
    overrides: TEXT_MAP,
    memberDir: TEXT,
    standalone: BOOLEAN,
    kubeconfig: TEXT,
    k0s: {
      type: 'object',
      properties: { dataDir: TEXT, apiPort: NUMBER, listen: { properties: { host: TEXT, port: NUMBER } } },
      required: ['dataDir', 'apiPort', 'listen']
    }
  },
  required: ['url', 'caFile', 'etcd']
})

/** Returns the path of `server.json` in a data directory. */
export function serverFilePath (dataDir: string): string {
  return join(dataDir, 'server.json')
}

/** Runs `work` as the user who controls a server's data directory; see {@link withOwnerOf}. */
export async function asServerOwner<T> (dataDir: string, work: () => Promise<T>): Promise<T> {
  return withOwnerOf(serverFilePath(dataDir), work)
}

/** Writes `server.json` atomically, creating the data directory if necessary. */
export async function writeServerFile (dataDir: string, file: ServerFile): Promise<void> {
  await mkdir(dataDir, { recursive: true, mode: 0o700 })
  await writeStateFile(serverFilePath(dataDir), file)
}

/**
 * Reads `server.json`.
 * @returns undefined if the file does not exist or its format is not recognized
 * @throws UsageError if the invoking user lacks permission to read the file
 */
export async function readServerFile (dataDir: string): Promise<ServerFile | undefined> {
  const path = serverFilePath(dataDir)
  try {
    return await readJsonFile(path, parseServerFile) as ServerFile | undefined
  } catch (cause) {
    if (!hasErrorCode(cause, 'EACCES') || droppedUser() !== undefined) throw cause
    const message = `cannot read ${path}: permission denied. Run this command as root or as the server's user`
    throw new UsageError(message, { code: 'InsufficientPrivileges', cause })
  }
}
