/**
 * Erases the other copies of a former member's keys. The cluster can prove that it holds a key from any copy, so a
 * rerun needs no record of an interrupted run, and none of the files that it has erased.
 */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import * as durable from '../../lib/durable.ts'
import { errorParts, hasErrorCode } from '../../lib/errors.ts'
import { listApiUrls, readKnownPeers } from '../../member/fencing/fence.ts'
import { checkRestoreComplete } from '../../member/fencing/restore-record.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'
import { isIssuedBy } from '../../pki/authority.ts'
import { fingerprint } from '../../pki/certificates.ts'
import { readFileIfExists } from '../../pki/files.ts'
import { parseBundle } from '../../pki/pem.ts'
import { listEntries, rewriteArchive } from '../backup/rewrite.ts'
import type { ArchiveEntry } from '../backup/rewrite.ts'
import { BACKUP_DIR, isScheduledBackup, withBackupLock } from '../backup/schedule.ts'
import { findKeys, keyFingerprint, readStateFiles, withoutKeys } from './key-files.ts'
import type { StateFile } from './key-files.ts'
import { fetchKeyStatement } from './key-proof.ts'
import { decideErase, isErasableCopy, isFromPeer } from './rules.ts'
import type { CopyFacts, CopyOutcome } from './rules.ts'

/** Returns those of some PEM keys that may be erased. */
type KeySelector = (keys: readonly string[], issued?: CopyFacts['issued']) => Promise<string[]>

/**
 * Erases the copies that {@link isErasableCopy} allows. A failure affects only its own file. Never rejects.
 * @param member must be recorded as having left, so that no further backup begins
 * @param provenKeys the PEM keys that the cluster has just proven to hold
 * @returns an outcome for each file that had keys, or may have
 */
export async function eraseCopies (
  memberDir: MemberDir, member: AdmittedMember, provenKeys: readonly string[]
): Promise<CopyOutcome[]> {
  const select = createSelector(memberDir, member, provenKeys)
  const inFiles = await attempt(memberDir.path, async () => eraseInStateFiles(memberDir, member, select))
  const backupDir = memberDir.join(BACKUP_DIR)
  if (!existsSync(backupDir)) return inFiles
  const inBackups = await attempt(backupDir, async () =>
    withBackupLock(memberDir, async () => eraseInBackups(memberDir, select)))
  return [...inFiles, ...inBackups]
}

async function attempt (path: string, work: () => Promise<CopyOutcome[]>): Promise<CopyOutcome[]> {
  try {
    return await work()
  } catch (error) {
    if (hasErrorCode(error, 'BackupInvalid')) return [{ kind: 'damaged', path }]
    return [{ kind: 'failed', path, reason: errorParts(error).summary }]
  }
}

/** Asks the cluster at most once about each key. */
function createSelector (memberDir: MemberDir, member: AdmittedMember, provenKeys: readonly string[]): KeySelector {
  const proven = provenKeys.flatMap(key => keyFingerprint(key) ?? [])
  const asked = new Set<string>()
  return async (keys, issued = []) => {
    const isErasable = (key: string): boolean =>
      isErasableCopy(keyFingerprint(key), { proven, retired: member.retiredCas ?? [], issued })
    for (const key of keys) {
      const id = keyFingerprint(key)
      if (id === undefined || isErasable(key) || asked.has(id)) continue
      asked.add(id)
      if (await isHeldByCluster(memberDir, member, key)) proven.push(id)
    }
    return keys.filter(isErasable)
  }
}

async function isHeldByCluster (memberDir: MemberDir, member: AdmittedMember, key: string): Promise<boolean> {
  const serverUrls = listApiUrls(await readKnownPeers(memberDir, member))
  const statement = await fetchKeyStatement(serverUrls, [key], other => isFromPeer(member, other))
  return decideErase({ member, hasCaKeys: true, statement }).kind === 'erase'
}

async function eraseInStateFiles (
  memberDir: MemberDir, member: AdmittedMember, select: KeySelector
): Promise<CopyOutcome[]> {
  // Such a restore can only be completed, and needs its staged keys for that.
  await checkRestoreComplete(memberDir)
  const files = await readStateFiles(memberDir)
  const issued = await listIssued(member, files)
  const outcomes: CopyOutcome[] = []
  for (const file of files) {
    outcomes.push(...await attempt(file.path, async () => eraseInFile(file, select, file.isFromRestore ? issued : [])))
  }
  return outcomes
}

/** Returns the fingerprints of the leaf certificates from the cluster's CA, or from one that it has retired. */
async function listIssued ({ etcd, retiredCas = [] }: AdmittedMember, files: readonly StateFile[]): Promise<string[]> {
  const certs = files.flatMap(({ text }) => parseBundle(text))
  const trusted = etcd?.ca === undefined ? undefined : await readFileIfExists(etcd.ca)
  const retired = certs.filter(cert => retiredCas.includes(fingerprint(cert.toString())))
  const issuers = [...parseBundle(trusted ?? ''), ...retired].map(String)
  const leaves = certs.filter(cert => !cert.ca).map(String)
  return leaves.filter(leaf => issuers.some(issuer => isIssuedBy(leaf, issuer))).map(fingerprint)
}

async function eraseInFile (
  { path, text }: StateFile, select: KeySelector, issued: CopyFacts['issued']
): Promise<CopyOutcome[]> {
  const keys = findKeys(text)
  if (keys.length === 0) return []
  // A write that was interrupted never took effect, and may have left only a part of a key.
  const erasable = durable.isTempFile(path) ? keys : await select(keys, issued)
  if (erasable.length === keys.length) {
    await durable.remove(path)
    return [{ kind: 'erased', path }]
  }
  if (erasable.length > 0) await durable.writeFile(path, withoutKeys(text, key => erasable.includes(key)), 0o600)
  return [{ kind: 'unproven', path }]
}

async function eraseInBackups (memberDir: MemberDir, select: KeySelector): Promise<CopyOutcome[]> {
  const entries = await readdir(memberDir.join(BACKUP_DIR), { withFileTypes: true })
  const outcomes: CopyOutcome[] = []
  for (const entry of entries.filter(({ name }) => name.includes('.tar.gz'))) {
    const path = join(entry.parentPath, entry.name)
    // Replacing a link would leave the keys in its target.
    const isOwn = entry.isFile() && isScheduledBackup(entry.name)
    if (isOwn) outcomes.push(...await attempt(path, async () => eraseInBackup(memberDir, path, select)))
    else outcomes.push({ kind: 'unexamined', path })
  }
  return outcomes
}

async function eraseInBackup (memberDir: MemberDir, path: string, select: KeySelector): Promise<CopyOutcome[]> {
  const entries = await listEntries(path)
  const keys = entries.flatMap(({ key }) => key ?? [])
  const erasable = await select(keys)
  const isKept = ({ key }: ArchiveEntry): boolean => key === undefined || !erasable.includes(key)
  if (erasable.length > 0) await rewriteArchive(path, entries, isKept, memberDir)
  if (erasable.length < keys.length) return [{ kind: 'unproven', path }]
  return erasable.length > 0 ? [{ kind: 'rewritten', path }] : []
}
