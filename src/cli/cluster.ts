/** Access to the cluster of this host's server. It takes no token, and the server need not run. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { AdmissionDeps } from '../admission/ports.ts'
import { missingVoters } from '../admission/rules/quorum.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import { DEFAULT_POLICY } from '../admission/rules/policy.ts'
import type { Policy } from '../admission/rules/policy.ts'
import type { ViewCache } from '../admission/view.ts'
import { parseEtcdAccess } from '../config/etcd-access.ts'
import type { ClusterFlags } from '../config/options.ts'
import type { EtcdCredentials } from '../etcd/client/endpoint.ts'
import type { PeerCredentials } from '../etcd/probe/peer-port.ts'
import { readServerFile } from '../server/state-file.ts'
import type { ServerFile } from '../server/state-file.ts'
import { CommandError } from './errors.ts'
import { WARNINGS_ONLY } from './output/warnings.ts'

/** A first start takes a few seconds. */
const FIRST_START_MS = 15_000
const LOOK_EVERY_MS = 200

export interface ClusterAccess {
  readonly deps: AdmissionDeps
  /** Undefined where no server has run and the flags name the cluster. */
  readonly server: ServerFile | undefined
  readonly credentials: EtcdCredentials
  readonly peerCredentials: PeerCredentials
}

export interface Cluster extends ClusterAccess {
  readonly views: ViewCache
  readonly policy: Policy
}

/** @returns what this host's server has written down; waits for one that is just making its first start */
export async function findServer ({ dataDir, etcdEndpoints }: ClusterFlags): Promise<ServerFile | undefined> {
  for (let isTold = false; ; isTold = true) {
    const server = await readServerFile(dataDir)
    // It makes the PKI first, and this file when it serves.
    const isStarting = server === undefined && etcdEndpoints === undefined && existsSync(join(dataDir, 'pki'))
    // Since this command was started: it may look for the server more than once.
    if (!isStarting || performance.now() >= FIRST_START_MS) return server
    if (!isTold) process.stderr.write('waiting for the server to start…\n')
    await pause(LOOK_EVERY_MS)
  }
}

/** @throws CommandError when neither the flags nor a server say where etcd is */
export async function withClusterAccess<T> (flags: ClusterFlags, work: (place: ClusterAccess) => Promise<T>): Promise<T> {
  const server = await findServer(flags)
  const named = parseEtcdAccess(flags)
  const access = named ?? server?.etcd
  if (access === undefined) {
    throw new CommandError(`no server has run with the data directory ${flags.dataDir}: ` +
      'start one with `lockkeeper serve`, or give its --data-dir or the cluster\'s --etcd-endpoints')
  }
  const { connectEtcd } = await import('../etcd/connect.ts')
  const { readCredentials } = await import('../etcd/client/credentials.ts')
  const { systemClock } = await import('../lib/clock.ts')
  const { resolveHost } = await import('../lib/dns.ts')
  const credentials = await readCredentials(access, named === undefined ? server?.peer : undefined)
  const etcd = connectEtcd({ endpoints: access.endpoints, ...credentials })
  try {
    const world = { ...etcd, clock: systemClock, resolveHost, logger: WARNINGS_ONLY }
    return await work({ deps: world, server, ...credentials })
  } finally {
    etcd.close()
  }
}

/**
 * The cluster as a command shows it. Looks again when a voter seems to be missing: on a busy host the first connections
 * may take too long.
 */
export async function readConfirmedView (views: ViewCache): Promise<ClusterView | undefined> {
  const view = await views.refresh()
  const isFine = view === undefined || (!view.stale && missingVoters(view).length === 0)
  return isFine ? view : views.refresh()
}

export async function withCluster<T> (flags: ClusterFlags, work: (cluster: Cluster) => Promise<T>): Promise<T> {
  const { startViewCache } = await import('../admission/view.ts')
  return await withClusterAccess(flags, async place => {
    const views = startViewCache(place.deps)
    try {
      return await work({ ...place, views, policy: { ...DEFAULT_POLICY, ...place.server?.policy } })
    } finally {
      await views.close()
    }
  })
}
