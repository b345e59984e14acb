/** Mirrors the fencing state between etcd and this host, so that it survives both an outage and a hostile client. */
import { isOutcomeUnknown } from '../../lib/etcd.ts'
import type { Store } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { MemberDir } from '../state/directory.ts'
import { readMemberFile } from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { readCaCert } from './fence.ts'
import { readSavedRecords, saveRecords, selectLatest } from './files.ts'
import { isAuthenticRecord, putFenceRecord, readFenceState } from './records.ts'
import type { FenceState } from './records.ts'

/** At default settings, etcd itself fails a read after 7 s. Until then, the cluster is slow, but is serving. */
const SLOW_QUORUM_CHECK_TIMEOUT_MS = 7_000

/**
 * Reads the fencing state of a standalone member's cluster, and copies whatever either side lacks. The copying is best
 * effort, because the disk may be full or quorum may be lost, and every sync tries again.
 * @returns undefined if etcd's state is unavailable
 */
export async function syncFenceState (
  memberDir: MemberDir, member: AdmittedMember, store: Store
): Promise<FenceState | undefined> {
  const { standalone, clusterId } = member
  const caCert = await readCaCert(memberDir)
  if (standalone !== true || caCert === undefined) return undefined
  const read = await readFenceState(store, clusterId, caCert)
  // A server briefly outlives a rejoin, and its store then reaches the new cluster, which may have the same CA.
  const current = await readMemberFile(memberDir)
  if (!read.ok || (current !== undefined && current.clusterId !== clusterId)) return undefined

  const stored = read.value.records
  await saveRecords(memberDir, member, stored).catch(() => undefined)
  const records = selectLatest([...stored, ...await readSavedRecords(memberDir, member)])
  // A record from before a rotation of the CAs would never be read back.
  const missing = records.filter(record => !stored.includes(record) && isAuthenticRecord(record, caCert))
  for (const record of missing) await putFenceRecord(store, record)
  return { ...read.value, records }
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
