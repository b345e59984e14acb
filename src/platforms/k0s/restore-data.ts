/**
 * Makes a copy of a stopped controller's etcd data in which it is the only member, and puts that in place.
 *
 * The copy keeps the cluster ID, and lists the others as removed, so an etcd that returns stops once it reaches this
 * one. Renaming the old data is the point of commitment. Until the copy has its name, the guard refuses to start k0s.
 */
import { readFile, stat } from 'node:fs/promises'
import { hostname } from 'node:os'
import { basename, join } from 'node:path'
import { recordEvent } from '../../admission/state/history.ts'
import { LOCK_KEY } from '../../admission/state/join-lock.ts'
import { MAINTENANCE_KEY } from '../../admission/state/maintenance.ts'
import { withStagingEtcd } from '../../cluster/bootstrap/staging.ts'
import type { StagingEtcd } from '../../cluster/bootstrap/staging.ts'
import { TRIAL_IDENTITY } from '../../cluster/bootstrap/trial.ts'
import type { PlanContext } from '../../cluster/plan/context.ts'
import { disarmAlarms } from '../../cluster/restore/alarms.ts'
import { copyLocalData, listAppliedData } from '../../cluster/restore/replay.ts'
import type { RespondingMember } from '../../cluster/restore/survey.ts'
import * as durable from '../../lib/durable.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { ok } from '../../lib/etcd.ts'
import type { EtcdResult } from '../../lib/etcd.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { stopOrphan } from '../../member/etcd/spawn.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { asideSuffix, moveDataAside } from '../../member/storage/data-dir.ts'
import { listNewestFirst } from '../../member/storage/data-file.ts'
import { databasePath, readSnapshotCluster } from '../../member/storage/local-member.ts'
import type { DataPaths } from '../../server/k0s/launch.ts'
import { QUORUM_RUNBOOK } from '../../server/k0s/runbooks.ts'
import { runSystemTool } from '../systemd/systemctl.ts'

const START_OPTIONS = { args: ['--initial-cluster-state=existing'], timeoutMs: 15 * 60_000 }
const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }

/** Returns the directory in which the copy is made. It is inside etcd's, which may be a mount point. */
export function findStagingDir ({ etcdDir }: DataPaths): MemberDir {
  return new MemberDir(join(etcdDir, 'restore'))
}

/** Returns the copy's `member` directory, which exists until it is put in place. */
export function findCopy (paths: DataPaths): string {
  return findStagingDir(paths).join('etcd', 'member')
}

/**
 * Commits the whole log in a copy, removes the other members, and tries the result. Replaces any earlier copy.
 * @returns the revision of the copy, unless etcd's authentication hides it
 * @throws LockkeeperError if etcd does not serve on it
 */
export async function stageCopy (
  paths: DataPaths, etcdBinary: string, survivors: readonly RespondingMember[], { signal, onEvent }: PlanContext
): Promise<bigint | undefined> {
  const stagingDir = findStagingDir(paths)
  await stopOrphan(stagingDir.pidFile, stagingDir.join('etcd'))
  await durable.removeTree(stagingDir.path)
  await durable.mkdir(stagingDir.path, 0o700)
  const files = { etcdDir: stagingDir.join('etcd'), pidFile: stagingDir.pidFile, certsFrom: stagingDir }
  // The member keeps the peer URL in its data, and publishes its name and client URL again when k0s starts it.
  const etcd = { ...START_OPTIONS, ...files, binary: etcdBinary, identity: TRIAL_IDENTITY, signal }
  const source = { memberDir: stagingDir, sourceDir: paths.etcdDir, walDir: paths.walDir }
  const spec = { ...source, survivors: listAppliedData(survivors), isForced: false }
  const database = await copyLocalData(spec, stagingDir, etcd, onEvent)
  if ((await readSnapshotCluster(database)).peerUrls.length !== 1) {
    throw new LockkeeperError('etcd did not remove the other members from the copy',
      { code: 'DataCorrupt', hint: 'Use another survivor, or restore a backup', runbook: QUORUM_RUNBOOK })
  }

  onEvent({ kind: 'progress', message: 'checking that etcd starts' })
  // The real quota is in k0s's configuration, and may exceed etcd's default.
  const revision = await withStagingEtcd({ ...etcd, args: [...etcd.args, '--quota-backend-bytes=-1'] }, async trial => {
    const result = await resetCopy(trial)
    // An etcd that checks permissions is serving. Its users must not prevent the recovery.
    return !result.ok && result.failure.kind === 'auth' ? ok(undefined) : result
  })
  if (hasOwnWalDir(paths)) await durable.rename(join(findCopy(paths), 'wal'), stagingDir.join('wal'))
  const { uid, gid } = await stat(databasePath(paths.etcdDir))
  await runSystemTool('chown', '-R', `${uid}:${gid}`, stagingDir.path)
  await durable.flushTree(stagingDir.path)
  return revision
}

/** Ends whatever the former members had begun, which would block writes or joins. Returns the revision before that. */
async function resetCopy ({ client, store }: StagingEtcd): Promise<EtcdResult<bigint>> {
  const disarmed = await disarmAlarms(client, CALL_OPTIONS)
  if (!disarmed.ok) return disarmed
  const read = await store.txn({ compare: [], success: [{ op: 'get', key: LOCK_KEY }] }, CALL_OPTIONS)
  if (!read.ok) return read
  const success = [MAINTENANCE_KEY, LOCK_KEY].map(key => ({ op: 'delete', key }) as const)
  const deleted = await store.txn({ compare: [], success }, CALL_OPTIONS)
  if (!deleted.ok) return deleted
  await recordEvent(store, { actor: describeInvoker(), action: 'restore', subject: `the data of ${hostname()}` })
  return ok(read.value.revision)
}

/** Renames the old data, and moves the copy into its place. Can be repeated until the copy has moved. */
export async function replaceData (paths: DataPaths): Promise<void> {
  await moveDataAside(paths.etcdDir)
  if (hasOwnWalDir(paths)) await replaceWal(paths)
  await durable.rename(findCopy(paths), join(paths.etcdDir, 'member'))
}

/** etcd's --wal-dir may be a mount point too, so the segments move one by one. etcd ignores their new names. */
async function replaceWal (paths: DataPaths): Promise<void> {
  const suffix = asideSuffix()
  for (const path of await listNewestFirst(paths.walDir, '.wal')) await durable.rename(path, path + suffix)
  for (const path of await listNewestFirst(findStagingDir(paths).join('wal'), '.wal')) {
    await durable.installFile(join(paths.walDir, basename(path)), await readFile(path), 0o600, await stat(path))
  }
}

function hasOwnWalDir ({ etcdDir, walDir }: DataPaths): boolean {
  return walDir !== join(etcdDir, 'member', 'wal')
}
