/**
 * Reads from an etcd's data which member it belongs to (seen on 3.4.23, 3.5.16, 3.5.30, 3.6.17 and 3.7.4). The
 * write-ahead log begins with the IDs of the member and its cluster. The database has the peer URLs, in the bucket
 * `members`. It also has what changes later: the name, the client URLs and the promotion. Only etcd 3.5.1 to 3.5.19
 * keep these in the log and the snapshots alone (etcd #19557).
 *
 * A directory without a WAL holds no member. With a WAL, every reader here throws EtcdDataError on unreadable data.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { BOOLEAN, jsonParser, STRING, STRINGS } from '../../lib/json.ts'
import { isNewerMinorVersion } from '../version.ts'
import { hasWal } from './data-dir.ts'
import { EtcdDataError, listNewestFirst, parseFile } from './data-file.ts'
import { readBucket } from './database.ts'
import { readLastRole, readWalMetadata } from './wal.ts'

export interface LocalMember {
  /** Hexadecimal, like `clusterId`. */
  readonly id: string
  readonly clusterId: string
  readonly name: string
  readonly peerUrls: readonly string[]
  readonly clientUrls: readonly string[]
  /** The peer URLs of each other member. */
  readonly otherPeerUrls: ReadonlyArray<readonly string[]>
}

/** As etcd stores them. */
interface Attributes {
  readonly name?: string
  readonly clientURLs?: readonly string[]
}

type StoredMember = Attributes & { readonly peerURLs?: readonly string[], readonly isLearner?: boolean }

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
 * @returns undefined if there is no data, or the member is not listed with a name
 */
export async function readLocalMember (etcdDir: string): Promise<LocalMember | undefined> {
  if (!hasWal(etcdDir)) return undefined
  const directory = join(etcdDir, 'member')
  const { memberId, clusterId } = await readWalMetadata(join(directory, 'wal'))
  const members = await readMembers(etcdDir)
  const own = members.get(memberId)
  if (own?.peerURLs === undefined) return undefined
  const { name, clientURLs } = own.clientURLs === undefined
    ? { ...own, ...await findAttributes(directory, memberId) }
    : own
  if (name === undefined) return undefined
  const others = othersAmong(members, memberId)
  return { id: memberId, clusterId, name, peerUrls: own.peerURLs, clientUrls: clientURLs ?? [], otherPeerUrls: others }
}

/**
 * Unlike `readOwnMember`, this also works for a member whose etcd ended before it had told the others its name.
 * @param memberId hexadecimal
 * @returns the peer URLs of each other member
 */
export async function readOtherPeerUrls (
  etcdDir: string, memberId: string
): Promise<ReadonlyArray<readonly string[]>> {
  return othersAmong(await readMembers(etcdDir), memberId)
}

/**
 * Checks whether the etcd that created this WAL has ever participated in a cluster. An empty member list does not
 * disprove it: bbolt has no page checksums, so corruption can look like an empty bucket. The WAL has to agree.
 */
export async function hasParticipated (etcdDir: string): Promise<boolean> {
  if ((await readMembers(etcdDir)).size > 0) return true
  const { memberId } = await readWalMetadata(join(etcdDir, 'member', 'wal'))
  const role = await readLastRole(etcdDir, memberId)
  return role === 'voter' || role === 'unknown'
}

/**
 * Whether the data says that a member was removed from its cluster, which is for good.
 * @param memberId hexadecimal
 */
export async function isMarkedRemoved (etcdDir: string, memberId: string): Promise<boolean> {
  return (await readItems(etcdDir, 'members_removed')).has(memberId)
}

/** Far more than any real cluster has. Each learner costs one search of the snapshot. */
const MAX_LEARNERS = 64

/**
 * Finds the members that etcd 3.6 would take for learners if it started on this data: the learners in the database,
 * except those that are voters in the newest snapshot. An etcd may be running on the data.
 * @returns hexadecimal IDs
 */
