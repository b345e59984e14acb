import type { NewEvent } from '../admission/state/history.ts'
import { readClusterConfig } from '../admission/state/stored-settings.ts'
import { createEtcdTokenStore } from '../api/tokens/etcd-store.ts'
import { createSecretsClient } from '../api/tokens/kubernetes-api.ts'
import { createKubernetesTokenStore } from '../api/tokens/kubernetes-store.ts'
import { listServerUrls, omitUnsafeUrl } from '../api/tokens/servers.ts'
import type { TokenStore } from '../api/tokens/store.ts'
import { resolveSettings } from '../config/settings.ts'
import { systemClock } from '../lib/clock.ts'
import { hasErrorCode, LockkeeperError } from '../lib/errors.ts'
import { READ_TIMEOUT_MS } from '../lib/timeouts.ts'
import { PkiError } from '../pki/files.ts'
import { readCaKey } from '../pki/trust/server-pki.ts'
import { recordEvents, withClusterAccess, withLongTimeouts, withoutWatch } from './cluster.ts'
import type { ClusterAccess } from './cluster.ts'
import type { LocalNode } from './node.ts'
import { WARNINGS_ONLY } from './output/warnings.ts'
import type { TargetedFlags } from './target.ts'

/** A server repeats a slow call, but a command would fail. */
const KUBERNETES_TIMEOUT_MS = 15_000

/** The cluster's token store, and the connection details that go into a join token. */
export interface TokenAccess {
  readonly tokens: TokenStore
  readonly node: LocalNode | undefined
  /**
   * Returns the server URLs in order of preference, and the PEM CA that verifies them.
   * @throws LockkeeperError if this host does not know them
   */
  readonly findServers: () => Promise<{ readonly urls: readonly string[], readonly ca: string }>
  /** Converts a failed store operation to an error, with a hint that suits the store's backend. */
  readonly toError: (operation: string, failure: { readonly message: string, readonly cause?: unknown }) => Error
}

/** Opens the cluster's token store in etcd or Kubernetes, runs `action`, and closes the store. */
export async function withTokens (
  flags: TargetedFlags, action: (access: TokenAccess) => Promise<void>
): Promise<void> {
  const { node } = flags.target
  if (node !== undefined && node.server === undefined && !node.standalone && flags.kubeconfig === undefined) {
    throw new LockkeeperError('cannot manage tokens on this host: in an attached cluster, only the servers know ' +
      'where tokens are stored', { hint: 'Run this command on a host that runs a server' })
  }

  async function runWithStore (tokens: TokenStore, cluster?: ClusterAccess): Promise<void> {
    const hint = cluster === undefined ? '' : '. Run `lockkeeper doctor` to diagnose etcd'
    const toError: TokenAccess['toError'] = (operation, { message, cause }) =>
      new LockkeeperError(`cannot ${operation}: ${message}${hint}`, { cause })
    try {
      await action({ tokens, node, findServers: async () => findServers(flags, cluster), toError })
    } finally {
      tokens.close()
    }
  }
  const kubeconfig = flags.kubeconfig ?? (flags.etcdEndpoints === undefined ? node?.server?.kubeconfig : undefined)
  if (kubeconfig !== undefined) {
    const secrets = createSecretsClient(kubeconfig, KUBERNETES_TIMEOUT_MS)
    const events: NewEvent[] = []
    const tokens = createKubernetesTokenStore(secrets, systemClock, WARNINGS_ONLY, event => events.push(event))
    return runWithStore(tokens).finally(async () => recordEvents(flags.target, events))
  }
  // Only tokens that grant the CA key depend on it.
  const caKey = await readCaKey(node?.caKeyFile).catch(ignoreUnreadableKey)
  return withClusterAccess(flags.target, async cluster => {
    // With a watch, the token store would read every token into its cache, which only a server uses.
    const store = withoutWatch(withLongTimeouts(cluster.deps.store))
    return runWithStore(createEtcdTokenStore(store, systemClock, WARNINGS_ONLY, caKey), cluster)
  })
}

/** @param connected is undefined if the tokens are stored in Kubernetes */
async function findServers (
  flags: TargetedFlags, connected: ClusterAccess | undefined
): ReturnType<TokenAccess['findServers']> {
  const { node } = flags.target
  const ca = await node?.readServerCa()
  if (node === undefined || ca === undefined) {
    throw new LockkeeperError(`cannot determine the server URL and CA: no server state found in ${flags.dataDir} for ` +
      'this cluster', { hint: 'Start a server, or specify its --data-dir' })
  }
  const readConfig = async ({ deps, credentials }: ClusterAccess) => {
    const [copy] = node.savedSettings
    return { read: await readClusterConfig(deps.store, READ_TIMEOUT_MS, copy), etcdCa: credentials.ca?.toString() }
  }
  const reading = connected === undefined ? withClusterAccess(flags.target, readConfig) : readConfig(connected)
  // Best effort: tokens stored in Kubernetes can be created without access to etcd, and then list only this server.
  const { read, etcdCa } = await reading.catch(() => ({ read: undefined, etcdCa: undefined }))
  const { settings = {}, replicas = [] } = read?.ok === true ? read.value : {}
  const externalUrl = flags.externalUrl ?? node.overrides['external-url'] ??
    resolveSettings(omitUnsafeUrl(settings, ca, etcdCa), node.standalone)['external-url']
  const urls = listServerUrls({ externalUrl, localUrls: node.serverUrls, ca, etcdCa, replicas })
  if (urls.length === 0) {
    throw new LockkeeperError('cannot determine the server URL: no server is running',
      { hint: 'Start one. After `lockkeeper init`, that is `lockkeeper run`' })
  }
  return { urls, ca }
}

function ignoreUnreadableKey (error: unknown): undefined {
  if (error instanceof PkiError && hasErrorCode(error.cause, 'ENOTDIR', 'EACCES')) return undefined
  throw error
}
