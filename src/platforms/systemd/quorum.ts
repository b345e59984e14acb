/** Protects quorum while the installer restarts the local etcd member. */
import { hostname } from 'node:os'
import { isDeepStrictEqual } from 'node:util'
import { readConfirmedView } from '../../admission/confirm.ts'
import { findHostMember } from '../../admission/find-member.ts'
import type { AdmissionDeps } from '../../admission/ports.ts'
import { proveBeforeStop } from '../../admission/proof.ts'
import { describeOutage } from '../../admission/responses.ts'
import {
  describeMaintenance, explainStaleView, formatMember, ignoreMaintenance, isInMaintenance, keepsQuorumWithout,
  missingVoters, quorum, readyVoters, voters
} from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { createLeasedKey } from '../../admission/state/lease.ts'
import type { LeasedKey } from '../../admission/state/lease.ts'
import { RESTART_LOCK_KEY } from '../../admission/state/maintenance.ts'
import { startViewCache } from '../../admission/view.ts'
import type { PlanContext } from '../../cluster/plan/context.ts'
import type { QuorumRisk, RestartGuard } from '../../cluster/plan/plan.ts'
import { waitUntil } from '../../cluster/plan/wait.ts'
import { toAdmissionDeps, withEtcd } from '../../etcd/connect.ts'
import type { EtcdOptions } from '../../etcd/connect.ts'
import type { EtcdFailure, FailureKind } from '../../lib/etcd.ts'
import { hostAddresses, urlHost } from '../../lib/net.ts'
import type { Result } from '../../lib/result.ts'
import { WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'

/** The holder cannot renew its lease while its etcd is down, so the TTL must outlast a restart. */
const RESTART_LOCK_TTL_MS = 120_000
/** Outlasts the election, or in a two-voter cluster the outage, that another host's restart may cause. */
const MAX_OUTAGE_MS = 20_000
const LASTING_FAILURES: readonly FailureKind[] = ['auth', 'no-space', 'corrupt', 'learner-endpoint']
const CALL_OPTIONS = { timeoutMs: WRITE_TIMEOUT_MS }
const ACTION = 'this command restarts the local etcd member'

/** The outcome of waiting for the restart lock. Empty in a dry run. */
interface RestartLock {
  readonly lease?: LeasedKey
  readonly failure?: EtcdFailure
  /** Whether another host held the lock in the meantime. */
  readonly hasWaited?: boolean
}

interface Turn {
  /** The view by which to assess the restart. */
  readonly view: ClusterView
  /** Describes the maintenance that has to end first, if any. */
  readonly awaited?: string | undefined
}

/** Returns a view of the cluster, which is stale without quorum. Fails if etcd is unreachable or denies access. */
export async function readCluster (deps: AdmissionDeps): Promise<Result<{ view: ClusterView }>> {
  const views = startViewCache(deps)
  try {
    const view = await readConfirmedView(views)
    return view === undefined ? { ok: false, message: describeOutage(views).detail } : { ok: true, view }
  } finally {
    await views.close()
  }
}

/** Returns a view like {@link readCluster}. Under the lock, only the voters that prove their progress are ready. */
async function readProvenCluster (deps: AdmissionDeps, { lease }: RestartLock): Promise<Result<Turn>> {
  const cluster = await readCluster(deps)
  if (!cluster.ok) return cluster
  const local = cluster.view.maintenance && await findHostMember(cluster.view)
  const turn = decideTurn(cluster.view, local)
  if (lease === undefined || turn.view.stale || turn.awaited !== undefined) return { ok: true, ...turn }
  const proof = await proveBeforeStop(deps, { view: turn.view, lock: lease }, toleratesRestart)
  return proof.ok ? { ok: true, view: proof.value } : { ok: false, message: proof.failure.message }
}

/**
 * Decides what a maintenance means for the restart of the local member. The member in maintenance may be restarted as
 * before. Another has to wait if the quorum needs it, but not if it is broken already, since the restart may repair it.
 * @param local undefined if it is not known
 */
export function decideTurn (view: ClusterView, local: ObservedMember | undefined): Turn {
  if (local !== undefined && isInMaintenance(view, local)) return { view: ignoreMaintenance(view) }
  const isNeeded = !toleratesRestart(view) && local?.ready !== false
  return { view, awaited: isNeeded ? describeMaintenance(view) : undefined }
}

function toleratesRestart (view: ClusterView): boolean {
  return readyVoters(view).length > quorum(voters(view).length)
}

/** Returns the members that may be the local one. A peer URL with a name or behind NAT does not identify its host. */
function listLocalCandidates ({ members }: ClusterView, localAddresses: readonly string[]): readonly ObservedMember[] {
  const isLocal = (url: string): boolean => URL.canParse(url) && localAddresses.includes(urlHost(url))
  const local = members.filter(({ peerUrls }) => peerUrls.some(isLocal))
  return local.length > 0 ? local : members
}

function describeThisHost (): string {
  return `${hostname()} (${hostAddresses().join(', ')})`
}

/** Waits for the cluster-wide restart lock, so that installs that run in parallel restart one member at a time. */
async function acquireRestartLock (deps: AdmissionDeps, holder: string, context: PlanContext): Promise<RestartLock> {
  let hasWaited = false
  let lastResponseMs = deps.clock.now()
  return waitUntil<RestartLock>(async () => {
    // Repeat this, because an interrupted run may have left etcd restarting.
    await clearStaleLock(deps, holder)
    const created = await createLeasedKey(deps, RESTART_LOCK_KEY, holder, RESTART_LOCK_TTL_MS)
    if (created.ok) {
      if (created.value !== undefined) return { ok: true, lease: created.value, hasWaited }
      hasWaited = true
      lastResponseMs = deps.clock.now()
      return { ok: false, message: `waiting for another host's restart (/lockkeeper/${RESTART_LOCK_KEY} in etcd)` }
    }
    const { failure } = created
    const isFinal = LASTING_FAILURES.includes(failure.kind) || deps.clock.now() - lastResponseMs >= MAX_OUTAGE_MS
    return isFinal ? { ok: true, failure, hasWaited } : { ok: false, message: 'waiting for etcd' }
  }, context)
}

/**
 * Deletes a lock that an installer could not release. Only one installer runs per host, so this host's lock is stale.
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
 * Returns the risk of restarting the local member, or undefined if the other voters keep quorum. Without the lock,
 * other hosts may be restarting too, so `--yes` suffices only if etcd itself reports that it needs repair.
 */
export function assessRestart (
  cluster: Result<Turn>, { failure, hasWaited = false }: RestartLock = {},
  localAddresses: readonly string[] = []
): QuorumRisk | undefined {
  if (failure?.kind === 'learner-endpoint') return undefined
  if (!cluster.ok) return refuse(`cannot check the other voters: ${cluster.message}`)
  const { view, awaited } = cluster
  if (awaited !== undefined) return { message: `${ACTION}, and would wait while ${awaited}`, requiresConsent: true }
  const missing = missingVoters(view).map(formatMember).join(', ')
  const voterCount = voters(view).length
  const keepsQuorum = toleratesRestart(view)
  // Otherwise a change that breaks one member would go on to break them all.
  if (hasWaited && !keepsQuorum && missing !== '') return refuse(`another host's restart left ${missing} unavailable`)
  if (failure !== undefined || view.stale) {
    const statuses = view.members.flatMap(({ status }) => status ?? [])
    const isLeaderless = statuses.length > 0 && statuses.every(({ leader }) => leader === undefined)
    const problem = `etcd cannot store the restart lock (${failure?.message ?? explainStaleView(view).detail})`
    if (!isLeaderless && view.alarms.length === 0) return refuse(problem)
    return { message: `${ACTION}, and ${problem}. Make sure that no other member is restarting`, requiresConsent: true }
  }
  if (keepsQuorum) return assessConnections(view, localAddresses)
  const message = `${ACTION}. The cluster loses quorum during the restart`
  if (missing === '') {
    const size = voterCount === 1 ? 'one voter' : 'two voters'
    return { message: `${message}, because it has ${size}`, requiresConsent: false }
  }
  // An address does not prove which member is local, so the operator still has to confirm.
  const dispensable = listLocalCandidates(view, localAddresses).filter(member => keepsQuorumWithout(view, member))
  const exception = dispensable.length === 0
    ? ''
    : `, unless that member is ${dispensable.map(formatMember).join(' or ')}`
  return {
    message: `${message}${exception}. To avoid losing quorum, first restore the unavailable voters: ${missing}`,
    requiresConsent: true
  }
}

function assessConnections (view: ClusterView, localAddresses: readonly string[]): QuorumRisk | undefined {
  const needed = listLocalCandidates(view, localAddresses).find(member => !keepsQuorumWithout(view, member))
  if (needed === undefined) return undefined
  const message = `${ACTION}. The cluster loses quorum while ${formatMember(needed)} restarts, because the other ` +
    'voters are not connected to each other. To avoid that, first follow the advice of `lockkeeper doctor`'
  return { message, requiresConsent: true }
}

function refuse (problem: string): QuorumRisk {
  const message = `${ACTION}, but ${problem}. To continue anyway, make sure that the cluster can tolerate it, stop ` +
    'the member (`systemctl stop etcd`, or `k0s stop`), and run this command again'
  return { message, requiresConsent: true, isRefused: true }
}

/**
 * Returns the guard for a plan that restarts the local member.
 * @param loadOptions loads the options for connecting to that member
 * @param holder names the member in the lock, if its host may have several
 */
export function guardRestart (loadOptions: () => Promise<EtcdOptions | undefined>, holder?: string): RestartGuard {
  return async (apply, options) => {
    options.onEvent({ kind: 'step', phase: 'preflight', message: 'check that the cluster can tolerate a restart' })
    const etcd = await loadOptions().catch(() => undefined)
    if (etcd === undefined) {
      return apply(assessRestart({ ok: false, message: 'the state file or the certificates are unreadable' }))
    }
    try {
      await withEtcd(etcd, async connection => withRestartLock(toAdmissionDeps(connection), options, apply, holder))
    } finally {
      // Best effort: otherwise the lock expires.
      await releaseAtNewEndpoint(etcd, loadOptions).catch(() => undefined)
    }
  }
}

/** If the restart has moved the client port, the lock could not be released there, and would block the next host. */
async function releaseAtNewEndpoint (
  previous: EtcdOptions, loadOptions: () => Promise<EtcdOptions | undefined>
): Promise<void> {
  const current = await loadOptions()
  if (current === undefined || isDeepStrictEqual(current.endpoints, previous.endpoints)) return
  await withEtcd(current, async connection => clearStaleLock(toAdmissionDeps(connection), describeThisHost()))
}

/**
 * Waits for this host's turn, assesses a restart, and calls `apply` with its risk. Holds the restart lock throughout,
 * except in a dry run.
 */
export async function withRestartLock (
  deps: AdmissionDeps, options: PlanContext & { readonly dryRun: boolean },
  apply: (risk: QuorumRisk | undefined) => Promise<void>, holder = describeThisHost()
): Promise<void> {
  for (;;) {
    const lock = options.dryRun ? {} : await acquireRestartLock(deps, holder, options)
    try {
      const cluster = await readProvenCluster(deps, lock)
      const mustWait = lock.lease !== undefined && cluster.ok && cluster.awaited !== undefined
      if (!mustWait) {
        await apply(assessRestart(cluster, lock, hostAddresses()))
        return
      }
    } finally {
      await lock.lease?.release()
    }
    // Wait without the lock, because the host in maintenance may need it for a restart of its own.
    await awaitMaintenance(deps, options)
  }
}

async function awaitMaintenance (deps: AdmissionDeps, context: PlanContext): Promise<void> {
  await waitUntil<object>(async () => {
    const cluster = await readProvenCluster(deps, {})
    const awaited = cluster.ok ? cluster.awaited : undefined
    return awaited === undefined ? { ok: true } : { ok: false, message: `waiting while ${awaited}` }
  }, context)
}
