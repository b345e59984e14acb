/**
 * `pki/rotation.json`, a member's part in a rotation of the CAs. Each step changes several files, so this one is a
 * write-ahead record: they follow from it, and any process that finds them outdated updates them.
 */
import { existsSync } from 'node:fs'
import * as durable from '../../lib/durable.ts'
import { HEX_ID, jsonParser, STRING, TEXT, TEXTS } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import { PkiError } from '../files.ts'
import { locateMemberCas } from './layout.ts'
import type { MemberRoot } from './layout.ts'
import type { Authority, Trust } from './trust.ts'

/** A new CA, in PEM. */
export const NEW_CA = {
  type: 'object',
  properties: {
    cert: STRING,
    /** The same CA, signed by the one that it replaces. */
    cross: STRING,
    /** Only for a node that has the old keys. */
    key: STRING
  },
  required: ['cert', 'cross']
} as const

const OLD_CA = { type: 'object', properties: { cert: STRING, key: STRING }, required: ['cert'] } as const
const CA_CHANGE = { type: 'object', properties: { old: OLD_CA, next: NEW_CA }, required: ['old', 'next'] } as const

const ROTATION_FILE = {
  type: 'object',
  properties: {
    /** The file has no effect on a member that has since been restored, or has rejoined. */
    memberId: HEX_ID,
    /** The first three are those of `RotationProgress`. In the others, the file is about to be deleted. */
    phase: { enum: ['started', 'finishing', 'finished', 'complete', 'abandoned'] },
    /** From the rotation's token. */
    bearer: TEXT,
    servers: TEXTS,
    /** The member's new secret. */
    secret: TEXT,
    /** The member's new keys. They are chosen once, so that concurrent renewals write the same ones. */
    leafKeys: { type: 'object', properties: { peer: STRING, client: STRING }, required: ['peer', 'client'] },
    etcd: CA_CHANGE,
    cluster: CA_CHANGE
  },
  required: ['memberId', 'phase', 'bearer', 'servers', 'secret', 'leafKeys', 'etcd', 'cluster']
} as const

const parseRotation = jsonParser(ROTATION_FILE)

export type NewCa = FromSchema<typeof NEW_CA>
export type Rotation = FromSchema<typeof ROTATION_FILE>

/** Reports whether a directory has a record, which may be that of an earlier member. */
export function hasRotationRecord (directory: MemberRoot): boolean {
  return existsSync(locateMemberCas(directory).rotation)
}

/**
 * Returns the record in a directory, whichever member it is for.
 * @throws PkiError if the file is damaged, because the member may then trust either CA
 */
export async function readRotationRecord (directory: MemberRoot): Promise<Rotation | undefined> {
  const path = locateMemberCas(directory).rotation
  return readJsonFile(path, parseRotation, () => {
    throw new PkiError(`cannot read ${path}: it is damaged`,
      { hint: 'Remove this member, complete the rotation on the others, and rejoin' })
  })
}

/** Writes the record atomically. */
export async function writeRotationRecord (directory: MemberRoot, rotation: Rotation): Promise<void> {
  await writeStateFile(locateMemberCas(directory).rotation, rotation)
}

/** Removes the record, and with it the old keys. Idempotent. */
export async function removeRotationRecord (directory: MemberRoot): Promise<void> {
  await durable.remove(locateMemberCas(directory).rotation)
}

/** Returns the CAs that follow from a record. */
export function toTrust (rotation: Rotation): Pick<Trust, 'phase'> & Record<'ca' | 'clusterCa', Authority> {
  const { phase } = rotation
  const isOver = phase === 'complete' || phase === 'abandoned'
  function select ({ old, next: { cross, ...next } }: Rotation['etcd']): Authority {
    if (!isOver) return { ...next, replaces: { ...old, cross } }
    return phase === 'complete' ? next : old
  }
  return { ca: select(rotation.etcd), clusterCa: select(rotation.cluster), ...!isOver && { phase } }
}
