/** Takes a member through the phases of a rotation: its record, its CA files and its state file change together. */
import { isIssuedBy } from '../../pki/authority.ts'
import type { EtcdPort } from '../../pki/certificates.ts'
import { readPair } from '../../pki/files.ts'
import { listRetiredCas, readStoredTrust, writeRotatedCas } from '../../pki/trust/member-store.ts'
import {
  hasRotationRecord, readRotationRecord, removeRotationRecord, writeRotationRecord
} from '../../pki/trust/rotation-record.ts'
import type { Rotation } from '../../pki/trust/rotation-record.ts'
import type { StoredCa } from '../../pki/trust/trust.ts'
import { readHolderUptimeMs } from '../storage/holder.ts'
import type { MemberDir } from './directory.ts'
import { isActive, readMemberFile, withMemberLock } from './member-file.ts'
import type { MemberChange } from './member-file.ts'

/**
 * Returns the rotation in which the member takes part, if any.
 * @throws PkiError if its record is damaged
 */
export async function readRotation (memberDir: MemberDir): Promise<Rotation | undefined> {
  const rotation = await readRotationRecord(memberDir)
  if (rotation === undefined) return undefined
  return rotation.memberId === (await readMemberFile(memberDir))?.memberId ? rotation : undefined
}

/**
 * Changes the member's rotation, and then brings its CA files and its state file in line with that. Idempotent.
 * @param change by default, an interrupted change is only completed
 * @returns undefined if the member is in no rotation afterward
 */
export async function updateRotation (
  memberDir: MemberDir, change: (rotation: Rotation) => Rotation = rotation => rotation
): Promise<Rotation | undefined> {
  if (!hasRotationRecord(memberDir)) return undefined
  return withMemberLock(memberDir, async update => {
    const previous = await readRotation(memberDir)
    if (previous === undefined) {
      if (isActive(await readMemberFile(memberDir))) await removeRotationRecord(memberDir)
      return undefined
    }
    const rotation = change(previous)
    if (rotation.phase !== previous.phase) await writeRotationRecord(memberDir, rotation)
    await update(followRotation(rotation, await writeRotatedCas(memberDir, rotation)))
    if (rotation.phase !== 'complete' && rotation.phase !== 'abandoned') return rotation
    await removeRotationRecord(memberDir)
    return undefined
  })
}

/**
 * Makes the member take part in a rotation, unless another command just has. The caller may have waited since it read
 * the member and the old CAs, and the record must not bring back keys that have been erased or replaced meanwhile.
 * @returns the rotation in which the member takes part now, or undefined if the member or its CAs have changed
 */
export async function beginRotation (memberDir: MemberDir, rotation: Rotation): Promise<Rotation | undefined> {
  const isTakingPart = await withMemberLock(memberDir, async () => {
    const member = await readMemberFile(memberDir)
    if (!isActive(member) || member.memberId !== rotation.memberId) return false
    if (await readRotation(memberDir) !== undefined) return true
    const { ca, clusterCa } = await readStoredTrust(memberDir, member)
    if (!isUnchanged(ca, rotation.etcd.old) || !isUnchanged(clusterCa, rotation.cluster.old)) return false
    await writeRotationRecord(memberDir, rotation)
    return true
  })
  return isTakingPart ? updateRotation(memberDir) : undefined
}

function isUnchanged (stored: StoredCa | undefined, { cert, key }: StoredCa): boolean {
  return stored?.cert === cert && stored.key === key
}

/** Forgets the rotation of a member whose files are about to be replaced, so that no process writes its CAs again. */
export async function discardRotation (memberDir: MemberDir): Promise<void> {
  if (hasRotationRecord(memberDir)) await withMemberLock(memberDir, async () => removeRotationRecord(memberDir))
}

/** Prepares a start of etcd. It reads its CA file only then, so this is what finishes a member's part. */
export async function prepareRotatedStart (memberDir: MemberDir): Promise<void> {
  const rotation = await updateRotation(memberDir)
  if (rotation?.phase !== 'finishing') return
  const isStopped = await readHolderUptimeMs(memberDir.findEtcdDir()) === undefined
  if (isStopped) await updateRotation(memberDir, current => ({ ...current, phase: 'finished' }))
}

/** Returns the change that brings the state file in line with a rotation, whose servers have the PEM CA `serverCa`. */
function followRotation (rotation: Rotation, serverCa: string): MemberChange {
  return member => member && {
    ...member,
    secret: rotation.secret,
    server: { urls: [...new Set([...member.server?.urls ?? [], ...rotation.servers])], ca: serverCa },
    retiredCas: listRetiredCas(rotation, member)
  }
}

/** Returns the PEM key for which a port still needs a certificate from the new CA, if it does. Never rejects. */
export async function findPendingLeafKey (memberDir: MemberDir, port: EtcdPort): Promise<string | undefined> {
  const rotation = await readRotation(memberDir).catch(() => undefined)
  if (rotation === undefined || rotation.phase === 'abandoned') return undefined
  const key = rotation.leafKeys[port]
  const leaf = await readPair(memberDir.leafFiles(port)).catch(() => undefined)
  return leaf?.key === key && isIssuedBy(leaf.cert, rotation.etcd.next.cert) ? undefined : key
}

/** Reports whether neither of the member's ports waits for a certificate from the new CA. */
export async function hasRotatedLeaves (memberDir: MemberDir): Promise<boolean> {
  return (await findPendingLeafKey(memberDir, 'peer') ?? await findPendingLeafKey(memberDir, 'client')) === undefined
}
