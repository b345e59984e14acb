/** Direct etcd access for operator commands, which need neither a token nor a running server. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { LONG_TIMEOUT_FACTOR, readConfirmedView } from '../admission/confirm.ts'
import { describeOutage } from '../admission/responses.ts'
import type { Policy } from '../admission/rules/policy.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import { recordEvent } from '../admission/state/history.ts'
import type { NewEvent } from '../admission/state/history.ts'
import { startViewCache } from '../admission/view.ts'
import { ballotPath } from '../cluster/bootstrap/election/ballot-file.ts'
import { resolveSettings, toPolicy } from '../config/settings.ts'
import { loadEtcdOptions, toAdmissionDeps, withEtcd } from '../etcd/connect.ts'
import type { EtcdConnection } from '../etcd/connect.ts'
import { LockkeeperError } from '../lib/errors.ts'
import type { CallOptions, Store } from '../lib/etcd.ts'
import type { MemberDir } from '../member/state/directory.ts'
import { readMemberFile } from '../member/state/member-file.ts'
import { isLinkLost, LOST_LINK_HINT } from '../platforms/systemd/packages.ts'
import { findBindingBlocker } from '../server/binding.ts'
import { CHECK_JOURNALS, QUORUM_RUNBOOK } from '../server/k0s/runbooks.ts'
import { isGuardInstalled, readK0sUnit } from '../server/k0s/unit.ts'
import type { DoctorContext } from './doctor/context.ts'
import type { LocalNode } from './node.ts'
import { WARNINGS_ONLY } from './output/warnings.ts'
import type { Target } from './target.ts'

const ELECTION_HINT = 'If this host is still electing a founder, `lockkeeper status` shows whom it waits for. ' +
  'Otherwise, run this command on a node of the cluster'

export interface Cluster extends DoctorContext {
  /** Undefined if this host has no state, and the cluster was specified with --etcd-endpoints. */
  readonly node: LocalNode | undefined
}

export type ClusterAccess = Omit<Cluster, 'views' | 'policy'>

/**
 * Connects to etcd, runs `action`, and closes the connection.
 * @throws LockkeeperError if neither the flags nor this host's state specify etcd endpoints, or if another cluster's
 *   etcd has the local member's client port, or is the only one that responds at the server's endpoints
 */
export async function withClusterAccess<T> (
  { dataDir, node, explicitAccess, expected, reservedDir }: Target, action: (access: ClusterAccess) => Promise<T>
): Promise<T> {
  const server = node?.server
  const access = explicitAccess ?? node?.etcd
  if (access === undefined) {
    await requireK0sUp()
    if (reservedDir !== undefined) await rejectFormerMember(reservedDir)
    const remediation = await suggestSetup(dataDir)
    throw new LockkeeperError(`cannot locate etcd: no server or member found in ${dataDir}`, { hint: remediation })
  }
  if (explicitAccess === undefined && server?.k0s !== undefined && !existsSync(join(server.k0s.dataDir, 'pki'))) {
    await requireK0sUp()
    throw new LockkeeperError(`cannot locate etcd: ${server.k0s.dataDir} has no certificates`, {
      hint: 'If its disk is not mounted, mount it',
      runbook: '"After a manual k0s reset" in docs/k0s-runbooks.md'
    })
  }
  const options = await loadEtcdOptions(access, expected, explicitAccess === undefined ? server?.peer : undefined)
    .catch(async (error: unknown) => {
      // k0s creates the client certificate only once it has been given the CA.
      if (explicitAccess === undefined && server?.k0s !== undefined) await requireK0sUp()
      throw error
    })
  return withEtcd(options, async connection => {
    const isServerBound = explicitAccess === undefined && server !== undefined && server.k0s === undefined
    const blocker = isServerBound ? await findBindingBlocker(connection, dataDir) : undefined
    if (blocker !== undefined) throw new LockkeeperError(`cannot use etcd: ${blocker}`, { code: 'EndpointsDisagree' })
    const deps = toAdmissionDeps(connection, WARNINGS_ONLY)
    return action({ ...options, connection, deps, node, server }).finally(() => { reportMismatch(connection) })
  })
}

/** Replaces the outcome of calls that reached another cluster, because the remedies for an outage would mislead. */
function reportMismatch (connection: EtcdConnection): void {
  const mismatch = connection.mismatch()
  if (mismatch === undefined) return
  throw new LockkeeperError(mismatch, { code: 'ClusterIdMismatch', hint: 'Start that member, or use another node' })
}

