/** Protects quorum while the installer restarts the local etcd member. */
import { hostname } from 'node:os'
import { NOOP_LOGGER } from '../admission/ports.ts'
import type { AdmissionDeps } from '../admission/ports.ts'
import { describeOutage } from '../admission/responses.ts'
import { formatMember, missingVoters, quorum, readyVoters, voters } from '../admission/rules/quorum.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import { createLeasedKey } from '../admission/state/lease.ts'
import type { HeldLease } from '../admission/state/lease.ts'
import { startViewCache } from '../admission/view.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { readCredentials } from '../etcd/client/credentials.ts'
import { connectEtcd } from '../etcd/connect.ts'
import type { EtcdOptions } from '../etcd/connect.ts'
import { systemClock } from '../lib/clock.ts'
import { resolveHost } from '../lib/dns.ts'
import { hostAddresses } from '../lib/net.ts'
import type { Result } from '../lib/result.ts'
import type { KeyPairPaths } from '../pki/files.ts'
import type { InstallContext } from './context.ts'
import { waitUntil } from './wait.ts'

const RESTART_LOCK_KEY = 'restart-lock'
/** The holder cannot renew its lease while its etcd is down, so the TTL must outlast a restart. */
const RESTART_LOCK_TTL_MS = 120_000
/** Outlasts the election that another host's restart may cause. */
const MAX_LOCK_FAILURES = 5
const CALL_OPTIONS = { timeoutMs: 2_000 }

export interface QuorumRisk {
  readonly message: string
  /** False if the outage is brief and unavoidable, so that an unattended run may proceed after the warning. */
  readonly requiresConsent: boolean
}

/**
 * Reads the credentials for a connection to etcd.
 * @throws UsageError if a file is unreadable
 */
export async function loadEtcdOptions (access: EtcdAccess, peer?: KeyPairPaths): Promise<EtcdOptions> {
  return { endpoints: access.endpoints, ...await readCredentials(access, peer) }
}

/** Connects to etcd, runs `action`, and closes the connection. */
export async function withEtcd<T> (options: EtcdOptions, action: (deps: AdmissionDeps) => Promise<T>): Promise<T> {
  const etcd = connectEtcd(options)
  try {
    return await action({ ...etcd, clock: systemClock, resolveHost, logger: NOOP_LOGGER })
  } finally {
    etcd.close()
  }
}

/** Returns a view of the cluster. Fails if etcd is unreachable or has no quorum. */
export async function readCluster (deps: AdmissionDeps): Promise<Result<{ view: ClusterView }>> {
  const views = startViewCache(deps)
  try {
    // The first refresh opens the connections, which can time out on a busy host.
    await views.refresh()
    const view = await views.refresh()
    if (view === undefined) return { ok: false, message: describeOutage(views).detail }
    return view.stale ? { ok: false, message: 'etcd has no quorum' } : { ok: true, view }
  } finally {
    await views.close()
  }
}

/**
 * Waits for the cluster-wide restart lock, so that installs that run in parallel restart one member at a time.
 * @returns undefined if etcd cannot store the lock. The restart may be what repairs etcd, so this is not an error.
 */
export async function acquireRestartLock (
  deps: AdmissionDeps, context: InstallContext
): Promise<HeldLease | undefined> {
  const holder = `${hostname()} (${hostAddresses().join(', ')})`
  await clearStaleLock(deps, holder)
  let lease: HeldLease | undefined
  let failures = 0
  await waitUntil(async () => {
    const created = await createLeasedKey(deps, RESTART_LOCK_KEY, holder, RESTART_LOCK_TTL_MS)
    failures = created.ok ? 0 : failures + 1
    lease = created.ok ? created.value : undefined
    if (lease !== undefined || failures >= MAX_LOCK_FAILURES) return { ok: true }
    return { ok: false, message: created.ok ? 'waiting for another host to restart its member' : 'waiting for etcd' }
  }, context)
  return lease
}

/**
 * Deletes a lock that a killed installer left behind. Only one installer runs per host, so this host's lock is stale.
 * Best effort: otherwise the lock expires.
 */
async function clearStaleLock ({ store }: AdmissionDeps, holder: string): Promise<void> {
  const key = RESTART_LOCK_KEY
  const read = await store.txn({ compare: [], success: [{ op: 'get', key }] }, CALL_OPTIONS)
  const lock = read.ok ? read.value.reads[0]?.[0] : undefined
  if (lock?.value !== holder) return
  const compare = [{ key, createRevision: lock.createRevision }]
  await store.txn({ compare, success: [{ op: 'delete', key }] }, CALL_OPTIONS)
}

/**
 * Returns the risk of restarting the local voter, or undefined if the other voters keep quorum.
 * @param isLockMissing true if etcd could not store the restart lock
 */
export function assessRestart (cluster: Result<{ view: ClusterView }>, isLockMissing = false): QuorumRisk | undefined {
  const action = 'this command restarts the local etcd member'
  if (!cluster.ok) {
    return { message: `${action}, and cannot check the other voters: ${cluster.message}`, requiresConsent: false }
  }
  const voterCount = voters(cluster.view).length
  if (readyVoters(cluster.view).length > quorum(voterCount)) {
    const message = `${action}, and etcd cannot store the restart lock. Make sure that no other member is restarting`
    return isLockMissing ? { message, requiresConsent: true } : undefined
  }
  const message = `${action}. The cluster loses quorum during the restart`
  const missing = missingVoters(cluster.view).map(formatMember).join(', ')
  return missing === ''
    ? { message: `${message}, because it has ${voterCount === 1 ? 'one voter' : 'two voters'}`, requiresConsent: false }
    : { message: `${message}. To avoid that, first restore the unavailable voters: ${missing}`, requiresConsent: true }
}
