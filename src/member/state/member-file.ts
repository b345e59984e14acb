/** A member's state file, `member.json`, and the lock under which its state changes. No other module writes it. */
import { existsSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { formatMemberToken } from '../../api/tokens/member-secret.ts'
import { tryLockDirectory } from '../../lib/directory-lock.ts'
import * as durable from '../../lib/durable.ts'
import { ignoreCodes, LockkeeperError } from '../../lib/errors.ts'
import { BOOLEAN, HEX_ID, jsonParser, NUMBER, STRING, TEXT, TEXT_MAP, TEXTS } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { poll } from '../../lib/poll.ts'
import { withOwnerOf } from '../../lib/privileges.ts'
import { readJsonFile, writeStateFile } from '../../lib/state-file.ts'
import { UNKNOWN_MEMBER_ID } from '../remedies.ts'
import { ignoreUnreadableData } from '../storage/data-file.ts'
import { readOwnPeerUrls } from '../storage/local-member.ts'
import type { MemberIds } from '../storage/wal.ts'
import { discardLastGood, readDataIds } from './directory.ts'
import type { MemberDir } from './directory.ts'

/** Where a member was found running, and how far its log was committed. */
const SIGHTING = {
  type: 'object',
  properties: {
    /** A client URL. */
    url: TEXT,
    raftIndex: NUMBER
  },
  required: ['url', 'raftIndex']
} as const

const MEMBER_FILE = {
  type: 'object',
  properties: {
    /**
     * - intended: a membership is being requested, or is about to be.
     * - admitted: the server added the member, but etcd has not started.
     * - started: etcd may have participated in Raft, so from this phase on, missing data means data loss.
     * - joined: the member became a voter.
     * - left: the member was deliberately removed from the cluster.
     */
    phase: { enum: ['intended', 'admitted', 'started', 'joined', 'left'] },
    memberId: HEX_ID,
    clusterId: HEX_ID,
    node: TEXT,
    /** False if the operator chose the name. Older files lack this. */
    isNameGenerated: BOOLEAN,
    peerUrl: TEXT,
    /**
     * Set if the operator chose a peer URL whose address this host did not have. This is decided only once, because an
     * address that is missing at a later start may just be late.
     */
    isBehindNat: BOOLEAN,
    /** Set until a move is published: the URL that the cluster still lists. */
    previousPeerUrl: TEXT,
    /** Set until a move is published: the member's own URL before it. An etcd client may have listed another. */
    movedFrom: TEXT,
    /** Set if the last start was refused, because the member was running on another host. */
    original: SIGHTING,
    clientUrl: TEXT,
    /** The size of the cluster's database when this member joined. An estimate until it has its own database. */
    databaseBytes: NUMBER,
    /** True if Lockkeeper bootstrapped the cluster. */
    standalone: BOOLEAN,
    /** In an attached cluster, the etcd flags that were read from another member when this one joined. */
    inheritedFlags: TEXT_MAP,
    /** The values with which etcd last started, for the flags that must match on all members. */
    runningFlags: TEXT_MAP,
    /** In a standalone cluster, when the first of the CAs expires with which etcd last started. In RFC 3339. */
    runningCaExpiry: TEXT,
    /** Set if etcd failed to start: the flags that differed from the last ones that worked. */
    failedFlags: TEXT_MAP,
    /** True if etcd has since been started with the last flags that worked. */
    hasFallenBack: BOOLEAN,
    /** Authenticates the member to the join server. See src/api/tokens/member-secret.ts. */
    secret: TEXT,
    /** The server URLs and the PEM CA certificate from the member's token. */
    server: { type: 'object', properties: { urls: TEXTS, ca: STRING }, required: ['urls', 'ca'] },
    /** The fingerprints of the CAs that rotations have replaced. */
    retiredCas: TEXTS,
    /** The endpoint, on loopback if possible, and PEM file paths for local clients. Set before etcd first starts. */
    etcd: { type: 'object', properties: { endpoint: TEXT, ca: TEXT, cert: TEXT, key: TEXT }, required: ['endpoint'] }
  },
  required: ['phase', 'node', 'peerUrl', 'clientUrl']
} as const

const parseJson = jsonParser(MEMBER_FILE)
/** The content of a state file that only reserves its directory. */
const PLACEHOLDER = '{}\n'
const STATE_LOCK = 'state'
/** Allows for the flushes of a slow disk. */
const LOCK_POLLING = { intervalMs: 20, timeoutMs: 10_000 }

export type Sighting = FromSchema<typeof SIGHTING>

/** The file as it is on disk, where an admitted member may lack its IDs. */
type MemberJson = FromSchema<typeof MEMBER_FILE>

export type MemberPhase = MemberJson['phase']

export type MemberFile = IntendedMember | AdmittedMember

interface IntendedMember extends MemberJson {
  readonly phase: 'intended'
  readonly memberId?: never
  readonly clusterId?: never
}

/** A member in any phase from its admission on. */
export interface AdmittedMember extends MemberJson {
  readonly phase: Exclude<MemberPhase, 'intended'>
  readonly memberId: string
  readonly clusterId: string
}

/** A member that has started and has not left its cluster. */
export interface ActiveMember extends AdmittedMember {
  readonly etcd: NonNullable<MemberJson['etcd']>
}

/** Reports whether a member has been admitted, even if it has left since. */
export function isAdmitted (member: MemberFile | undefined): member is AdmittedMember {
  return member !== undefined && member.phase !== 'intended'
}

/** Reports whether a member is active. Under systemd, no joiner records the promotion, so `started` counts too. */
export function isActive (member: MemberFile | undefined): member is ActiveMember {
  return member?.etcd !== undefined && (member.phase === 'started' || member.phase === 'joined')
}

/** Runs `work` as the user who controls a member directory; see {@link withOwnerOf}. */
export async function asMemberOwner<T> (memberDir: MemberDir, work: () => Promise<T>): Promise<T> {
  return withOwnerOf(memberDir.stateFile, work)
}

/**
 * Reads the state file, with the IDs in etcd's data. Those change if an operator replaces the data, as with `etcdutl
 * snapshot restore`, and etcd.service can start on the new data without the joiner, which would record them.
 * @returns undefined if the file is missing, is only a reservation, or is malformed. The joiner can then recover the
 *   member's identity from etcd's data.
 * @throws Error if the file exists but cannot be read
 */
export async function readMemberFile (memberDir: MemberDir): Promise<MemberFile | undefined> {
  const recorded = await readRecordedMember(memberDir)
  if (!isAdmitted(recorded) || !isEstablished(memberDir, recorded)) return recorded
  const ids = await readDataIds(memberDir)
  if (ids === undefined || hasIds(recorded, ids)) return recorded
  // Nothing else in the file applies to the data of another node. The next start decides what to do with that.
  const peerUrls = await readOwnPeerUrls(memberDir.findEtcdDir(), ids.memberId).catch(ignoreUnreadableData) ?? []
  const hasRecordedUrl = peerUrls.map(normalizePeerUrl).includes(normalizePeerUrl(recorded.peerUrl))
  const isOfOtherNode = peerUrls.length > 0 && !hasRecordedUrl
  return isOfOtherNode ? recorded : withIds(recorded, ids)
}

/**
 * Reports whether a member has been seen to run, here or on another host. From then on, etcd's data outranks the
 * recorded IDs. Until then, other IDs mean that etcd has started in the wrong cluster.
 */
export function isEstablished (memberDir: MemberDir, { phase, original }: AdmittedMember): boolean {
  // Under systemd, no joiner records the promotion, but the unit saves the configuration once etcd is ready.
  if (phase === 'started') return original !== undefined || existsSync(memberDir.lastGoodFile)
  return phase === 'joined'
}

/** Returns the member with the given IDs. What is known about a copy applies only to the data that it was found for. */
export function withIds (member: AdmittedMember, ids: MemberIds): AdmittedMember {
  return hasIds(member, ids) ? member : { ...member, ...ids, original: undefined }
}

function hasIds (member: AdmittedMember, { memberId, clusterId }: MemberIds): boolean {
  return member.memberId === memberId && member.clusterId === clusterId
}

/**
 * Like {@link readMemberFile}, but takes only missing IDs from etcd's data. Use it to verify or to undo a join, which
 * needs the membership that the server granted.
 */
export async function readRecordedMember (memberDir: MemberDir): Promise<MemberFile | undefined> {
  const stored = await readMemberJson(memberDir)
  if (stored === undefined || isComplete(stored)) return stored
  const repaired = { ...await readDataIds(memberDir), ...stored }
  return isComplete(repaired) ? repaired : undefined
}

async function readMemberJson ({ stateFile }: MemberDir): Promise<MemberJson | undefined> {
  const stored = await readJsonFile(stateFile, text => text === PLACEHOLDER ? 'placeholder' : parseMemberFile(text))
  return stored === 'placeholder' ? undefined : stored
}

function parseMemberFile (text: string): MemberJson | undefined {
  const member = parseJson(text)
  return member !== undefined && URL.canParse(member.peerUrl) && URL.canParse(member.clientUrl) ? member : undefined
}

function isComplete (member: MemberJson): member is MemberFile {
  return member.phase === 'intended' || (member.memberId !== undefined && member.clusterId !== undefined)
}

/**
 * Returns the `--move-aside` argument that selects the member in a directory. Without a state file, the ID comes from
 * the WAL, so that an option left in a unit cannot match a later member.
 */
export async function readMoveAsideId (memberDir: MemberDir): Promise<string> {
  const member = await readMemberFile(memberDir)
  if (isAdmitted(member)) return member.memberId
  return (await readDataIds(memberDir))?.memberId ?? UNKNOWN_MEMBER_ID
}

/** Returns the new state, or undefined to leave the file as it is. It may be called twice, so it must be pure. */
export type MemberChange = (current: MemberFile | undefined) => MemberFile | undefined

/**
 * Runs `work` under the lock that every change to a member's state, fence and certificates takes. `work` must only
 * read and write small files, and must not take the lock again. On a full disk, only this process's changes wait.
 * @param work receives the equivalent of {@link updateMember}
 * @throws LockkeeperError with the code `DataDirLocked` if another process does not release the lock
 */
export async function withMemberLock<T> (
  memberDir: MemberDir, work: (update: (change: MemberChange) => Promise<void>) => Promise<T>
): Promise<T> {
  return durable.inTurn(memberDir.path, async () => {
    const unlock = await poll(async () => tryLockDirectory(memberDir.path, STATE_LOCK), Boolean, LOCK_POLLING)
    if (unlock === undefined) {
      throw new LockkeeperError(`cannot change the member in ${memberDir.path}: another process holds its lock`,
        { code: 'DataDirLocked', hint: 'Resume or end any Lockkeeper command that is suspended' })
    }
    return work(async change => applyChange(memberDir, change)).finally(unlock)
  })
}

/**
 * Reads, changes and writes the state file. Only a member that may start keeps its etcd configuration.
 * @throws LockkeeperError if the file could not be read back, because the member's identity would be lost
 */
export async function updateMember (memberDir: MemberDir, change: MemberChange): Promise<void> {
  // A change without effect needs neither the lock nor free space.
  const member = change(await readMemberFile(memberDir))
  if (member === undefined || (mayStart(member) && await isStored(memberDir, member))) return
  await durable.mkdir(memberDir.path, 0o700)
  await withMemberLock(memberDir, async update => update(change))
}

/** Like {@link updateMember}, unless the directory no longer has the membership `expected`. */
export async function updateMembership (
  memberDir: MemberDir, expected: MemberIds, change: (current: AdmittedMember) => MemberFile | undefined
): Promise<void> {
  await updateMember(memberDir, current => {
    return isAdmitted(current) && hasIds(current, expected) ? change(current) : undefined
  })
}

/** Returns the change from `before` to `after`. It leaves the other fields as they are by the time that it applies. */
export function changeBetween (before: MemberFile | undefined, after: MemberFile): MemberChange {
  return current => {
    if (before === undefined || current === undefined || current.memberId !== before.memberId) return after
    const names = Object.keys({ ...before, ...after }) as Array<keyof MemberFile>
    const changedNames = names.filter(name => !isDeepStrictEqual(before[name], after[name]))
    return { ...current, ...Object.fromEntries(changedNames.map(name => [name, after[name]])) }
  }
}

async function applyChange (memberDir: MemberDir, change: MemberChange): Promise<void> {
  const member = change(await readMemberFile(memberDir))
  if (member === undefined) return
  if (parseMemberFile(JSON.stringify(member)) === undefined) {
    throw new LockkeeperError(`cannot write ${memberDir.stateFile}: a name, an ID, a URL or a path is invalid`)
  }
  if (!mayStart(member)) await discardLastGood(memberDir)
  if (!await isStored(memberDir, member)) await writeStateFile(memberDir.stateFile, member)
}

function mayStart (member: MemberFile): boolean {
  return isActive(member) && member.original === undefined
}

async function isStored (memberDir: MemberDir, member: MemberFile): Promise<boolean> {
  const stored = await readMemberJson(memberDir)
  return stored !== undefined && isDeepStrictEqual(stored, parseMemberFile(JSON.stringify(member)))
}

/** Removes the state file if it exists. */
export async function removeMemberFile (memberDir: MemberDir): Promise<void> {
  if (isMemberDirReserved(memberDir)) await withMemberLock(memberDir, async () => durable.remove(memberDir.stateFile))
}

/** Creates a placeholder state file if there is none, so that this host does not bootstrap a cluster. */
export async function reserveMemberDir (memberDir: MemberDir): Promise<void> {
  await durable.createFile(memberDir.stateFile, PLACEHOLDER).catch(ignoreCodes('EEXIST'))
}

/** Reports whether a directory has a state file or a placeholder. */
export function isMemberDirReserved (memberDir: MemberDir): boolean {
  return existsSync(memberDir.stateFile)
}

/** Returns the state of the same node before admission, keeping its name, URLs and secret. */
export function withoutMembership (member: MemberFile): MemberFile {
  const { node, isNameGenerated, peerUrl, isBehindNat, clientUrl, secret } = member
  return { node, isNameGenerated, peerUrl, isBehindNat, clientUrl, secret, phase: 'intended' }
}

/**
 * Returns the member's credentials for the join API, or undefined if it was adopted or is not yet admitted.
 * @param knownServers server URLs that are more recent than those from the token
 */
export function memberCredentials (
  { server, secret, memberId }: MemberFile, knownServers: readonly string[] = []
): JoinToken | undefined {
  if (server === undefined || secret === undefined || memberId === undefined) return undefined
  const urls = [...knownServers, ...server.urls]
  const [url, ...fallbackServers] = urls
  if (url === undefined) return undefined
  return { server: url, fallbackServers, ca: server.ca, bearer: formatMemberToken(memberId, secret) }
}
