/**
 * `restore.json`, the record of a restore that has not finished. A member must not start while the files of two
 * clusters are mixed, and a server leaves the choice between two clusters to a restore that is still running.
 */
import { dirname } from 'node:path'
import { isLocked } from '../../lib/directory-lock.ts'
import * as durable from '../../lib/durable.ts'
import { BOOLEAN, HEX_ID, jsonParser, NUMBER, TEXT, TEXTS } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import { JoinError } from '../errors.ts'
import { HOST_LOCK_DIR, INSTALLER_LOCK } from '../state/directory.ts'
import type { MemberDir } from '../state/directory.ts'
import { FENCE_TARGET } from './records.ts'

export const RESTORE_RECORD_FILE = 'restore.json'

/** The remedy for a half-applied restore. Only `restore` can put such files in order, even to abandon them. */
export const HALF_APPLIED_HINT = 'To finish it, run the same `lockkeeper restore` command again. To keep the old ' +
  'cluster instead, first make sure that it is serving and reachable from here, and omit any --force. The restore ' +
  'then leaves that cluster alone, and this host can rejoin it'

const RESTORE_RECORD = {
  type: 'object',
  properties: {
    /** Identifies the source and the options, so that a rerun resumes only the same restore. */
    request: TEXT,
    /** The ID of the new cluster. */
    clusterId: HEX_ID,
    /** The last revision in the restored data. */
    revision: NUMBER,
    /** The superseded clusters whose CA key is available. */
    targets: { type: 'array', items: FENCE_TARGET },
    /** Those of them of which this host was not a member. --force stops them only if the command names them. */
    foreignIds: { type: 'array', items: HEX_ID },
    /** The time of the notices against them in the staged data, in milliseconds since the epoch. */
    issuedAtMs: NUMBER,
    /** The cluster that held the host's claim when the restore began. */
    predecessorId: HEX_ID,
    /** True once the new cluster has held that claim. */
    hasClaimed: BOOLEAN,
    /** What became of the valid viewer tokens in the restored data. */
    viewerTokens: {
      type: 'object',
      properties: { keptIds: TEXTS, deletedIds: TEXTS },
      required: ['keptIds', 'deletedIds']
    }
  },
  required: ['request', 'clusterId', 'revision', 'targets', 'issuedAtMs']
} as const

const parseRecord = jsonParser(RESTORE_RECORD)

/** Describes a restore from the time that its data is staged until its outcome has been verified. */
export type RestoreRecord = FromSchema<typeof RESTORE_RECORD>

/**
 * Reads the record of an unfinished restore from a member directory or a staging directory.
 * @throws JoinError if it is malformed, because the files may then come from two different clusters
 */
export async function readRestoreRecord (memberDir: MemberDir): Promise<RestoreRecord | undefined> {
  const path = memberDir.join(RESTORE_RECORD_FILE)
  return readJsonFile(path, parseRecord, () => {
    throw new JoinError('RestoreIncomplete', `cannot read ${path}: it is malformed`,
      { hint: 'Delete it, and restore again' })
  })
}

/** Writes the record atomically. In a staging directory, it marks the contents as complete. */
export async function writeRestoreRecord (memberDir: MemberDir, record: RestoreRecord): Promise<void> {
  await writeStateFile(memberDir.join(RESTORE_RECORD_FILE), record)
}

/** Marks a restore as finished. */
export async function removeRestoreRecord (memberDir: MemberDir): Promise<void> {
  await durable.remove(memberDir.join(RESTORE_RECORD_FILE))
}

/**
 * Checks that a member's files do not come from two different clusters.
 * @throws JoinError with the code `RestoreIncomplete`
 */
export async function checkRestoreComplete (memberDir: MemberDir): Promise<void> {
  if (!await isHalfApplied(memberDir)) return
  throw new JoinError('RestoreIncomplete', `cannot use the member in ${memberDir.path}: a restore was interrupted`,
    { hint: HALF_APPLIED_HINT })
}

/** Reports whether a restore is unfinished, and its command is still running. */
export async function isRestoreRunning (memberDir: MemberDir): Promise<boolean> {
  if (await readRestoreRecord(memberDir) === undefined) return false
  const nodeDir = dirname(memberDir.path)
  return await isLocked(HOST_LOCK_DIR, INSTALLER_LOCK) || await isLocked(nodeDir, INSTALLER_LOCK)
}

/** Reports whether a restore was committed, but its files are not all in place. */
export async function isHalfApplied (memberDir: MemberDir): Promise<boolean> {
  const committed = await readRestoreRecord(memberDir)
  if (committed === undefined) return false
  return committed.clusterId === (await readRestoreRecord(memberDir.restoreStagingDir()))?.clusterId
}
