/** Direct etcd access for operator commands, which need neither a token nor a running server. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { AdmissionDeps } from '../admission/ports.ts'
import { DEFAULT_POLICY } from '../admission/rules/policy.ts'
import type { Policy } from '../admission/rules/policy.ts'
import { missingVoters } from '../admission/rules/quorum.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import type { ViewCache } from '../admission/view.ts'
import { parseEtcdAccess } from '../config/etcd-access.ts'
import type { ClusterFlags } from '../config/options.ts'
import type { EtcdCredentials } from '../etcd/client/endpoint.ts'
import type { PeerCredentials } from '../etcd/probe/http-client.ts'
import { readK0sUnit } from '../k0s/unit.ts'
import { readServerFile } from '../server/state-file.ts'
import type { ServerFile } from '../server/state-file.ts'
import { CommandError } from './errors.ts'
import { WARNINGS_ONLY } from './output/warnings.ts'

/** A server's first start normally takes a few seconds. */
const FIRST_START_TIMEOUT_MS = 15_000
const POLL_INTERVAL_MS = 200

export interface ClusterAccess {
  readonly deps: AdmissionDeps
  /** Undefined if no server has run on this host and the cluster was specified with --etcd-endpoints. */
  readonly server: ServerFile | undefined
  readonly credentials: EtcdCredentials
  readonly peerCredentials: PeerCredentials
}

export interface Cluster extends ClusterAccess {
  readonly views: ViewCache
  readonly policy: Policy
}

/** Returns the local server's state file, if any. Waits for the file if the server is starting for the first time. */
export async function findServer ({ dataDir, etcdEndpoints }: ClusterFlags): Promise<ServerFile | undefined> {
  for (let attempt = 0; ; attempt++) {
    const server = await readServerFile(dataDir)
    // A server creates its PKI first, and writes the state file only once it is listening.
    const isStarting = server === undefined && etcdEndpoints === undefined && existsSync(join(dataDir, 'pki'))
    // The timeout counts from process start, because a command may call this function several times.
    if (!isStarting || performance.now() >= FIRST_START_TIMEOUT_MS) return server
    if (attempt === 0) process.stderr.write('waiting for the server to start…\n')
    await sleep(POLL_INTERVAL_MS)
  }
}

/**
 * Connects to etcd, runs `action`, and closes the connection.
 * @throws CommandError if neither the flags nor the server's state file specify etcd endpoints
 */
export async function withClusterAccess<T> (
  flags: ClusterFlags, action: (access: ClusterAccess) => Promise<T>
): Promise<T> {
  const server = await findServer(flags)
  const explicitAccess = parseEtcdAccess(flags)
  const access = explicitAccess ?? server?.etcd
  if (access === undefined) {
    const remediation = await readK0sUnit() === undefined
      ? 'Run `lockkeeper serve`, or specify the server\'s --data-dir or the cluster\'s --etcd-endpoints'
      : 'To protect this k0s controller, run `lockkeeper install server --k0s` as root'
    throw new CommandError(`cannot locate etcd: no server state found in ${flags.dataDir}. ${remediation}`)
  }
  if (explicitAccess === undefined && server?.k0s !== undefined && !existsSync(join(server.k0s.dataDir, 'pki'))) {
    throw new CommandError(`cannot locate etcd: ${server.k0s.dataDir} has no certificates. ` +
      'If you ran `k0s reset`, join this controller again, then run `lockkeeper install server --k0s`')
  }
  const { connectEtcd } = await import('../etcd/connect.ts')
  const { readCredentials } = await import('../etcd/client/credentials.ts')
  const { systemClock } = await import('../lib/clock.ts')
  const { resolveHost } = await import('../lib/dns.ts')
  const credentials = await readCredentials(access, explicitAccess === undefined ? server?.peer : undefined)
  const etcd = connectEtcd({ endpoints: access.endpoints, ...credentials })
  try {
    const deps = { ...etcd, clock: systemClock, resolveHost, logger: WARNINGS_ONLY }
    return await action({ deps, server, ...credentials })
  } finally {
    etcd.close()
  }
}

/** Runs `action` like {@link withClusterAccess}, and also provides a view cache and the server's admission policy. */
export async function withCluster<T> (flags: ClusterFlags, action: (cluster: Cluster) => Promise<T>): Promise<T> {
  const { startViewCache } = await import('../admission/view.ts')
  return await withClusterAccess(flags, async access => {
    const views = startViewCache(access.deps)
    try {
      return await action({ ...access, views, policy: { ...DEFAULT_POLICY, ...access.server?.policy } })
    } finally {
      await views.close()
    }
  })
}

/**
 * Returns a fresh view of the cluster, or undefined if etcd is unavailable. A degraded view is read a second time,
 * because the initial connections can time out on a busy host.
 */
export async function readConfirmedView (views: ViewCache): Promise<ClusterView | undefined> {
  const view = await views.refresh()
  const isDegraded = view !== undefined && (view.stale || missingVoters(view).length > 0)
  return isDegraded ? views.refresh() : view
}
