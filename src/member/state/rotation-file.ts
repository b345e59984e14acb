/**
 * `pki/rotation.json`, a member's part in a rotation of the CAs. Each step changes several files, so this one is a
 * write-ahead record: they follow from it, and any process that finds them outdated updates them.
 */
import { existsSync } from 'node:fs'
import { tryLockDirectory } from '../../lib/directory-lock.ts'
import * as durable from '../../lib/durable.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { HEX_ID, jsonParser, STRING, TEXT, TEXTS } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { poll } from '../../lib/poll.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import { isIssuedBy, parseBundle } from '../../pki/authority.ts'
import { fingerprint } from '../../pki/certificates.ts'
import type { EtcdPort } from '../../pki/certificates.ts'
import { readFileIfExists, readPair, writePublic, writeSecret } from '../../pki/files.ts'
import type { KeyPairPaths } from '../../pki/files.ts'
import { clusterCaFiles } from '../../trust/layout.ts'
import { NEW_CA } from '../api/rotation-schemas.ts'
import { readHolderUptimeMs } from '../storage/holder.ts'
import type { GrantedCas } from './certificates.ts'
import type { MemberDir } from './directory.ts'
import { isActive, readMemberFile, writeMemberFile } from './member-file.ts'
import type { MemberFile } from './member-file.ts'

const LOCK = 'rotation'
/** A holder only writes a few small files. etcd.service allows the joiner ten seconds in all. */
const LOCK_POLLING = { intervalMs: 20, timeoutMs: 5_000 }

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

export type Rotation = FromSchema<typeof ROTATION_FILE>
/** A CA in PEM. Only a node with the CA keys has `key`. */
export type StoredCa = FromSchema<typeof OLD_CA>

/**
 * Returns the rotation in which the member takes part, if any.
 * @throws LockkeeperError if the file is damaged, because the member may then trust either CA
 */
export async function readRotation (memberDir: MemberDir): Promise<Rotation | undefined> {
  const path = memberDir.rotationFile
  const rotation = await readJsonFile(path, parseRotation, () => {
    throw new LockkeeperError(`cannot read ${path}: it is damaged`, {
      code: 'PkiUnusable', hint: 'Remove this member, complete the rotation on the others, and rejoin'
    })
  })
  return rotation !== undefined && rotation.memberId === (await readMemberFile(memberDir))?.memberId
    ? rotation
    : undefined
}

/** Returns the contents of the member's CA files in a phase. */
export function selectCas ({ phase, etcd, cluster }: Rotation): Record<'etcd' | 'cluster', StoredCa> {
  if (phase === 'abandoned') return { etcd: etcd.old, cluster: cluster.old }
  if (phase !== 'started') return { etcd: etcd.next, cluster: cluster.next }
  // What is issued from these has the cross-certificate in its chain. Only etcd still has to trust the old CA.
  return {
    etcd: { ...etcd.next, cert: etcd.next.cert + etcd.next.cross + etcd.old.cert },
    cluster: { ...cluster.next, cert: cluster.next.cert + cluster.next.cross }
  }
}

/**
 * Changes the member's rotation, and then brings its CA files and its state file in line with that. Idempotent.
 * @param change by default, an interrupted change is only completed
 * @returns undefined if the member is in no rotation afterward
 */
export async function updateRotation (
  memberDir: MemberDir, change: (rotation: Rotation) => Rotation = rotation => rotation
): Promise<Rotation | undefined> {
  if (!existsSync(memberDir.rotationFile)) return undefined
  return withLock(memberDir, async () => {
    const previous = await readRotation(memberDir)
    if (previous === undefined) {
      if (isActive(await readMemberFile(memberDir))) await durable.remove(memberDir.rotationFile)
      return undefined
    }
    const rotation = change(previous)
    if (rotation.phase !== previous.phase) await writeStateFile(memberDir.rotationFile, rotation)
    await applyRotation(memberDir, rotation)
    if (rotation.phase !== 'complete' && rotation.phase !== 'abandoned') return rotation
    await durable.remove(memberDir.rotationFile)
    return undefined
  })
}

/** Makes the member take part in a rotation, unless another command just has. */
export async function beginRotation (memberDir: MemberDir, rotation: Rotation): Promise<void> {
  await withLock(memberDir, async () => {
    if (await readRotation(memberDir) === undefined) await writeStateFile(memberDir.rotationFile, rotation)
  })
  await updateRotation(memberDir)
}

/** Prepares a start of etcd. It reads its CA file only then, so this is what finishes a member's part. */
export async function prepareRotatedStart (memberDir: MemberDir): Promise<void> {
  const rotation = await updateRotation(memberDir)
  if (rotation?.phase !== 'finishing') return
  const isStopped = await readHolderUptimeMs(memberDir.findEtcdDir()) === undefined
  if (isStopped) await updateRotation(memberDir, current => ({ ...current, phase: 'finished' }))
}

async function withLock<T> (memberDir: MemberDir, work: () => Promise<T>): Promise<T> {
  const unlock = await poll(async () => tryLockDirectory(memberDir.path, LOCK), Boolean, LOCK_POLLING)
  if (unlock === undefined) {
    throw new LockkeeperError(`another command is changing the CAs in ${memberDir.path}`, { code: 'DataDirLocked' })
  }
  return work().finally(unlock)
}

async function applyRotation (memberDir: MemberDir, rotation: Rotation): Promise<void> {
  const { etcd, cluster } = selectCas(rotation)
  await writeCa(memberDir.caFiles, etcd)
  if (cluster.key !== undefined) await writeCa(clusterCaFiles(memberDir.clusterPkiDir), cluster)
  const member = await readMemberFile(memberDir)
  if (member === undefined) return
  const inUse = [etcd, cluster].map(({ cert }) => fingerprint(cert))
  const involved = [rotation.etcd, rotation.cluster].flatMap(({ old, next }) => [old.cert, next.cert]).map(fingerprint)
  await writeMemberFile(memberDir, {
    ...member,
    secret: rotation.secret,
    server: { urls: [...new Set([...member.server?.urls ?? [], ...rotation.servers])], ca: cluster.cert },
    retiredCas: [...new Set([...member.retiredCas ?? [], ...involved])].filter(ca => !inUse.includes(ca))
  })
}

async function writeCa (files: KeyPairPaths, { cert, key }: StoredCa): Promise<void> {
  if (key !== undefined && await readFileIfExists(files.key) !== key) await writeSecret(files.key, key)
  if (await readFileIfExists(files.cert) !== cert) await writePublic(files.cert, cert)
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

/** Reports whether a PEM bundle begins with a CA that a rotation has replaced on this member. */
export function isRetiredCa (member: MemberFile | undefined, bundle: string): boolean {
  if (member?.retiredCas === undefined || parseBundle(bundle).length === 0) return false
  return member.retiredCas.includes(fingerprint(bundle))
}

/**
 * Returns the CAs for a backup or a restore of the member's data. Those are the old ones for as long as the rotation
 * can be abandoned. The CA files in between would keep a restored cluster trusting both.
 */
export async function withoutRotation (memberDir: MemberDir, cas: GrantedCas): Promise<GrantedCas> {
  const rotation = await readRotation(memberDir).catch(() => undefined)
  if (rotation === undefined) return cas
  const phase = rotation.phase === 'started' ? 'abandoned' : rotation.phase
  const { etcd, cluster: { cert, key } } = selectCas({ ...rotation, phase })
  const clusterCa = cas.clusterCa === undefined || key === undefined ? undefined : { ...cas.clusterCa, cert, key }
  return { ca: { cert: etcd.cert, key: etcd.key }, clusterCa }
}
