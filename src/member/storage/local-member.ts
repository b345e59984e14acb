/**
 * Reads membership information from an etcd data directory (verified on 3.4.23, 3.5.16, 3.5.30, 3.6.17 and 3.7.4).
 *
 * The WAL header holds the member and cluster IDs. The database's `members` bucket holds the peer URLs, as well as
 * later updates: names, client URLs and promotions. etcd 3.5.1 to 3.5.19 record those updates only in the WAL and
 * snapshots (etcd #19557).
 *
 * A directory without a WAL holds no member. If a WAL exists, every reader throws EtcdDataError on unreadable data.
 */
import { existsSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { isPlainUrl } from '../../admission/rules/peer-url.ts'
import { BOOLEAN, isText, jsonParser, STRING, STRINGS } from '../../lib/json.ts'
import { hasWal } from './data-dir.ts'
import { EtcdDataError, ignoreUnreadableData, listNewestFirst, parseFile } from './data-file.ts'
import { readBucket } from './database.ts'
import { readWalMetadata, wasNeverPromoted } from './wal.ts'

export interface LocalMember {
  /** The member and cluster IDs are hexadecimal. */
  readonly id: string
  readonly clusterId: string
  readonly name: string
  /** The member's own URLs, without any that is unsafe in a flag or cannot be parsed. */
  readonly peerUrls: readonly string[]
  readonly clientUrls: readonly string[]
  /** The peer URLs of the other members, one list per member. */
  readonly otherPeerUrls: ReadonlyArray<readonly string[]>
  /** The first client URL of each of the other members, if known. */
  readonly otherClientUrls: readonly string[]
}

/** The attributes that a member publishes at startup, with etcd's field names. */
interface Attributes {
  readonly name?: string
  readonly clientURLs?: readonly string[]
}

type MemberRecord = Attributes & { readonly peerURLs?: readonly string[], readonly isLearner?: boolean }

/** Bounds the number of members for which a file is searched. Far more than any real cluster has. */
const MAX_SEARCHES = 64

/**
 * Checks that the WAL header and the membership buckets are readable. etcd verifies the rest when it starts.
 * @throws EtcdDataError
 */
export async function verifyData (etcdDir: string): Promise<void> {
  if (!hasWal(etcdDir)) return
  await readWalMetadata(join(etcdDir, 'member', 'wal'))
  await readMembers(etcdDir)
  await readItems(etcdDir, 'members_removed')
  await readItems(etcdDir, 'cluster')
}

/**
 * Reads the identity of the member that owns a data directory.
 * @returns undefined if there is no data, or the member is not listed with a printable name
 */
export async function readLocalMember (etcdDir: string): Promise<LocalMember | undefined> {
  if (!hasWal(etcdDir)) return undefined
  const { memberId, clusterId } = await readWalMetadata(join(etcdDir, 'member', 'wal'))
  const members = await readMembersWithAttributes(etcdDir, memberId)
  const { name, peerURLs, clientURLs = [] } = members.get(memberId) ?? {}
  if (name === undefined || peerURLs === undefined) return undefined
  // The name and the URLs reach the state file, etcd's flags, and the messages of commands that root runs.
  if (!isText(name)) return undefined
  const peerUrls = peerURLs.filter(isUsableUrl)
  const clientUrls = clientURLs.filter(isUsableUrl)
  const otherPeerUrls = listOtherPeerUrls(members, memberId)
  const otherClientUrls = listOthers(members, memberId).flatMap(other => other.clientURLs?.[0] ?? [])
  return { id: memberId, clusterId, name, peerUrls, clientUrls, otherPeerUrls, otherClientUrls }
}

function isUsableUrl (url: string): boolean {
  return isText(url) && isPlainUrl(url) && URL.canParse(url)
}

/**
 * Reads the peer URLs of the other members, one list per member. Unlike {@link readLocalMember}, this also works if
 * etcd exited before it published its name.
 * @param memberId the local member's hexadecimal ID
 * @param walDir set if etcd has a --wal-dir
 */
export async function readOtherPeerUrls (
  etcdDir: string, memberId: string, walDir?: string
): Promise<ReadonlyArray<readonly string[]>> {
  return listOtherPeerUrls(await readMembers(etcdDir, walDir), memberId)
}

/** Like {@link readOtherPeerUrls}, but omits the members that are known to be learners. */
export async function readOtherVoterUrls (
  etcdDir: string, memberId: string, walDir?: string
): Promise<ReadonlyArray<readonly string[]>> {
  const voters = new Map<string, MemberRecord>()
  for (const [id, member] of await readMembers(etcdDir, walDir)) {
    if (id !== memberId && !await isLearner(etcdDir, id, member, walDir)) voters.set(id, member)
  }
  return listOtherPeerUrls(voters, memberId)
}

/**
 * Reports whether both the database and the log have a member as a learner. The database alone may have missed its
 * promotion, and an upgrade of etcd does not always correct that. A log that is unreadable confirms nothing.
 */
async function isLearner (etcdDir: string, id: string, member: MemberRecord, walDir?: string): Promise<boolean> {
  return member.isLearner === true && await wasNeverPromoted(etcdDir, id, walDir).catch(ignoreUnreadableData) === true
}

/**
 * Reads the peer URLs of the local member. Empty until the database lists it.
 * @param memberId the local member's hexadecimal ID
 * @param walDir set if etcd has a --wal-dir
 */
export async function readOwnPeerUrls (etcdDir: string, memberId: string, walDir?: string): Promise<readonly string[]> {
  return (await readMembers(etcdDir, walDir)).get(memberId)?.peerURLs ?? []
}

/**
 * Reports whether the local member has ever participated in a cluster. An empty member list is confirmed against the
 * WAL, because bbolt has no page checksums and corruption can look like an empty bucket.
 */
export async function hasParticipated (etcdDir: string): Promise<boolean> {
  if ((await readMembers(etcdDir)).size > 0) return true
  const { memberId } = await readWalMetadata(join(etcdDir, 'member', 'wal'))
  return !await wasNeverPromoted(etcdDir, memberId)
}

/**
 * Reports whether the database lists a member as removed. Removal is permanent.
 * @param memberId the member ID in hexadecimal
 * @param walDir set if etcd has a --wal-dir
 */
export async function isMarkedRemoved (etcdDir: string, memberId: string, walDir?: string): Promise<boolean> {
  return (await readItems(etcdDir, 'members_removed', walDir)).has(memberId)
}

/**
 * Reports whether a member is a voter, or may have been one before its removal.
 * @param memberId the member ID in hexadecimal
 * @param walDir set if etcd has a --wal-dir
 */
export async function mayHaveVoted (etcdDir: string, memberId: string, walDir?: string): Promise<boolean> {
  const member = (await readMembers(etcdDir, walDir)).get(memberId)
  // Only the log has the role of a member that the database does not list yet, or no longer.
  return !await isLearner(etcdDir, memberId, member ?? { isLearner: true }, walDir)
}

/**
 * Reports whether the database is missing, or has neither members nor keys, as after a join that failed. Unlike the
 * other readers, this needs no WAL.
 * @throws EtcdDataError
 */
export async function isDatabaseEmpty (etcdDir: string): Promise<boolean> {
  const path = databasePath(etcdDir)
  const sizeBytes = statSync(path, { throwIfNoEntry: false })?.size ?? 0
  if (sizeBytes === 0) return true
  for (const bucket of ['members', 'key']) {
    if ((await readBucket(path, bucket)).size > 0) return false
  }
  return true
}

/** Reports whether the database has etcd's authentication enabled. */
export async function isAuthEnabled (etcdDir: string): Promise<boolean> {
  return (await readItems(etcdDir, 'auth')).get('authEnabled')?.[0] === 1
}

/**
 * Reads the members, and searches the WAL and then the snapshots, newest first, for attributes that the database lacks.
 * The search for those of the other members is best effort, because the local member can start without them.
 */
async function readMembersWithAttributes (
  etcdDir: string, localId: string
): Promise<ReadonlyMap<string, MemberRecord>> {
  const members = new Map(await readMembers(etcdDir))
  const missingIds = new Set([localId, ...members.keys()].filter(id => {
    return members.has(id) && members.get(id)?.clientURLs === undefined
  }).slice(0, MAX_SEARCHES))
  if (missingIds.size === 0) return members
  const search = (file: string, content: Buffer): void => {
    for (const id of missingIds) {
      const { name, clientURLs = [] } = searchAttributes(file, content, `/0/members/${id}/attributes`) ?? {}
      if (name === undefined) continue
      members.set(id, { ...members.get(id), name, clientURLs })
      missingIds.delete(id)
    }
  }
  const segments = await listNewestFirst(join(etcdDir, 'member', 'wal'), '.wal')
  const snapshots = await listNewestFirst(join(etcdDir, 'member', 'snap'), '.snap')
  for (const file of [...segments, ...snapshots]) {
    await parseFile(file, content => { search(file, content) }).catch((error: unknown) => {
      // A running etcd may have purged the file since it was listed.
      if (missingIds.has(localId) && existsSync(file)) throw error
    })
    if (missingIds.size === 0) break
  }
  return members
}

/** Large enough to hold a key and the attributes that follow it. */
const SEARCH_WINDOW_BYTES = 4_096

/**
 * Searches a WAL segment or snapshot for the attributes stored under a key. This is a plain text search, so a malformed
 * match does not prove corruption: it may be a torn write or user data.
 */
function searchAttributes (file: string, content: Buffer, key: string): MemberRecord | undefined {
  // In a snapshot, the first match is the current value. The change history after it may hold older values.
  const offset = file.endsWith('.snap') ? content.indexOf(key) : content.lastIndexOf(key)
  if (offset === -1) return undefined
  const text = content.toString('utf8', offset, offset + SEARCH_WINDOW_BYTES)
  // Snapshots embed the attributes in a JSON string, so their quotes are escaped.
  const json = /\{\\?"(?:name|peerURLs)\\?":.*?\}/s.exec(text)?.[0].replaceAll('\\"', '"')
  return json === undefined ? undefined : parseMember(json)
}

/** Parses a member record. Returns undefined if the JSON is malformed or a field has the wrong type. */
const parseMember: (json: string) => MemberRecord | undefined = jsonParser({
  type: 'object',
  properties: { name: STRING, peerURLs: STRINGS, clientURLs: STRINGS, isLearner: BOOLEAN }
})

function listOtherPeerUrls (
  members: ReadonlyMap<string, MemberRecord>, memberId: string
): ReadonlyArray<readonly string[]> {
  return listOthers(members, memberId).map(({ peerURLs }) => peerURLs).filter(urls => urls !== undefined)
}

function listOthers (members: ReadonlyMap<string, MemberRecord>, memberId: string): MemberRecord[] {
  return [...members].filter(([id]) => id !== memberId).map(([, member]) => member)
}

/** Reads the `members` bucket, keyed by hexadecimal member ID. */
async function readMembers (etcdDir: string, walDir?: string): Promise<ReadonlyMap<string, MemberRecord>> {
  return new Map([...await readItems(etcdDir, 'members', walDir)].map(([id, value]) => {
    const member = parseMember(value.toString())
    if (member?.peerURLs === undefined || !/^[0-9a-f]{1,16}$/.test(id)) {
      throw new EtcdDataError('DataCorrupt', databasePath(etcdDir), 'invalid record in the "members" bucket')
    }
    return [id, member]
  }))
}

/** etcd initializes its database before it creates the WAL, so the database must be readable once a WAL exists. */
async function readItems (etcdDir: string, bucket: string, walDir?: string): Promise<ReadonlyMap<string, Buffer>> {
  return hasWal(etcdDir, walDir) ? readBucket(databasePath(etcdDir), bucket) : new Map()
}

/**
 * Returns the cluster version that the data records, such as `3.5`, or undefined if it has none yet. etcd raises it
 * once all members are upgraded, and lowers it on `etcdctl downgrade enable`.
 */
export async function readDataVersion (etcdDir: string): Promise<string | undefined> {
  return parseClusterVersion(await readItems(etcdDir, 'cluster'))
}

/**
 * Reads the members' peer URLs and the cluster version from a snapshot or a copied database.
 * @throws EtcdDataError
 */
export async function readSnapshotCluster (
  path: string
): Promise<{ readonly peerUrls: readonly string[], readonly version: string | undefined }> {
  const members = [...(await readBucket(path, 'members')).values()].map(value => parseMember(value.toString()))
  const version = parseClusterVersion(await readBucket(path, 'cluster'))
  return { peerUrls: members.flatMap(member => member?.peerURLs ?? []), version }
}

function parseClusterVersion (cluster: ReadonlyMap<string, Buffer>): string | undefined {
  const version = /^\d{1,2}\.\d{1,2}/.exec(cluster.get('clusterVersion')?.toString() ?? '')?.[0]
  // etcd records this placeholder until its leader has heard from every member.
  return version === '3.0' ? undefined : version
}

/** Returns the path of the database in an etcd data directory. */
export function databasePath (etcdDir: string): string {
  return join(etcdDir, 'member', 'snap', 'db')
}

/** Returns the last Raft index that is in a data directory's database, or undefined if that is unreadable. */
export async function readAppliedIndex (etcdDir: string): Promise<bigint | undefined> {
  const meta = await readBucket(databasePath(etcdDir), 'meta').catch(ignoreUnreadableData)
  const index = meta?.get('consistent_index')
  return index?.length === BigUint64Array.BYTES_PER_ELEMENT ? index.readBigUInt64BE() : undefined
}
