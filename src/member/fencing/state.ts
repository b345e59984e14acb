/** Mirrors the fencing state between etcd and this host, so that it survives both an outage and a hostile client. */
import { recordEvent } from '../../admission/state/history.ts'
import { isOutcomeUnknown } from '../../lib/etcd.ts'
import type { Store } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { Trust } from '../../pki/trust/trust.ts'
import { readTrust } from '../state/certificates.ts'
import type { MemberDir } from '../state/directory.ts'
import { readMemberFile } from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import type { MemberIds } from '../storage/wal.ts'
import { carryOverRecords, readSavedRecords, recordService, saveRecords, selectLatest } from './files.ts'
import { isAuthenticRecord, putFenceRecord, readFenceState } from './records.ts'
import type { FenceRecord, FenceState } from './records.ts'
import { lastIssueTimeMs } from './rules.ts'

/** At default settings, etcd itself fails a read after 7 s. Until then, the cluster is slow, but is serving. */
const SLOW_QUORUM_CHECK_TIMEOUT_MS = 7_000

/**
 * Reads the fencing state of a standalone member's cluster from etcd and from this host. Changes nothing.
 * @returns `stored` has the records that are in etcd. Undefined if etcd's state is unavailable.
 */
export async function readMemberFences (
  memberDir: MemberDir, member: Pick<MemberIds, 'clusterId'>, store: Store
): Promise<(FenceState & { readonly stored: readonly FenceRecord[] }) | undefined> {
  const { ca } = await readTrust(memberDir)
  const saved = await readSavedRecords(memberDir, member)
  const read = ca && await readFenceState(store, member.clusterId, ca.cert, saved)
  if (read?.ok !== true) return undefined
  const { records: stored } = read.value
  return { ...read.value, records: selectLatest([...stored, ...saved]), stored }
}

/**
 * Like {@link readMemberFences}, but copies whatever either side lacks. The copying is best effort, because the disk
 * may be full or quorum may be lost, and every sync tries again.
 */
export async function syncFenceState (
  memberDir: MemberDir, member: AdmittedMember, store: Store
): Promise<FenceState | undefined> {
  if (member.standalone !== true) return undefined
  await carryOverRecords(memberDir, member).catch(() => undefined)
  const state = await readMemberFences(memberDir, member, store)
  // A server briefly outlives a rejoin, and its store then reaches the new cluster, which may have the same CA.
  const current = await readMemberFile(memberDir)
  if (state === undefined || (current !== undefined && current.clusterId !== member.clusterId)) return undefined

  const { records, conflicts, stored, strayNotices = [] } = state
  // Issuing a notice counts as serving, also for a member that cannot verify its record.
  await recordService(memberDir, member, lastIssueTimeMs(member.clusterId, strayNotices)).catch(() => undefined)
  await saveRecords(memberDir, member, records).catch(() => undefined)
  const missing = records.filter(record => !stored.includes(record))
  if (missing.length > 0) await publishRecords(store, missing, await readTrust(memberDir))
  return { records, conflicts }
}

async function publishRecords (store: Store, records: readonly FenceRecord[], { ca, phase }: Trust): Promise<void> {
  // A node that has not started the rotation cannot verify them, and would put its own copy back each time.
  if (ca === undefined || phase === 'started') return
  for (const record of records.filter(each => isAuthenticRecord(each, ca.cert))) {
    const { notice, unfencedBy: actor } = record
    // The command could not record its event, because this cluster was stopped. The fence is published only once.
    if (actor !== undefined) {
      await recordEvent(store, { at: notice.issuedAt, actor, action: 'unfence', subject: notice.clusterId })
    }
    await putFenceRecord(store, record)
  }
}

/** Checks for quorum with a linearizable read that no client can make large. False also means no response. */
export async function probeQuorum (store: Store): Promise<boolean> {
  const read = { compare: [], success: [{ op: 'get', key: '' }] } as const
  let result = await store.txn(read, { timeoutMs: READ_TIMEOUT_MS })
  const mayBeSlow = !result.ok && isOutcomeUnknown(result.failure)
  if (mayBeSlow) result = await store.txn(read, { timeoutMs: SLOW_QUORUM_CHECK_TIMEOUT_MS, requiresLeader: true })
  // etcd checks permissions only after it has confirmed its leader.
  return result.ok || result.failure.kind === 'auth'
}
