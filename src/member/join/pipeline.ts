/**
 * The one way to start a member, whatever runs it. No phase changes the member's data before the checks that can
 * refuse. None can bootstrap a cluster, because etcd always starts with `--initial-cluster-state=existing`.
 */
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import * as durable from '../../lib/durable.ts'
import { RefusedError } from '../../lib/errors.ts'
import { ensureCertificates } from '../certificates/renewal.ts'
import { buildMemberConfig, parseExtraFlags } from '../etcd/config.ts'
import { stopOrphan } from '../etcd/spawn.ts'
import { discardStaleFence } from '../fencing/files.ts'
import { corruptDataHint, FOREIGN_ETCD_HINT } from '../remedies.ts'
import { lockMemberDir, MemberDir, removeMemberLeftovers } from '../state/directory.ts'
import { readMoveAsideId } from '../state/member-file.ts'
import { recordRunByProgram } from '../state/program-marker.ts'
import { prepareRotatedStart } from '../state/rotation-file.ts'
import { hasWal } from '../storage/data-dir.ts'
import { EtcdDataError, withRemediation } from '../storage/data-file.ts'
import { requestSync } from '../sync/schedule.ts'
import type * as clientPhases from './client-phases.ts'
import type { JoinContext, JoinOptions, Membership } from './context.ts'
import { configureMember } from './phases/configure.ts'
import { inspectMemberDir } from './phases/inspect.ts'
import type { LocalState } from './phases/inspect.ts'
import { awaitPreflight } from './phases/preflight.ts'
import { requestMembership } from './phases/request-membership.ts'
import { checkAcceptedByPeers } from './preflight/readiness.ts'
import { DEFAULT_TIMEOUT_MS, RetryBudget } from './retry.ts'
import { discardIntent, rollBackIfNeverStarted } from './rollback.ts'
import type { PreparedMember, Runner } from './runners/runner.ts'
import { listMemberNames, listPreferredMembers } from './token.ts'

type ClientPhases = typeof clientPhases
export type ClientPhasesLoader = () => Promise<ClientPhases>

/** What differs between the callers of {@link startMember}. */
export interface Starter<T> {
  readonly loadClientPhases: ClientPhasesLoader
  /** The last phase: runs etcd, or hands its configuration over. */
  readonly run: (context: JoinContext, prepared: PreparedMember, budget: RetryBudget) => Promise<T | 'retry'>
}

/** Selects and locks the member's directory while `work` runs. */
export async function withJoinContext<T, R extends Runner> (
  options: JoinOptions, createRunner: (memberDir: MemberDir) => R, work: (context: JoinContext, runner: R) => Promise<T>
): Promise<T> {
  const extraFlags = parseExtraFlags(options.etcdFlags ?? [])
  const isNamed = options.name !== undefined || options.dataDir !== undefined
  const { generated, chosen } = await listMemberNames(isNamed ? undefined : options.membersDir)
  const preferredNames = await listPreferredMembers(options, generated)
  const { memberDir, node, release } = await lockMemberDir(options, preferredNames, chosen)
  const platform = options.platformFor(memberDir)
  const runner = createRunner(memberDir)
  try {
    return await work({ ...options, memberDir, defaultName: node, isNamed, extraFlags, platform, runner }, runner)
  } finally {
    release()
    // Best effort: rmdir succeeds only if the join left the directory empty.
    await durable.rmdir(memberDir.path).catch(() => undefined)
  }
}

/**
 * Repeats the phases until no retry is needed, and cleans up after an incomplete join.
 * @throws LockkeeperError with one of the codes in errors.ts
 */
export async function startMember<T> (context: JoinContext, starter: Starter<T>): Promise<T> {
  const { memberDir, platform, runner, timeoutMs = DEFAULT_TIMEOUT_MS } = context
  try {
    await runner.reserveDirectory()
    await stopOrphan(memberDir.pidFile, memberDir.findEtcdDir())
    await removeMemberLeftovers(memberDir)
    if (context.moveAside !== undefined) await (await starter.loadClientPhases()).applyMoveAside(context)
    const budget = new RetryBudget(timeoutMs)
    for (;;) {
      const result = await runPhases(context, starter, budget)
      if (result !== 'retry') return result
    }
  } catch (error) {
    if (error instanceof EtcdDataError) {
      if (memberDir.hasForeignData()) throw withRemediation(error, FOREIGN_ETCD_HINT)
      throw withRemediation(error, corruptDataHint(await readMoveAsideId(memberDir), platform.remedies))
    }
    if (error instanceof RefusedError) await discardIntent(memberDir)
    // Removing the state file also removes the reservation. A failure to restore it must not mask the original error.
    await runner.reserveDirectory().catch(() => undefined)
    throw error
  } finally {
    // A failure here must not mask the original error. The next run recovers from an outdated state file.
    await rollBackIfNeverStarted(context).catch(() => undefined)
  }
}

/** Runs one attempt. Every attempt starts from the state on disk, so a retry behaves like a restart after a crash. */
async function runPhases<T> (context: JoinContext, starter: Starter<T>, budget: RetryBudget): Promise<T | 'retry'> {
  const { memberDir } = context
  // Without its data, the host rejoins, perhaps a cluster that a restore has returned to the old CAs. With it, it
  // starts on a full disk too.
  if (hasWal(memberDir.findEtcdDir())) await prepareRotatedStart(memberDir).catch(() => undefined)
  const local = await inspectMemberDir(context)
  const membership = local.kind === 'request'
    ? await requestMembership(context, await awaitPreflight(context, local, budget.deadlineMs), budget.deadlineMs)
    : await restartMember(context, local, await starter.loadClientPhases())
  const tls = await ensureCertificates(context, membership.member)
  if (membership.initialCluster !== undefined) {
    // Until its start is recorded, a failure rolls the member back, so that it does not block the queue.
    await checkAcceptedByPeers(buildMemberConfig(context, membership.member, tls), membership.initialCluster)
  }
  const prepared = await configureMember(context, membership, tls, local.binary)
  await discardStaleFence(memberDir, prepared.member)
  await recordRunByProgram(memberDir, context.platform.isProgram === true)
  await requestSync(memberDir) // The certificate may have been reissued, or may be waiting for a server.
  return starter.run(context, prepared, budget)
}

async function restartMember (
  context: JoinContext, local: Exclude<LocalState, { kind: 'request' }>, phases: ClientPhases
): Promise<Membership> {
  const { runner, platform, peerUrl, onEvent } = context
  const isFixed = runner.hasFixedAddress === true
  const allowed = isFixed ? { ...context, peerUrl: undefined } : context
  const stored = local.kind === 'start' ? local.member : undefined
  const member = await (stored ? phases.resumeMember(allowed, stored) : phases.adoptMember(allowed, local.binary))
  await phases.checkUpgrade(context, member, local.binary)
  if (isFixed && normalizePeerUrl(peerUrl ?? member.peerUrl) !== normalizePeerUrl(member.peerUrl)) {
    const message = `ignoring --peer-url: this member is registered at ${member.peerUrl}. ` +
      `To move it, ${platform.remedies.move}`
    onEvent({ kind: 'warning', code: 'OptionIgnored', message })
  }
  return { member, stored }
}
