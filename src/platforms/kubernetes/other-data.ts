/** Explains why a pod cannot use its volume, usually because of data that is not its own, and what to do about it. */
import { constants } from 'node:fs'
import { access, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { hasErrorCode, ignoreNotFound, RefusedError } from '../../lib/errors.ts'
import { isInDomain, urlHost } from '../../lib/net.ts'
import { sanitize } from '../../lib/sanitize.ts'
import type { FenceExplanation } from '../../member/fencing/messages.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { describeRecency, listForeignEntries, searchVolume } from '../../member/state/foreign-data.ts'
import { isMemberDirReserved } from '../../member/state/member-file.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { listChangedSources } from './imports.ts'
import { formatKubectl, formatReplacePod } from './pod.ts'
import type { Pod } from './pod.ts'
import { findOtherOwner, podMemberDir } from './volume.ts'

const MAX_LISTED_ENTRIES = 5

/** Explains a volume that holds the member of another pod. Returns undefined if it does not. */
export async function explainMisplacedMember (pod: Pod, memberDir: MemberDir): Promise<FenceExplanation | undefined> {
  const owner = await findOtherOwner(pod, memberDir)
  if (owner === undefined) return undefined
  const message = `this volume belongs to ${sanitize(urlHost(owner.peerUrl))}, so this pod does not run its member`
  const etcdDir = memberDir.findEtcdDir()
  if (!hasWal(etcdDir)) {
    const remediation = 'Bind it to its own pod again. It has no etcd data, so unless you need the backups on it, ' +
      `you can also run ${formatReplacePod(pod)}`
    return { message, remediation }
  }
  const choice = await describeChoice(etcdDir)
  if (isInDomain(pod.peerDomain, owner.peerUrl)) {
    const remediation = 'Bind each volume to its own pod again, which loses nothing. Or make a new cluster of this ' +
      `data with ${formatRestore(pod, '')}. ${choice}. If the cluster has quorum without it, ` +
      `${formatReplacePod(pod)} replaces this member, and deletes its data`
    return { message, remediation }
  }
  const remediation = `To make an independent cluster of this copy, run ${formatRestore(pod, ' --new-ca')}, which ` +
    `never contacts the original. ${choice}. If you have only changed \`clusterDomain\`, change it back`
  return { message, remediation }
}

/** Explains a volume that has no member, but has files that Lockkeeper did not write. */
export async function explainForeignData (pod: Pod, memberDir: MemberDir): Promise<FenceExplanation> {
  const serverDir = dirname(memberDir.path)
  const { etcdDirs: [etcdDir, ...otherDirs], unreadableDirs: [unreadableDir] } = await searchVolume(serverDir)
  if (etcdDir === undefined && unreadableDir !== undefined) return explainUnreadableDir(unreadableDir)
  const startOver = `To start empty instead, ${formatReplacePod(pod)} deletes the volume`
  if (etcdDir === undefined) {
    const entries = await listForeignEntries(serverDir)
    return {
      message: `this volume has files that are not Lockkeeper's (${formatList(entries)}), and no etcd data`,
      remediation: `To keep them, install the release under another name, which gets new volumes. ${startOver}`
    }
  }
  const message = `this volume has the data of another etcd, in ${formatList([etcdDir, ...otherDirs])}`
  const command = otherDirs.length === 0
    ? formatRestore(pod, ' --new-ca --assume-lost')
    : formatKubectl(pod, `exec ${pod.name} -- lockkeeper restore --yes --new-ca --assume-lost DIR/member/snap/db`)
  const remediation = `Once its old members are stopped, import it with ${command}, which leaves those files in ` +
    `place. ${await describeChoice(etcdDir)}. ${startOver}`
  return { message, remediation }
}

/** Offers no way to start over, because nothing is known about what that would delete. */
async function explainUnreadableDir (directory: string): Promise<FenceExplanation> {
  const { uid, gid } = await stat(directory)
  return {
    message: `this pod cannot read ${sanitize(directory)}, which may hold the data of another etcd`,
    remediation: `It belongs to user ${uid} and group ${gid}. Upgrade the release with those IDs as runAsUser, ` +
      'runAsGroup and fsGroup in `podSecurityContext`'
  }
}

/** Explains a volume on which the pod cannot create its member. Returns undefined if that is not the case. */
export async function explainUnwritableVolume (pod: Pod, memberDir: MemberDir): Promise<FenceExplanation | undefined> {
  // A volume that the pod cannot enter may have a member.
  const lacksMember = await access(memberDir.path).then(() => false, (error: unknown) => hasErrorCode(error, 'ENOENT'))
  if (!lacksMember) return undefined
  const volumeDir = dirname(memberDir.path)
  const isDenied = await access(volumeDir, constants.W_OK)
    .then(() => false, (error: unknown) => hasErrorCode(error, 'EACCES'))
  // A directory that was deleted on the node stays mounted in a running pod.
  const isDeleted = (await stat(volumeDir).catch(ignoreNotFound))?.nlink === 0
  if (!isDenied && !isDeleted) return undefined
  return {
    message: 'this volume has no member, and this pod cannot write to it',
    remediation: 'If its disk is not mounted, mount it, and delete this pod. If it is new, make it writable for the ' +
      `IDs in \`podSecurityContext\`. Only if the data is gone, run ${formatReplacePod(pod)}, which deletes the volume`
  }
}

/** Explains a member whose import is older than its source. Returns undefined if it is not. */
export async function explainOutdatedImport (pod: Pod, memberDir: MemberDir): Promise<FenceExplanation | undefined> {
  const changedDirs = await listChangedSources(memberDir)
  const [etcdDir] = changedDirs
  if (etcdDir === undefined) return undefined
  const message = `the etcd in ${formatList(changedDirs)} has run since this pod got its member, which may lack its ` +
    'writes, and so is not started'
  const keep = formatKubectl(pod, `exec ${pod.name} -- lockkeeper member keep`)
  const remediation = `To import the current data, run ${formatRestore(pod, ' --new-ca --assume-lost')}. ` +
    `${await describeChoice(etcdDir)}. To keep this cluster's data instead, run ${keep}, and likewise in every pod ` +
    'that reports this. Neither deletes any data'
  return { message, remediation }
}

/** Explains the etcd data on a volume that is not this pod's own. Returns undefined if it does not concern the pod. */
export async function explainOtherData (pod: Pod, memberDir: MemberDir): Promise<FenceExplanation | undefined> {
  const misplaced = await explainMisplacedMember(pod, memberDir)
  if (misplaced !== undefined) return misplaced
  // Once the pod has had a member, the other etcd's data matters only if it changes.
  if (isMemberDirReserved(memberDir)) return explainOutdatedImport(pod, memberDir)
  const { etcdDirs, unreadableDirs } = await searchVolume(dirname(memberDir.path))
  const mayHaveEtcdData = etcdDirs.length > 0 || unreadableDirs.length > 0
  return mayHaveEtcdData ? explainForeignData(pod, memberDir) : undefined
}

/**
 * Checks that a command in a pod cannot act in the name of another pod's member.
 * @throws RefusedError with the code `VolumeOfAnotherPod`
 */
export async function requireOwnVolume (pod: Pod): Promise<void> {
  const misplaced = await explainMisplacedMember(pod, podMemberDir())
  if (misplaced === undefined) return
  throw new RefusedError(misplaced.message, { code: 'VolumeOfAnotherPod', hint: misplaced.remediation })
}

function formatRestore (pod: Pod, options: string): string {
  return formatKubectl(pod, `exec ${pod.name} -- lockkeeper restore --yes --from-local-data${options}`)
}

async function describeChoice (etcdDir: string): Promise<string> {
  const recency = await describeRecency(etcdDir) ?? 'unreadable data'
  return `Do that in one pod, the one with the highest term, and then index (here: ${recency}). The others then join it`
}

function formatList (paths: readonly string[]): string {
  const listed = paths.slice(0, MAX_LISTED_ENTRIES).map(path => sanitize(path)).join(', ')
  return paths.length > MAX_LISTED_ENTRIES ? `${listed} and more` : listed
}
