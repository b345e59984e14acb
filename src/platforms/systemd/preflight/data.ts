/** Inspects the etcd data that a member's service would use. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { hasErrorCode, UsageError } from '../../../lib/errors.ts'
import { isLoopback, urlHost } from '../../../lib/net.ts'
import { withOwnerOf } from '../../../lib/privileges.ts'
import { quoteShellArg } from '../../../lib/sanitize.ts'
import { MemberUsageError } from '../../../member/errors.ts'
import { corruptDataHint, rejoinHint } from '../../../member/remedies.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import {
  asMemberOwner, isMemberDirReserved, readMemberFile, readMoveAsideId
} from '../../../member/state/member-file.ts'
import type { MemberFile } from '../../../member/state/member-file.ts'
import { hasWal } from '../../../member/storage/data-dir.ts'
import { withRemediation } from '../../../member/storage/data-file.ts'
import { readDataVersion, readLocalMember, verifyData } from '../../../member/storage/local-member.ts'
import type { LocalMember } from '../../../member/storage/local-member.ts'
import { SYSTEMD_REMEDIES } from '../platform.ts'
import { entryExists } from '../steps/files.ts'
import { isInstalled } from '../units.ts'
import { EXISTING_ETCD_HINT } from './unit.ts'

/** The subdirectories of /var/lib/etcd in which the Debian and Fedora packages store etcd's data. */
export const PACKAGE_DATA_DIRS = ['default', 'default.etcd']

export interface ExistingData {
  readonly state: MemberFile | undefined
  /** The value of --move-aside that selects this data. */
  readonly moveAsideId: string
  readonly willMoveAside: boolean
  /** The member that the service will resume or adopt. Undefined if there is no data, or it will be moved aside. */
  readonly stored: LocalMember | undefined
  /** The cluster version in the data of `stored`. */
  readonly dataVersion?: string | undefined
  /** Set if the data is in one of the {@link PACKAGE_DATA_DIRS}. */
  readonly packageDir: string | undefined
  /** Whether the directory has neither a state file nor a member's data. */
  readonly isEmpty: boolean
}

/**
 * Reads a member directory as its owner, and checks that the data is intact unless it will be moved aside.
 * @throws UsageError if the member has left its cluster, or its files are inaccessible
 * @throws EtcdDataError with recovery instructions
 */
export async function inspectMemberData (memberDir: MemberDir, moveAside: string | undefined): Promise<ExistingData> {
  const isOurs = await isOwnMemberDir(memberDir)
  return asMemberOwner(memberDir, async () => {
    const state = await readMemberFile(memberDir)
    const moveAsideId = await readMoveAsideId(memberDir)
    if (moveAside === moveAsideId) {
      return { state, moveAsideId, willMoveAside: true, stored: undefined, packageDir: undefined, isEmpty: false }
    }
    if (state?.phase === 'left') {
      throw new MemberUsageError('MemberRemoved', `cannot use the data in ${memberDir.path}: ${state.node} left its ` +
        'cluster or was removed from it', { hint: rejoinHint(moveAsideId, SYSTEMD_REMEDIES) })
    }
    try {
      const hasOwnData = state !== undefined || hasWal(memberDir.path) || await entryExists(memberDir.join('etcd'))
      const packageDir = hasOwnData ? undefined : await findPackageMember(memberDir)
      const etcdDir = packageDir === undefined ? memberDir.findEtcdDir() : memberDir.join(packageDir)
      await verifyData(etcdDir)
      const isEmpty = state === undefined && !hasWal(etcdDir)
      const stored = await readLocalMember(etcdDir)
      const dataVersion = stored && await readDataVersion(etcdDir)
      return { state, moveAsideId, willMoveAside: false, stored, dataVersion, packageDir, isEmpty }
    } catch (error) {
      if (error instanceof Error && hasErrorCode(error.cause, 'EACCES')) {
        const directory = quoteShellArg(memberDir.path)
        const fixOwner = 'Give all files the same owner as their directory, with ' +
          `\`chown -R --reference=${directory} ${directory}\`, and run this command again`
        throw new UsageError(error.message,
          { code: 'FileUnreadable', cause: error, hint: isOurs ? fixOwner : EXISTING_ETCD_HINT })
      }
      throw withRemediation(error, isOurs ? corruptDataHint(moveAsideId, SYSTEMD_REMEDIES) : EXISTING_ETCD_HINT)
    }
  })
}

/** Reports whether the data in the service's directory is Lockkeeper's, so that a remedy may touch it. */
export async function isOwnMemberDir (memberDir: MemberDir): Promise<boolean> {
  const hasOwnLayout = existsSync(memberDir.join('etcd/member'))
  return isMemberDirReserved(memberDir) || hasOwnLayout || isInstalled('member')
}

/**
 * Returns the subdirectory in which a distribution's etcd service stored a member, if any. Ignores the throwaway
 * cluster on localhost that Debian's package starts when it is installed.
 */
export async function findPackageMember (memberDir: MemberDir): Promise<string | undefined> {
  for (const name of PACKAGE_DATA_DIRS) {
    const etcdDir = memberDir.join(name)
    const member = await withOwnerOf(join(etcdDir, 'member'), async () => {
      return hasWal(etcdDir) ? readLocalMember(etcdDir) : undefined
    })
    if (member === undefined) continue
    const isThrowaway = member.peerUrls.length > 0 && member.peerUrls.every(url => isLoopback(urlHost(url)))
    if (!isThrowaway) return name
  }
  return undefined
}