/** @throws LockkeeperError if this host has a k0s controller that is down for a cause of its own */
async function requireK0sUp (): Promise<void> {
  if (await readK0sUnit() === undefined) return
  const { diagnoseK0s } = await import('../platforms/k0s/diagnosis.ts')
  const finding = await diagnoseK0s()
  if (finding !== undefined) throw new LockkeeperError(`cannot locate etcd: ${finding.message} ${finding.remediation}`)
}

/** @throws LockkeeperError if the directory's member is no longer in its cluster */
async function rejectFormerMember (memberDir: MemberDir): Promise<void> {
  const member = await readMemberFile(memberDir).catch(() => undefined)
  if (member?.phase !== 'left') return
  throw new LockkeeperError(`cannot locate etcd: ${member.node} left its cluster or was removed from it`, {
    code: 'MemberRemoved',
    hint: 'Run this command on a node of the cluster',
    runbook: '"A member was fenced or removed" in docs/runbooks.md'
  })
}

/** Returns the remedy for a host on which no server has run. */
async function suggestSetup (dataDir: string): Promise<string> {
  if (isLinkLost()) return LOST_LINK_HINT
  const hasUnit = await readK0sUnit() !== undefined
  if (await isGuardInstalled()) {
    const nextStep = hasUnit ? CHECK_JOURNALS : 'Install and start k0s, with a token unless it is the first controller'
    return `The server starts once k0s is ready. ${nextStep}. ` +
      'If `lockkeeper install server --k0s` was interrupted, run it again'
  }
  if (hasUnit) {
    return 'To protect this k0s controller, run `lockkeeper install server --k0s` as root. ' +
      `If its cluster has lost quorum or has split, first see ${QUORUM_RUNBOOK}`
  }
  if (existsSync(ballotPath(dataDir))) return ELECTION_HINT
  // A command that was interrupted early has left no trace.
  return 'Run this command on a node of the cluster, or specify its --data-dir or the cluster\'s --etcd-endpoints. ' +
    'If `lockkeeper install` or `lockkeeper restore` was interrupted on this host, run the same command again'
}

/**
 * Runs `action` like {@link withClusterAccess}, and also provides a view cache and the admission policy.
 * @param readsOnce opens no watch, for a command that does not wait for changes
 */
export async function withCluster<T> (
  target: Target, action: (cluster: Cluster) => Promise<T>, { readsOnce = false } = {}
): Promise<T> {
  return await withClusterAccess(target, async access => {
    const known = { savedSettings: access.node?.savedSettings, isK0s: access.server?.k0s !== undefined }
    const { deps } = access
    const views = startViewCache(readsOnce ? { ...deps, store: withoutWatch(deps.store) } : deps, known)
    const { standalone = false, overrides } = access.node ?? {}
    const policy = (): Policy =>
      toPolicy({ ...resolveSettings(views.latest()?.settings ?? {}, standalone), ...overrides })
    try {
      return await action({ ...access, views, policy })
    } finally {
      await views.close()
    }
  })
}

/** Adds to the history, for a command that has made its change without etcd. Ignores every failure. */
export async function recordEvents (target: Target, events: readonly NewEvent[]): Promise<void> {
  if (events.length === 0) return
  const record = async ({ deps }: ClusterAccess): Promise<unknown> =>
    Promise.all(events.map(async event => recordEvent(deps.store, event)))
  await withClusterAccess(target, record).catch(() => undefined)
}

/** Returns a store that reports no changes, so that no cache on top of it opens a watch. */
export function withoutWatch (store: Store): Store {
  return { ...store, onChange: () => () => undefined }
}

/** Returns a store whose writes wait as long as etcd does. A server retries a slow write, but a command would fail. */
export function withLongTimeouts (store: Store): Store {
  const extend = (options: CallOptions): CallOptions =>
    ({ ...options, timeoutMs: options.timeoutMs * LONG_TIMEOUT_FACTOR })
  return {
    ...store,
    txn: async (txn, options) => store.txn(txn, extend(options)),
    leaseGrant: async (ttlMs, options) => store.leaseGrant(ttlMs, extend(options))
  }
}

/** Returns a fresh view, or undefined if etcd is unavailable. On a terminal, says so if that takes a while. */
export async function readView ({ views, connection }: Cluster): Promise<ClusterView | undefined> {
  const view = await readConfirmedView(views, () => {
    if (process.stderr.isTTY) process.stderr.write('Not all members responded. Retrying with longer timeouts...\n')
  })
  reportMismatch(connection)
  return view
}

/**
 * Returns a view like {@link readView}.
 * @throws LockkeeperError if etcd is unavailable
 */
export async function readViewOrFail (cluster: Cluster): Promise<ClusterView> {
  const view = await readView(cluster)
  if (view === undefined) throw new LockkeeperError(describeOutage(cluster.views).detail)
  return view
}
