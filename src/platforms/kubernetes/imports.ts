/**
 * Remembers how far another chart's etcd had come on this volume when the pod got its member. If that etcd runs again,
 * the operator has gone back to it, and the member lacks its writes.
 *
 * A pod that joins remembers this too, or else those pods would serve the old import without the one that made it.
 */
import { dirname } from 'node:path'
import * as durable from '../../lib/durable.ts'
import { jsonParser, TEXT, UINT64 } from '../../lib/json.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { findForeignEtcdDirs } from '../../member/state/foreign-data.ts'
import { isAdmitted, readMemberFile } from '../../member/state/member-file.ts'
import { readAppliedIndex } from '../../member/storage/local-member.ts'
import { hasSourceChanged } from './rules.ts'

/** Parses the record of {@link rememberSources}. */
export const parseSources = jsonParser({
  type: 'object',
  properties: {
    sources: {
      type: 'array',
      items: { type: 'object', properties: { etcdDir: TEXT, raftIndex: UINT64 }, required: ['etcdDir', 'raftIndex'] }
    }
  },
  required: ['sources']
})

/** Each cluster has its own file, so that a restore that is rolled back leaves the current member's as it is. */
function sourcesPath (memberDir: MemberDir, clusterId: string): string {
  return memberDir.join(`import-${clusterId}.json`)
}

/** Records the current state of the other etcd's data, if the volume has any, for this pod's member of a cluster. */
export async function rememberSources (memberDir: MemberDir, clusterId: string): Promise<void> {
  const etcdDirs = await findForeignEtcdDirs(dirname(memberDir.path))
  if (etcdDirs.length === 0) return
  const sources = []
  for (const etcdDir of etcdDirs) {
    const raftIndex = await readAppliedIndex(etcdDir)
    if (raftIndex !== undefined) sources.push({ etcdDir, raftIndex: String(raftIndex) })
  }
  await durable.mkdir(memberDir.path, 0o700)
  await writeStateFile(sourcesPath(memberDir, clusterId), { sources })
}

/** Lists the other etcd's data directories that have changed since {@link rememberSources} for the current member. */
export async function listChangedSources (memberDir: MemberDir): Promise<string[]> {
  const member = await readMemberFile(memberDir)
  if (!isAdmitted(member)) return []
  // A record that cannot be read is no reason to keep a member down.
  const record = await readJsonFile(sourcesPath(memberDir, member.clusterId), parseSources).catch(() => undefined)
  const changedDirs: string[] = []
  for (const { etcdDir, raftIndex } of record?.sources ?? []) {
    if (hasSourceChanged(BigInt(raftIndex), await readAppliedIndex(etcdDir))) changedDirs.push(etcdDir)
  }
  return changedDirs
}

/** Lets the member run although its sources have changed, until they change again. Returns false if none had. */
export async function keepMember (memberDir: MemberDir): Promise<boolean> {
  const member = await readMemberFile(memberDir)
  const changedDirs = await listChangedSources(memberDir)
  if (!isAdmitted(member) || changedDirs.length === 0) return false
  await rememberSources(memberDir, member.clusterId)
  return true
}
