/** Erases the keys of a host that has left a standalone cluster, and says what remains. */
import { existsSync, realpathSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { tryLockDirectory } from '../../lib/directory-lock.ts'
import * as durable from '../../lib/durable.ts'
import { errorMessage, ignoreNotFound, LockkeeperError } from '../../lib/errors.ts'
import { poll } from '../../lib/poll.ts'
import { listApiUrls, readKnownPeers } from '../../member/fencing/fence.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import {
  asMemberOwner, isAdmitted, readMemberFile, updateMembership, withMemberLock
} from '../../member/state/member-file.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'
import { updateRotation } from '../../member/state/rotation-file.ts'
import type { KeyPairPaths } from '../../pki/files.ts'
import { eraseCaKeys, readCaKeys, readReplacedKeys } from '../../pki/trust/member-store.ts'
import { apiCertificateFiles, asServerOwner, readServerFile, serverFilePath } from '../../server/server-file.ts'
import { BACKUP_DIR } from '../backup/schedule.ts'
import { eraseCopies } from './erase-copies.ts'
import { fetchKeyStatement } from './key-proof.ts'
import { decideErase, describeCopies, describeLastingAccess, isFromPeer } from './rules.ts'
import type { CopyOutcome, EraseDecision } from './rules.ts'

/** A joiner exits within seconds of its member's removal. */
const LOCK_POLLING = { intervalMs: 100, timeoutMs: 15_000 }
const RETRY_HINT = 'To try again, run `lockkeeper leave`.'

type Erasure = EraseDecision & { readonly copies?: readonly CopyOutcome[] }

/**
 * Erases the keys and their copies if {@link decideErase} says so. A rerun finishes after a failure. Never rejects.
 * @param serverDirs where this host's server may be, besides the directories above the member's
 * @returns sentences for the operator, on the keys, the backups and the access that remain
 */
export async function eraseKeysAfterLeaving (
  memberDir: MemberDir, serverDirs: readonly string[] = []
): Promise<string[]> {
  try {
    const member = await asMemberOwner(memberDir, async () => readMemberFile(memberDir))
    if (!isAdmitted(member)) return []
    const isStandalone = member.standalone === true
    const access = member.peerUrl.startsWith('https:') ? [describeLastingAccess(isStandalone)] : []
    if (!isStandalone) return access
    const decision = await asMemberOwner(memberDir, async () => withLock(memberDir, async () => erase(memberDir)))
    if (decision.kind === 'erase') await eraseServerKey(memberDir, serverDirs)
    const outcome = await asMemberOwner(memberDir, async () => describeOutcome(memberDir, member, decision))
    return [...outcome, ...access]
  } catch (error) {
    return [`Cannot erase the keys in ${memberDir.path}: ${errorMessage(error)}. ${RETRY_HINT}`]
  }
}

/** Keeps a joiner from renewing the certificates, or from rejoining, meanwhile. */
async function withLock<T> (memberDir: MemberDir, work: () => Promise<T>): Promise<T> {
  const release = await poll(async () => tryLockDirectory(memberDir.path), Boolean, LOCK_POLLING)
  if (release === undefined) throw new LockkeeperError('a joiner is still using that directory')
  return work().finally(release)
}

async function erase (memberDir: MemberDir): Promise<Erasure> {
  const member = await readMemberFile(memberDir)
  if (!isAdmitted(member)) return { kind: 'keep', reason: 'member' }
  // An interrupted step may have left the keys of two CAs. A damaged record must not prevent the erasure.
  await updateRotation(memberDir).catch(() => undefined)
  let keys = await readCaKeys(memberDir)
  let decision = await askPeers(memberDir, member, keys)
  const replacedKeys = await readReplacedKeys(memberDir, member)
  if (decision.kind === 'keep' && decision.reason === 'last-copy' && replacedKeys.length > 0) {
    // No member can finish a rotation while a voter has only the old keys, so the cluster needs no new ones.
    keys = replacedKeys
    decision = await askPeers(memberDir, member, keys)
    // This retires the new CAs, so that their copies are erased too, and a rerun asks for the old keys.
    if (decision.kind === 'erase') await updateRotation(memberDir, rotation => ({ ...rotation, phase: 'abandoned' }))
  }
  if (decision.kind === 'keep') return decision

  // A member that was removed while it was down must not try to start without its keys.
  await updateMembership(memberDir, member, current => ({ ...current, phase: 'left' }))
  await withMemberLock(memberDir, async () => {
    await eraseCaKeys(memberDir)
    for (const port of ['peer', 'client'] as const) await removePair(memberDir.leafFiles(port))
  })
  // These go last, because a large backup takes minutes and may not fit on the disk twice.
  const { retiredCas } = await readMemberFile(memberDir) ?? member
  return { ...decision, copies: await eraseCopies(memberDir, { ...member, phase: 'left', retiredCas }, keys) }
}

async function askPeers (
  memberDir: MemberDir, member: AdmittedMember, keys: readonly string[]
): Promise<EraseDecision> {
  const hasCaKeys = keys.length > 0
  const serverUrls = hasCaKeys ? listApiUrls(await readKnownPeers(memberDir, member)) : []
  const statement = await fetchKeyStatement(serverUrls, keys, other => isFromPeer(member, other))
  return decideErase({ member, hasCaKeys, statement })
}

/** With the key of the API's certificate, a host could collect the tokens of joiners. */
async function eraseServerKey ({ path }: MemberDir, serverDirs: readonly string[]): Promise<void> {
  const candidates = [dirname(path), dirname(dirname(path)), ...serverDirs]
  for (const dataDir of candidates.filter(directory => existsSync(serverFilePath(directory)))) {
    await asServerOwner(dataDir, async () => {
      if ((await readServerFile(dataDir))?.memberDir === path) await removePair(apiCertificateFiles(dataDir))
    })
  }
}

async function removePair ({ cert, key }: KeyPairPaths): Promise<void> {
  await durable.remove(cert)
  await durable.remove(key)
  await durable.removeLeftovers(dirname(key), name => name === basename(key))
}

async function describeOutcome (
  memberDir: MemberDir, { etcd }: AdmittedMember, decision: Erasure
): Promise<string[]> {
  // Erasing only a link would leave the keys on the disk.
  const pkiDir = join(realpathSync(memberDir.path), 'pki')
  const sentences: string[] = []
  if (decision.kind === 'erase') {
    sentences.push('Erased any CA keys that this member used, and the keys of its certificates from Lockkeeper.')
    // The files in --cert-dir are the operator's.
    if (etcd?.key !== undefined && existsSync(etcd.key)) sentences.push(`The key ${etcd.key} remains.`)
    return [...sentences, ...describeCopies(decision.copies ?? [])]
  }
  if (decision.reason === 'last-copy') {
    sentences.push(`Kept the keys in ${pkiDir}, because no other node was seen to have the CA keys. If the ` +
      'cluster\'s servers were down, run `lockkeeper leave` again. Otherwise move that directory off this host.')
  } else {
    sentences.push(`Kept the keys in ${pkiDir}, because the member is not known to have left.`)
  }
  const backupDir = memberDir.join(BACKUP_DIR)
  if (await hasFile(backupDir, /\.tar\.gz$/)) {
    sentences.push(`Backups remain in ${realpathSync(backupDir)}, and may include the CA keys.`)
  }
  return sentences
}

async function hasFile (directory: string, pattern: RegExp): Promise<boolean> {
  const names = await readdir(directory, { recursive: true }).catch(ignoreNotFound) ?? []
  return names.some(name => pattern.test(name))
}
