/** The cluster behind a server. */
import type { FastifyPluginAsync } from 'fastify'
import type { SavedSettings } from '../admission/rules/settings.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { settingsFromFlags } from '../config/options.ts'
import { resolveSettings } from '../config/settings.ts'
import type { ExpectedCluster } from '../etcd/client/bound-endpoint.ts'
import { tryLockDirectory } from '../lib/directory-lock.ts'
import * as durable from '../lib/durable.ts'
import { LockkeeperError } from '../lib/errors.ts'
import { loadServerPki } from '../pki/trust/server-pki.ts'
import type { ServerPki } from '../pki/trust/server-pki.ts'
import type { Lifecycle } from './context.ts'
import { createLiveSettings } from './live-settings.ts'
import type { LiveSettings } from './live-settings.ts'
import type { K0sAttachment } from './server-file.ts'
import { readSettingsFile } from './settings-file.ts'

export interface Backend {
  readonly access: EtcdAccess
  readonly pki: ServerPki
  readonly settings: LiveSettings
  /** This host's copy of the settings, as of the server's start. */
  readonly savedSettings: readonly SavedSettings[]
  /** True if Lockkeeper bootstrapped the cluster. */
  readonly isStandalone: boolean
  /** The routes, metrics and background work that this kind of cluster adds to the server. */
  readonly plugins: readonly FastifyPluginAsync[]
  /** Set if Lockkeeper runs the member that the server connects to. */
  readonly member?: BackendMember
  readonly k0s?: K0sAttachment
}

export interface BackendMember extends ExpectedCluster {
  /** The member directory. */
  readonly path: string
  readonly peerUrl: string
  readonly clientUrl: string
  /** Rejects if the member has changed in a way that requires the server to restart. Resolves at shutdown. */
  readonly changed: Promise<void>
  /** Resolves if the server must load the member's CAs again. */
  readonly casChanged?: Promise<void>
  /** Set during a rotation of the CAs. What the server learns of the members until its end must not outlive it. */
  readonly rotationId?: string | undefined
  /** True if the member has its certificates from that rotation. The server restarts no more until the end. */
  readonly isRotated?: boolean
}

/** Returns the backend for an etcd that another tool runs (`--etcd-endpoints`). */
export async function openAttachedBackend (lifecycle: Lifecycle, access: EtcdAccess): Promise<Backend> {
  const { flags, logger } = lifecycle
  await lockServerDir(lifecycle)
  const pki = await loadServerPki(flags.dataDir, flags.pkiDir, access.ca)
  const settings = createLiveSettings({}, settingsFromFlags(flags), stored => resolveSettings(stored, false), logger)
  const savedSettings = await readSettingsFile(flags.dataDir)
  return { access, pki, settings, savedSettings, isStandalone: false, plugins: [] }
}

/**
 * Creates the server's data directory, and locks it until the server closes.
 * @throws LockkeeperError with the code `DataDirInUse`
 */
export async function lockServerDir (
  { flags: { dataDir }, onClose }: Pick<Lifecycle, 'onClose'> & { readonly flags: Pick<Lifecycle['flags'], 'dataDir'> }
): Promise<void> {
  await durable.mkdir(dataDir, 0o700)
  const release = await tryLockDirectory(dataDir)
  if (release === undefined) {
    throw new LockkeeperError(`cannot use ${dataDir}: another server is using it`,
      { code: 'DataDirInUse', hint: 'Stop that server, or use a different --data-dir' })
  }
  onClose(release)
}
