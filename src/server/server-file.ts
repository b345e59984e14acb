/**
 * The server's state file, `server.json`. Local commands such as `lockkeeper token` read it to connect to etcd
 * directly, so losing every token does not lock the operator out.
 */
import { join } from 'node:path'
import * as durable from '../lib/durable.ts'
import { hasErrorCode, UsageError } from '../lib/errors.ts'
import { BOOLEAN, jsonParser, NUMBER, TEXT, TEXT_MAP, TEXTS } from '../lib/json.ts'
import type { FromSchema } from '../lib/json.ts'
import { droppedUser, withOwnerOf } from '../lib/privileges.ts'
import { readJsonFile, writeStateFile } from '../lib/state-file.ts'

/** The settings that a server with --k0s started with, which surveys compare with k0s's current configuration. */
const K0S_ATTACHMENT = {
  type: 'object',
  properties: {
    dataDir: TEXT,
    apiPort: NUMBER,
    listen: { type: 'object', properties: { host: TEXT, port: NUMBER }, required: ['port'] },
    kubeconfig: TEXT,
    /** The directory with the records of the controller's past. */
    recordDir: TEXT
  },
  required: ['dataDir', 'apiPort', 'listen', 'kubeconfig', 'recordDir']
} as const

const SERVER_FILE = {
  type: 'object',
  properties: {
    /** The URL advertised to joiners. */
    url: TEXT,
    /** The URL for local clients, which bypasses any load balancer. */
    localUrl: TEXT,
    /** Path to the CA certificate that verifies the API. */
    caFile: TEXT,
    /** Path to a CA key that tokens can grant access to. */
    caKeyFile: TEXT,
    /** Path to the CA certificate that signs member certificates, if any. Its key is `caKeyFile`. */
    etcdCaFile: TEXT,
    /** The server's `EtcdAccess`. */
    etcd: {
      type: 'object',
      properties: { endpoints: TEXTS, ca: TEXT, cert: TEXT, key: TEXT, username: TEXT, passwordFile: TEXT },
      required: ['endpoints']
    },
    /** Paths to the key pair for peer ports, if it differs from the key pair for client ports. */
    peer: { type: 'object', properties: { cert: TEXT, key: TEXT }, required: ['cert', 'key'] },
    /** The cluster settings that this server's options override. */
    overrides: TEXT_MAP,
    /** Set if the server uses the member in this directory instead of --etcd-endpoints. */
    memberDir: TEXT,
    /** True if Lockkeeper bootstrapped the cluster. */
    standalone: BOOLEAN,
    /** True if the server takes part in a rotation of the CAs. An older version would give the new keys away. */
    canRotate: BOOLEAN,
    /** The rotation of the CAs for which the server has restarted for the last time. */
    rotationId: TEXT,
    /** Set if tokens are stored in Kubernetes rather than in etcd. */
    kubeconfig: TEXT,
    /** Set if the server runs with --k0s. */
    k0s: K0S_ATTACHMENT
  },
  required: ['url', 'localUrl', 'caFile', 'etcd', 'overrides', 'standalone']
} as const

const parseServerFile = jsonParser(SERVER_FILE)

export type K0sAttachment = FromSchema<typeof K0S_ATTACHMENT>
export type ServerFile = FromSchema<typeof SERVER_FILE>

/** Returns the path of `server.json` in a data directory. */
export function serverFilePath (dataDir: string): string {
  return join(dataDir, 'server.json')
}

/** Returns the paths of the API's certificate and key, if the server issues them itself. */
export function apiCertificateFiles (dataDir: string): { readonly cert: string, readonly key: string } {
  return { cert: join(dataDir, 'certs', 'server.crt'), key: join(dataDir, 'certs', 'server.key') }
}

/** Runs `work` as the user who controls a server's data directory; see {@link withOwnerOf}. */
export async function asServerOwner<T> (dataDir: string, work: () => Promise<T>): Promise<T> {
  return withOwnerOf(serverFilePath(dataDir), work)
}

/** Writes `server.json` when a server starts. Creates the data directory, or removes the temporary files in it. */
export async function writeServerFile (dataDir: string, file: ServerFile): Promise<void> {
  await durable.mkdir(dataDir, 0o700)
  await durable.removeLeftovers(dataDir)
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
    return await readJsonFile(path, parseServerFile)
  } catch (cause) {
    if (!hasErrorCode(cause, 'EACCES') || droppedUser() !== undefined) throw cause
    throw new UsageError(`cannot read ${path}: permission denied`,
      { code: 'InsufficientPrivileges', cause, hint: 'Run this command as root or as the server\'s user' })
  }
}
