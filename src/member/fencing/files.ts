/**
 * The fencing state in a member directory. Each file names its cluster, so it has no effect after a rejoin.
 * - `fenced.json`: why the member is stopped. deploy/systemd/etcd.service checks for this file too.
 * - `served.json`: the service record, which is the last time at which the cluster is known to have served. Also the
 *   last time at which a sync saw any quorum, however brief.
 * - `fence-records.json`: the notices that the cluster publishes, and where to deliver them.
 */
import { existsSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import * as durable from '../../lib/durable.ts'
import { BOOLEAN, HEX_ID, jsonParser, NUMBER } from '../../lib/json.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import type { FenceNotice } from '../api/fence-schemas.ts'
import { readTrust } from '../state/certificates.ts'
import type { MemberDir } from '../state/directory.ts'
import { withMemberLock } from '../state/member-file.ts'
import type { AdmittedMember, MemberFile } from '../state/member-file.ts'
import type { MemberIds } from '../storage/wal.ts'
import { FENCE_NOTICE } from './notice.ts'
import { carryOverRecord, FENCE_RECORD, listRecordNotices } from './records.ts'
import type { FenceRecord } from './records.ts'
import { chooseFence, isInFuture, issueTimeMs, latestPastMs, listIssueTimesMs, NEVER } from './rules.ts'
import type { Fence } from './rules.ts'

const FENCE_FILE = 'fenced.json'
const SERVICE_FILE = 'served.json'
const RECORDS_FILE = 'fence-records.json'
/** The files that a rollback must restore together with the member's data. */
export const FENCING_FILES = [FENCE_FILE, SERVICE_FILE, RECORDS_FILE]

const parseFence = jsonParser({
  type: 'object',
  properties: { memberId: HEX_ID, notice: FENCE_NOTICE, cause: { enum: ['notice', 'command'] }, hadQuorum: BOOLEAN },
  required: ['memberId', 'notice', 'cause']
})
const parseService = jsonParser({
  type: 'object',
  properties: { clusterId: HEX_ID, servedAtMs: NUMBER, quorumAtMs: NUMBER },
  required: ['clusterId', 'servedAtMs']
})
const parseRecords = jsonParser({
  type: 'object',
  properties: { clusterId: HEX_ID, records: { type: 'array', items: FENCE_RECORD } },
  required: ['clusterId', 'records']
})

/**
 * Returns a member's fence, if it has one.
 * @throws Error if the file exists but cannot be read
 */
export async function readFence (memberDir: MemberDir, member: MemberFile | undefined): Promise<Fence | undefined> {
  const stored = await readJsonFile(memberDir.join(FENCE_FILE), parseFence)
  if (stored === undefined || stored.memberId !== member?.memberId) return undefined
  const { notice, cause, hadQuorum } = stored
  if (notice.clusterId !== member.clusterId) return undefined
  return hadQuorum === true ? { notice, cause, hadQuorum } : { notice, cause }
}

/** Stores a fence, unless a stronger one is there. The caller takes the member's lock. */
export async function storeFence (
  memberDir: MemberDir, member: AdmittedMember, added: Fence, hadQuorum: boolean
): Promise<void> {
  const previous = await readFence(memberDir, member)
  const { notice, cause } = chooseFence(previous, added)
  const fence = hadQuorum || previous?.hadQuorum === true ? { notice, cause, hadQuorum: true } : { notice, cause }
  const path = memberDir.join(FENCE_FILE)
  // A process may have been killed after it wrote the same fence, and before it flushed that.
  if (isDeepStrictEqual(previous, fence)) await durable.flush(path)
  else await writeStateFile(path, { memberId: member.memberId, ...fence })
}

/** Lets a member start again. Idempotent. */
export async function liftFence (memberDir: MemberDir): Promise<void> {
  await removeFenceIf(memberDir, async () => true)
}

/** Like {@link liftFence}, but keeps a fence that a command has caused since the caller decided. */
export async function liftNoticeFence (memberDir: MemberDir, member: MemberFile): Promise<void> {
  await removeFenceIf(memberDir, async () => (await readFence(memberDir, member))?.cause === 'notice')
}

/** Deletes the fence of an earlier member, because etcd.service cannot check whose it is. */
export async function discardStaleFence (memberDir: MemberDir, member: MemberFile): Promise<void> {
  const path = memberDir.join(FENCE_FILE)
  if (existsSync(path)) await removeFenceIf(memberDir, async () => await readFence(memberDir, member) === undefined)
}

async function removeFenceIf (memberDir: MemberDir, isLifted: () => Promise<boolean>): Promise<void> {
  await withMemberLock(memberDir, async () => {
    if (await isLifted()) await durable.remove(memberDir.join(FENCE_FILE))
  })
}

async function readServiceFile (
  memberDir: MemberDir, { clusterId }: MemberIds
): Promise<NonNullable<ReturnType<typeof parseService>>> {
  const stored = await readJsonFile(memberDir.join(SERVICE_FILE), parseService)
  return stored?.clusterId === clusterId ? stored : { clusterId, servedAtMs: NEVER }
}

/** Records that the member had quorum at a time, so that a fence after its next restart can still report that. */
export async function recordQuorum (memberDir: MemberDir, member: MemberIds, quorumAtMs: number): Promise<void> {
  await withMemberLock(memberDir, async () => {
    await writeStateFile(memberDir.join(SERVICE_FILE), { ...await readServiceFile(memberDir, member), quorumAtMs })
  })
}

/** Returns the time from {@link recordQuorum}, in milliseconds since the epoch, or {@link NEVER}. */
export async function readQuorumAtMs (memberDir: MemberDir, member: MemberIds): Promise<number> {
  const { quorumAtMs = NEVER } = await readServiceFile(memberDir, member)
  return latestPastMs([quorumAtMs], Date.now())
}

/** Lists the times at which this host has recorded that its cluster served, or issued a notice. */
export async function readServiceTimesMs (memberDir: MemberDir, member: MemberIds): Promise<number[]> {
  const { servedAtMs } = await readServiceFile(memberDir, member)
  return [servedAtMs, ...listIssueTimesMs(member.clusterId, await readPublishedNotices(memberDir, member))]
}

/** Returns the service record, in milliseconds since the epoch, or {@link NEVER}. */
export async function readServedAtMs (memberDir: MemberDir, member: MemberIds): Promise<number> {
  return latestPastMs(await readServiceTimesMs(memberDir, member), Date.now())
}

/** Advances the service record, or replaces one that is in the future. */
export async function recordService (memberDir: MemberDir, member: MemberIds, servedAtMs: number): Promise<void> {
  const isLater = async (): Promise<boolean> => servedAtMs > await readServedAtMs(memberDir, member)
  if (isInFuture(servedAtMs, Date.now()) || !await isLater()) return
  await withMemberLock(memberDir, async () => {
    if (!await isLater()) return
    await writeStateFile(memberDir.join(SERVICE_FILE), { ...await readServiceFile(memberDir, member), servedAtMs })
  })
}

/** Returns this host's copy of the records that its cluster publishes. */
export async function readSavedRecords (
  memberDir: MemberDir, { clusterId }: Pick<MemberIds, 'clusterId'>
): Promise<readonly FenceRecord[]> {
  const saved = await readJsonFile(memberDir.join(RECORDS_FILE), parseRecords)
  return saved?.clusterId === clusterId ? saved.records : []
}

/** Returns the notices in {@link readSavedRecords}. */
export async function readPublishedNotices (memberDir: MemberDir, member: MemberIds): Promise<FenceNotice[]> {
  return (await readSavedRecords(memberDir, member)).flatMap(listRecordNotices)
}

/**
 * Adds to this host's copy of the records, and replaces any of the same time. The server and the sync copy them to
 * etcd. Idempotent.
 */
export async function saveRecords (
  memberDir: MemberDir, member: MemberIds, added: readonly FenceRecord[]
): Promise<void> {
  if (added.length === 0) return
  await withMemberLock(memberDir, async () => {
    const saved = await readSavedRecords(memberDir, member)
    const records = selectLatest([...added, ...saved])
    if (records.every(record => saved.some(other => isDeepStrictEqual(other, record)))) return
    await writeStateFile(memberDir.join(RECORDS_FILE), { clusterId: member.clusterId, records })
  })
}

/**
 * Signs this host's copy of the records with its current CA, if a rotation has changed that. Idempotent.
 * @throws Error if the result cannot be stored
 */
export async function carryOverRecords (memberDir: MemberDir, member: AdmittedMember): Promise<void> {
  const saved = await readSavedRecords(memberDir, member)
  if (saved.length === 0) return
  const { ca } = await readTrust(memberDir)
  await saveRecords(memberDir, member, saved.map(record => carryOverRecord(record, member, ca)))
}

/** Keeps the latest record against each cluster, or the first of a tie. One in the future counts as the oldest. */
export function selectLatest (records: readonly FenceRecord[]): FenceRecord[] {
  const nowMs = Date.now()
  const rank = ({ notice }: FenceRecord): number => latestPastMs([issueTimeMs(notice)], nowMs)
  const latest = new Map<string, FenceRecord>()
  for (const record of records) {
    const { clusterId } = record.notice
    const other = latest.get(clusterId)
    if (other === undefined || rank(record) > rank(other)) latest.set(clusterId, record)
  }
  return [...latest.values()]
}
