/**
 * The state of a rotation in etcd: each member's progress, and the key `rotated`, which says that it is complete. The
 * removed host can delete either, which stalls the rotation until they are written again. It cannot forge them.
 */
import { isDeepStrictEqual } from 'node:util'
import { groupByProgress } from '../../admission/rules/rotation.ts'
import type { RotationView } from '../../admission/rules/rotation.ts'
import type { RotationProgress } from '../../admission/rules/types.ts'
import { PENDING_OWNER_KEY } from '../../admission/state/join-lock.ts'
import { createAdoptedRecord, updateRecord } from '../../admission/state/records.ts'
import { decodeProgress, progressKey, ROTATION_PREFIX } from '../../admission/state/rotation.ts'
import { TOKENS_PREFIX } from '../../api/tokens/record.ts'
import { hashSecret } from '../../api/tokens/token.ts'
import { toAdmissionDeps } from '../../etcd/connect.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { hexId } from '../../lib/etcd.ts'
import type { Compare, EtcdResult, KeyValue, Member, Op } from '../../lib/etcd.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { fingerprint } from '../../pki/certificates.ts'
import type { Rotation } from '../../pki/trust/rotation-record.ts'
import { listSigners } from '../../pki/trust/trust.ts'
import { carryOverRecords } from '../fencing/files.ts'
import { readTrust } from '../state/certificates.ts'
import type { MemberDir } from '../state/directory.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { hasRotatedLeaves, updateRotation } from '../state/rotation-file.ts'
import type { MemberIds } from '../storage/wal.ts'
import { isAuthenticProgress, rotationId, sealProgress, signEnd, verifyEnd } from './secrets.ts'
import { decideSettlement } from './settlement.ts'

const END_KEY = 'rotated'
const READS = [{ op: 'range', prefix: ROTATION_PREFIX }, { op: 'get', key: END_KEY }] as const
const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }
/** By default, etcd allows 128 operations per transaction (--max-txn-ops). */
const MAX_KEYS_PER_TXN = 100

/** What etcd has. None of it is verified. */
export interface StoredProgress extends RotationView {
  readonly pairs: readonly KeyValue[]
  readonly end: KeyValue | undefined
}

/**
 * Reads the progress, and then the members. So any member that was added before another finished is listed.
 * @param consistency a serializable read needs no quorum
 * @throws LockkeeperError if etcd fails
 */
export async function readProgress (
  { store, membership }: EtcdConnection, consistency: 'linearizable' | 'serializable' = 'linearizable'
): Promise<StoredProgress> {
  const read = consistency === 'linearizable'
    ? await store.txn({ compare: [], success: READS }, CALL_OPTIONS)
    : await store.readLocal(READS, CALL_OPTIONS)
  const [pairs = [], [end] = []] = unwrap(read).reads
  const { members } = unwrap(await membership.readLocal(CALL_OPTIONS))
  const rotation = pairs.flatMap(pair => decodeProgress(pair) ?? [])
    .filter(({ memberId }) => members.some(({ id }) => id === memberId))
  return { members, rotation, pairs, end }
}

/** Returns the progress without the records that no node of this rotation has written. */
export function selectAuthentic (stored: StoredProgress, rotation: Rotation): StoredProgress {
  return { ...stored, rotation: stored.rotation.filter(progress => isAuthenticProgress(rotation, progress)) }
}

/** Returns the ID of the completed rotation that has led to a PEM etcd CA, if etcd has a record of it. */
export function findCompletedId ({ end }: StoredProgress, clusterId: string, caCert: string): string | undefined {
  return verifyEnd(clusterId, end?.value ?? '', caCert)
}

/**
 * Takes the steps that need no operator; see {@link decideSettlement}. Idempotent, and safe to run concurrently.
 * @returns the authentic progress, or undefined if the member is in no rotation afterward
 * @throws LockkeeperError if etcd fails, or another client has written at the same time
 */
export async function settleRotation (
  memberDir: MemberDir, member: AdmittedMember, etcd: EtcdConnection
): Promise<StoredProgress | undefined> {
  // etcd comes first. Otherwise the record of a rotation that has just begun could be taken for a leftover.
  const stored = await readProgress(etcd, 'serializable')
  const rotation = await updateRotation(memberDir)
  if (rotation === undefined) {
    await cleanUp(memberDir, member, etcd, stored)
    return undefined
  }
  // This needs the old key, which the end of the rotation deletes.
  await carryOverRecords(memberDir, member)
  const { phase, etcd: { next } } = rotation
  const progress = selectAuthentic(stored, rotation)
  const self = findSelf(stored, member)
  if (self === undefined || phase === 'complete' || phase === 'abandoned') return progress
  const isPurged = findCompletedId(stored, member.clusterId, next.cert) === rotationId(rotation)
  // A member without the CA keys needs this to get its certificates.
  if (!isPurged) await registerSecret(etcd, self, hashSecret(rotation.secret), guardEnd(stored))

  switch (decideSettlement({
    phase,
    publishedPhase: progress.rotation.find(({ memberId }) => memberId === self.id)?.phase,
    hasRotatedLeaves: await hasRotatedLeaves(memberDir),
    hasCaKey: next.key !== undefined,
    haveAllFinished: groupByProgress(progress).finished.length === progress.members.length,
    isPurged
  })) {
    case 'wait': return progress
    case 'publish':
      await publishProgress(etcd, stored, sealProgress(rotation, self.id, phase))
      break
    case 'purge':
      await purge(etcd, progress, signEnd(member.clusterId, rotationId(rotation), next.key ?? ''))
      break
    case 'end':
      await updateRotation(memberDir, current => ({ ...current, phase: 'complete' }))
  }
  return settleRotation(memberDir, member, etcd)
}