export async function readLearners (etcdDir: string): Promise<readonly string[]> {
  const directory = join(etcdDir, 'member', 'snap')
  const learners = [...await readMembers(etcdDir)].flatMap(([id, { isLearner }]) => isLearner === true ? [id] : [])
  if (learners.length === 0) return []
  if (learners.length > MAX_LEARNERS) throw new EtcdDataError('DataCorrupt', databaseIn(etcdDir), 'too many learners')
  const [snapshot] = await listNewestFirst(directory, '.snap')
  if (snapshot === undefined) return learners
  return parseFile(snapshot, content => learners.filter(id => {
    const known = attributesIn(snapshot, content, `/0/members/${id}/raftAttributes`)
    return known === undefined || known.isLearner === true
  }))
}

/** What the member last published about itself, from the newest log that has it, or else the newest snapshot. */
async function findAttributes (directory: string, memberId: string): Promise<Attributes | undefined> {
  const logs = await listNewestFirst(join(directory, 'wal'), '.wal')
  const snapshots = await listNewestFirst(join(directory, 'snap'), '.snap')
  for (const file of [...logs, ...snapshots]) {
    const found = await parseFile(file, content => attributesIn(file, content, `/0/members/${memberId}/attributes`))
      .catch((error: unknown) => {
        // A running etcd may have purged the file since it was listed.
        if (existsSync(file)) throw error
        return undefined
      })
    if (found !== undefined) return found
  }
  return undefined
}

/** Bytes to search from the path of the attributes: more than the path and the attributes take. */
const ATTRIBUTES_WITHIN = 4_096

/** This is a text search, so a malformed match is no proof of corruption: it may be a torn write, or a user's value. */
function attributesIn (file: string, content: Buffer, path: string): StoredMember | undefined {
  // In a snapshot the first match is current; the recent changes that follow may have older values.
  const at = file.endsWith('.snap') ? content.indexOf(path) : content.lastIndexOf(path)
  if (at === -1) return undefined
  const text = content.toString('utf8', at, at + ATTRIBUTES_WITHIN)
  // A snapshot has the attributes as JSON in a JSON string, with escaped quotes.
  const json = /\{\\?"(?:name|peerURLs)\\?":.*?\}/s.exec(text)?.[0].replaceAll('\\"', '"')
  return json === undefined ? undefined : parseMember(json)
}

/** @returns undefined if the JSON is malformed or a field has the wrong type */
const parseMember: (json: string) => StoredMember | undefined = jsonParser({
  type: 'object',
  properties: { name: STRING, isLearner: BOOLEAN, peerURLs: STRINGS, clientURLs: STRINGS }
})

function othersAmong (
  members: ReadonlyMap<string, StoredMember>, memberId: string
): ReadonlyArray<readonly string[]> {
  return [...members].flatMap(([id, { peerURLs }]) => id === memberId || peerURLs === undefined ? [] : [peerURLs])
}

/** @returns the members by their hexadecimal IDs */
async function readMembers (etcdDir: string): Promise<ReadonlyMap<string, StoredMember>> {
  return new Map([...await readItems(etcdDir, 'members')].map(([id, value]) => {
    const member = parseMember(value.toString())
    if (member?.peerURLs === undefined || !/^[0-9a-f]{1,16}$/.test(id)) {
      throw new EtcdDataError('DataCorrupt', databaseIn(etcdDir), 'invalid record in the "members" bucket')
    }
    return [id, member]
  }))
}

/** etcd initializes its database before it creates the WAL, so the database must be readable once a WAL exists. */
async function readItems (etcdDir: string, bucket: string): Promise<ReadonlyMap<string, Buffer>> {
  return hasWal(etcdDir) ? readBucket(databaseIn(etcdDir), bucket) : new Map()
}

/**
 * The minor version of the etcd that last ran on the data, such as `3.5`. The data has that of the cluster, which lags
 * behind while its members are upgraded; a note is too old when somebody else has started a newer etcd since.
 * @param noted the one that was noted beside the data
 * @returns the newer of both; undefined when nothing says it
 */
export async function readDataVersion (etcdDir: string, noted: string | undefined): Promise<string | undefined> {
  const items = await readItems(etcdDir, 'cluster')
  const stored = /^\d+\.\d+/.exec(items.get('clusterVersion')?.toString() ?? '')?.[0]
  return isNewerMinorVersion(noted, stored) ? noted : stored
}

function databaseIn (etcdDir: string): string {
  return join(etcdDir, 'member', 'snap', 'db')
}
