/**
 * Joins this host to an existing etcd cluster and runs its member. The joiner cannot bootstrap a cluster, because etcd
 * always starts with `--initial-cluster-state=existing`.
 */
import * as durable from '../../lib/durable.ts'
import { RefusedError } from '../../lib/errors.ts'
import { ensureCertificates } from '../certificates/renewal.ts'
import { checkServiceEnvironment, parseExtraFlags } from '../etcd/config.ts'
import { stopOrphan } from '../etcd/spawn.ts'
import { discardStaleFence } from '../fencing/files.ts'
import { corruptDataHint, FOREIGN_ETCD_HINT } from '../remedies.ts'
import { lockMemberDir, moveEtcdDataAside, removeMemberLeftovers } from '../state/directory.ts'
import { readMoveAsideId } from '../state/member-file.ts'
import { prepareRotatedStart } from '../state/rotation-file.ts'
import { hasWal } from '../storage/data-dir.ts'
import { EtcdDataError, withRemediation } from '../storage/data-file.ts'
import { requestSync } from '../sync/sync.ts'
import type { JoinContext, JoinOptions, Membership } from './context.ts'
import { applyMoveAside } from './move-aside.ts'
import { adoptMember } from './phases/adopt.ts'
import { configureMember } from './phases/configure.ts'
import { inspectEmptyMemberDir, prepareMemberDir } from './phases/inspect.ts'
import type { LocalState } from './phases/inspect.ts'
import { awaitPreflight, runPreflightOnce } from './phases/preflight.ts'
import { recoverFromExit } from './phases/recover.ts'
import { requestMembership } from './phases/request-membership.ts'
import { resumeMember } from './phases/resume.ts'
import { superviseEtcd } from './phases/supervise.ts'
import { DEFAULT_TIMEOUT_MS, RetryBudget } from './retry.ts'
import { discardIntent, rollBackIfNeverStarted } from './rollback.ts'
import { selectRunner } from './runners/select.ts'
import { listMemberNames, listPreferredMembers } from './token.ts'

/**
 * Joins the cluster, or restarts the existing member. Resolves when etcd exits because `signal` was aborted or the
 * member left the cluster. If a service manager runs etcd, resolves as soon as the environment file is written.
 * @throws LockkeeperError with one of the codes in errors.ts
 */
export async function joinCluster (options: JoinOptions): Promise<void> {
  const { etcdFlags = [], checkOnly = false, timeoutMs = DEFAULT_TIMEOUT_MS } = options
  const extraFlags = parseExtraFlags(etcdFlags)
  if (options.etcdEnvFile !== undefined) checkServiceEnvironment()
  const isNamed = options.name !== undefined || options.dataDir !== undefined
  const { generated, chosen } = await listMemberNames(isNamed ? undefined : options.membersDir)
  const preferredNames = await listPreferredMembers(options, generated)
  const { memberDir, node, release } = await lockMemberDir(options, preferredNames, chosen)
  const platform = options.platformFor(memberDir)
  const runner = selectRunner(options, memberDir)
  const context: JoinContext = { ...options, memberDir, defaultName: node, isNamed, extraFlags, platform, runner }
  try {
    if (checkOnly) await runPreflightOnce(context, await inspectEmptyMemberDir(context))
    else await runUntilDone(context, timeoutMs)
  } finally {
    release()
    // Best effort: rmdir succeeds only if the join left the directory empty.
    await durable.rmdir(memberDir.path).catch(() => undefined)
  }
}

/** Runs one attempt. Every attempt starts from the state on disk, so a retry behaves like a restart after a crash. */
async function runPhases (context: JoinContext, budget: RetryBudget): Promise<'done' | 'retry'> {
  const local = await prepareMemberDir(context)
  const membership = await obtainMembership(context, local, budget.deadlineMs)
  const tls = await ensureCertificates(context, membership.member)
  const prepared = await configureMember(context, membership, tls, local.binary)
  await discardStaleFence(context.memberDir, prepared.member)
  await requestSync(context.memberDir) // The certificate may have been reissued, or may be waiting for a server.
  const etcd = await context.runner.start(prepared)
  if (etcd === undefined) return 'done'
  const exit = await superviseEtcd(context, prepared, etcd) // Awaits promotion, then etcd's exit.
  return context.signal.aborted ? 'done' : recoverFromExit(context, prepared, exit, budget)
}

async function obtainMembership (context: JoinContext, local: LocalState, deadlineMs: number): Promise<Membership> {
  switch (local.kind) {
    case 'request': {
      await moveEtcdDataAside(context) // A failed start can leave a database without a WAL.
      const preflight = await awaitPreflight(context, local, deadlineMs)
      return requestMembership(context, preflight, deadlineMs)
    }
    case 'start':
      return { member: await resumeMember(context, local.member) }
    case 'adopt':
      return { member: await adoptMember(context, local.binary) }
  }
}

/** Repeats the phases until no retry is needed, and cleans up after an incomplete join. */
async function runUntilDone (context: JoinContext, timeoutMs: number): Promise<void> {
  const { memberDir, platform, runner } = context
  try {
    await runner.reserveDirectory()
    await stopOrphan(memberDir.pidFile, memberDir.findEtcdDir())
    await removeMemberLeftovers(memberDir)
    // Without its data, the host rejoins, perhaps a cluster that a restore has returned to the old CAs. With it, it
    // starts on a full disk too.
    if (hasWal(memberDir.findEtcdDir())) await prepareRotatedStart(memberDir).catch(() => undefined)
    await applyMoveAside(context)
    const budget = new RetryBudget(timeoutMs)
    while (await runPhases(context, budget) === 'retry') continue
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