/** Finds this member in etcd's list. */
export function findSelf ({ members }: Pick<RotationView, 'members'>, { memberId }: MemberIds): Member | undefined {
  return members.find(({ id }) => hexId(id) === memberId)
}

/**
 * Writes a member's progress, unless its record has changed since `stored` was read, another member has withdrawn, or
 * the rotation has ended.
 * @throws LockkeeperError otherwise, or if etcd fails
 */
export async function publishProgress (
  etcd: EtcdConnection, stored: StoredProgress, progress: RotationProgress
): Promise<void> {
  const key = progressKey(progress.memberId)
  const modRevision = stored.pairs.find(pair => pair.key === key)?.modRevision ?? 0n
  const others = listMemberPairs(stored).map(pair => ({ key: pair.key, createRevision: pair.createRevision }))
  const guards = [guardEnd(stored), { key, modRevision }, ...others]
  await write(etcd, guards, [{ op: 'put', key, value: JSON.stringify(progress) }])
}

/**
 * Deletes a member's progress, so that no other can finish, unless one has moved on since `stored` was read.
 * @throws LockkeeperError otherwise, or if etcd fails
 */
export async function withdrawProgress (
  etcd: EtcdConnection, stored: StoredProgress, member: MemberIds
): Promise<void> {
  const unchanged = listMemberPairs(stored).map(({ key, modRevision }) => ({ key, modRevision }))
  await write(etcd, [guardEnd(stored), ...unchanged], [toDelete(ROTATION_PREFIX + member.memberId)])
}

/** Any client can add keys, and a transaction takes only so many. */
function listMemberPairs ({ pairs, members }: StoredProgress): KeyValue[] {
  return pairs.filter(({ key }) => members.some(({ id }) => key === progressKey(id))).slice(0, MAX_KEYS_PER_TXN)
}

/** Every member trusts only the new CA by now, so nothing can be planted while this runs. */
async function purge (etcd: EtcdConnection, progress: StoredProgress, end: string): Promise<void> {
  // Of several nodes that purge, a late one must not delete the tokens that have been created since.
  const guard = guardEnd(progress)
  const tokens = await etcd.store.txn({ compare: [], success: [{ op: 'range', prefix: TOKENS_PREFIX }] }, CALL_OPTIONS)
  const keys = [PENDING_OWNER_KEY, ...unwrap(tokens).reads.flat().map(({ key }) => key)]
  while (keys.length > 0) await write(etcd, [guard], keys.splice(0, MAX_KEYS_PER_TXN).map(toDelete))
  for (const { memberId, secretHash } of progress.rotation) {
    const member = progress.members.find(({ id }) => id === memberId)
    if (member !== undefined) await registerSecret(etcd, member, secretHash, guard)
  }
  const records = progress.rotation.map(({ memberId }) => toDelete(progressKey(memberId)))
  await write(etcd, [guard], [{ op: 'put', key: END_KEY, value: end }, ...records])
}

async function registerSecret (
  etcd: EtcdConnection, member: Member, secretHash: string, guard: Compare
): Promise<void> {
  const deps = toAdmissionDeps(etcd)
  unwrap(await updateRecord(deps, member.id, stored => {
    const record = { ...stored ?? createAdoptedRecord(member, deps.clock.date()), secretHash }
    return isDeepStrictEqual(record, stored) ? undefined : record
  }, guard))
}

/** Deletes the record of a member that is in no rotation. Tells one that has missed the end of the last. */
async function cleanUp (
  memberDir: MemberDir, member: MemberIds, etcd: EtcdConnection, stored: StoredProgress
): Promise<void> {
  const own = stored.pairs.find(({ key }) => key === ROTATION_PREFIX + member.memberId)
  if (own !== undefined) await write(etcd, [{ key: own.key, modRevision: own.modRevision }], [toDelete(own.key)])
  const finished = stored.rotation.filter(({ memberId, phase }) => {
    return phase === 'finished' && hexId(memberId) !== member.memberId
  })
  const [ca] = finished.length === 0 ? [] : listSigners((await readTrust(memberDir)).ca)
  const straggler = ca && finished.find(progress => progress.ca === fingerprint(ca.cert))
  if (ca === undefined || straggler === undefined) return
  if (findCompletedId(stored, member.clusterId, ca.cert) === straggler.id) return
  await write(etcd, [], [{ op: 'put', key: END_KEY, value: signEnd(member.clusterId, straggler.id, ca.key) }])
}

function guardEnd ({ end }: StoredProgress): Compare {
  return { key: END_KEY, modRevision: end?.modRevision ?? 0n }
}

function toDelete (key: string): Op {
  return { op: 'delete', key }
}

async function write ({ store }: EtcdConnection, compare: readonly Compare[], success: readonly Op[]): Promise<void> {
  if (unwrap(await store.txn({ compare, success }, CALL_OPTIONS)).succeeded) return
  throw new LockkeeperError('another client has changed the rotation\'s keys in etcd', { code: 'CallFailed' })
}

function unwrap<T> (result: EtcdResult<T>): T {
  if (result.ok) return result.value
  throw new LockkeeperError(`a call to etcd failed: ${result.failure.message}`, { code: 'CallFailed' })
}
