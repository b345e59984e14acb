/**
 * Reads etcd's write-ahead log (WAL) and snapshots, even while etcd is running. The formats are defined in etcd's
 * server/storage/wal and server/etcdserver/api/snap, and in raft's raftpb/raft.proto. Only a restore writes to a WAL,
 * and only to its own copy.
 */
// eslint-disable-next-line no-restricted-imports -- changes a copy, which is deleted before the restore commits
import { appendFile, truncate } from 'node:fs/promises'
import { join } from 'node:path'
import { EtcdDataError, FormatError, listNewestFirst, parseFile, readAt, withFile } from './data-file.ts'
import { decodeMessage, encodeMessage } from './messages.ts'

/** Large enough for the checksum and metadata records at the start of each segment. */
const SEGMENT_HEADER_BYTES = 256
const FRAME_HEADER_BYTES = 8
const SECTOR_BYTES = 512

const METADATA_RECORD = 1n
const ENTRY_RECORD = 2n
const STATE_RECORD = 3n
const CRC_RECORD = 4n
const SNAPSHOT_RECORD = 5n

const CONF_CHANGE_ENTRY = 1
/** Adds a voter, or promotes a learner. */
const ADD_NODE = 0
const REMOVE_NODE = 1
const ADD_LEARNER_NODE = 3

/** Both IDs are hexadecimal. */
export interface MemberIds {
  readonly memberId: string
  readonly clusterId: string
}

/**
 * Reads the member and cluster IDs from the newest WAL segment.
 * @throws EtcdDataError
 */
export async function readWalMetadata (walDir: string): Promise<MemberIds> {
  const [newestSegment] = await listNewestFirst(walDir, '.wal')
  if (newestSegment === undefined) throw new EtcdDataError('DataCorrupt', walDir, 'no WAL segment')
  return withFile(newestSegment, async (file, size) => {
    const header = await readAt(file, 0, Math.min(size, SEGMENT_HEADER_BYTES))
    for (const { type, data } of decodeRecords(header, 0, { isNewest: true })) {
      if (type !== METADATA_RECORD) continue
      const { nodeId, clusterId } = decodeMessage('WalMetadata', data)
      return { memberId: nodeId.toString(16), clusterId: clusterId.toString(16) }
    }
    throw new FormatError('no metadata record')
  })
}

/**
 * Reports whether a member never learned of a promotion, even if it was later removed. The database cannot show this,
 * because it drops the records of removed members and lacks promotions in etcd 3.5.1 to 3.5.19 (etcd #19557).
 * @param memberId the member ID in hexadecimal
 * @returns false if the member became a voter, or if its role may have been compacted away
 * @throws EtcdDataError
 */
export async function wasNeverPromoted (etcdDir: string, memberId: string, walDir?: string): Promise<boolean> {
  const role = await readLastRole(etcdDir, memberId, walDir)
  return role === 'learner' || role === 'none'
}

/**
 * Reads the last role that the WAL and the snapshots record for a member.
 * @param memberId the member ID in hexadecimal
 * @returns `none` if no log entry has added the member yet, or `unknown` if that entry may have been compacted
 * @throws EtcdDataError
 */
export async function readLastRole (
  etcdDir: string, memberId: string, walDir = join(etcdDir, 'member', 'wal')
): Promise<'voter' | 'learner' | 'none' | 'unknown'> {
  let lastRole: Role | undefined
  const observe = (role: Role | undefined): void => {
    if (role !== undefined && role.index >= (lastRole?.index ?? 0n)) lastRole = role
  }
  let snapshotIndex = 0n
  let crc = 0
  const segments = await listNewestFirst(walDir, '.wal')
  for (const path of segments.toReversed()) {
    await parseFile(path, segment => {
      for (const record of decodeRecords(segment, crc, { isNewest: path === segments[0] })) {
        crc = record.crc
        if (record.type === ENTRY_RECORD) observe(parseEntryRole(record.data, memberId))
        if (record.type === SNAPSHOT_RECORD) snapshotIndex = decodeMessage('WalSnapshot', record.data).index
      }
    })
  }
  for (const path of await listNewestFirst(join(etcdDir, 'member', 'snap'), '.snap')) {
    // Like etcd, skip snapshots that the WAL does not record yet. etcd syncs TERM-INDEX.snap before writing that
    // record, so a newer file may be incomplete.
    const index = /-([0-9a-f]{16})\.snap$/.exec(path)?.[1]
    if (index === undefined || BigInt(`0x${index}`) > snapshotIndex) continue
    observe(await parseFile(path, snapshot => parseSnapshotRole(snapshot, memberId)))
  }
  if (lastRole === undefined) return snapshotIndex === 0n ? 'none' : 'unknown'
  return lastRole.isLearner ? 'learner' : 'voter'
}

interface Role {
  /** The Raft index of the entry or snapshot that records this role. */
  readonly index: bigint
  readonly isLearner: boolean
}

/** Returns the role that a log entry assigns, or undefined if the entry neither adds nor promotes the member. */
function parseEntryRole (data: Buffer, memberId: string): Role | undefined {
  const entry = decodeMessage('Entry', data)
  if (entry.type !== CONF_CHANGE_ENTRY) return undefined
  const { type, nodeId } = decodeMessage('ConfChange', entry.data)
  if (nodeId.toString(16) !== memberId || (type !== ADD_NODE && type !== ADD_LEARNER_NODE)) return undefined
  return { index: entry.index, isLearner: type === ADD_LEARNER_NODE }
}

/** Returns the member's role in a snapshot file, or undefined if the member is not listed. */
export function parseSnapshotRole (file: Buffer, memberId: string): Role | undefined {
  const { crc, data } = decodeMessage('SnapshotFile', file)
  if (data.length === 0) throw new FormatError('snapshot is empty')
  if (crc32c(data, 0) !== crc) throw new FormatError('checksum mismatch')
  const { metadata } = decodeMessage('Snapshot', data)
  const { confState, index } = decodeMessage('SnapshotMetadata', metadata)
  const { voters, learners } = decodeMessage('ConfState', confState)
  const isMember = (id: bigint): boolean => id.toString(16) === memberId
  const isLearner = learners.some(isMember)
  return isLearner || voters.some(isMember) ? { index, isLearner } : undefined
}

/** The end of a member's Raft log. Of two logs, the one with the higher term is newer, or else the longer one. */
interface LogEnd {
  /** The term and the index of the last entry. */
  readonly term: bigint
  readonly index: bigint
  /** The number of entries above the stored commit index. */
  readonly uncommitted: bigint
}

/**
 * Reads where a member's log ends.
 * @param walDir set if etcd has a --wal-dir
 * @throws EtcdDataError
 */
export async function readLogEnd (etcdDir: string, walDir = join(etcdDir, 'member', 'wal')): Promise<LogEnd> {
  const { last: { term, index }, state: { commit } } = await readWalTail(walDir)
  return { term, index, uncommitted: index > commit ? index - commit : 0n }
}

/**
 * Marks every entry in the WAL of a stopped etcd as committed. etcd flushes its commit index only with later entries,
 * and `--force-new-cluster` discards the entries above it, although they may have been acknowledged.
 *
 * etcd stops when it applies its own removal, so such an entry and those after it stay uncommitted.
 * @param etcdDir a copy of the data. Its member must never rejoin its cluster.
 * @returns false if there was no such entry
 * @throws EtcdDataError
 */
export async function commitWholeLog (etcdDir: string): Promise<boolean> {
  const { last, state, removalIndex, path, end, crc } = await readWalTail(join(etcdDir, 'member', 'wal'))
  const commit = removalIndex === undefined ? last.index : removalIndex - 1n
  if (commit <= state.commit) return false
  // etcd writes the entries of a new term before the state that has that term.
  const term = last.term > state.term ? last.term : state.term
  const data = encodeMessage('HardState', { term, commit })
  const frame = encodeFrame(encodeMessage('WalRecord', { type: STATE_RECORD, crc: crc32c(data, crc), data }))
  // This drops the preallocated space and any torn write, as etcd's own repair does.
  await truncate(path, end)
  await appendFile(path, frame)
  return true
}

interface WalTail {
  readonly last: Pick<LogEnd, 'term' | 'index'>
  readonly state: { readonly term: bigint, readonly commit: bigint }
  /** The first entry that removes the member itself, if those segments have one. */
  readonly removalIndex: bigint | undefined
  /** The newest segment, the offset at which its last intact record ends, and that record's checksum. */
  readonly path: string
  readonly end: number
  readonly crc: number
}

/** Reads the newest segments. It starts with one, and adds older ones until it has all uncommitted entries. */
async function readWalTail (walDir: string, segmentCount = 1): Promise<WalTail> {
  const segments = await listNewestFirst(walDir, '.wal')
  const [newest] = segments
  if (newest === undefined) throw new EtcdDataError('DataCorrupt', walDir, 'no WAL segment')
  let last = { term: 0n, index: 0n }
  let state = { term: 0n, commit: 0n }
  let position = { end: 0, crc: 0 }
  let memberId: bigint | undefined
  let firstIndex: bigint | undefined
  let removalIndex: bigint | undefined
  function append (data: Buffer): void {
    const entry = decodeMessage('Entry', data)
    firstIndex ??= entry.index
    // An entry replaces all earlier ones from its index on.
    last = entry
    if (removalIndex !== undefined && removalIndex >= entry.index) removalIndex = undefined
    const change = entry.type === CONF_CHANGE_ENTRY ? decodeMessage('ConfChange', entry.data) : undefined
    if (change?.type === REMOVE_NODE && change.nodeId === memberId) removalIndex ??= entry.index
  }
  for (const path of segments.slice(0, segmentCount).toReversed()) {
    await parseFile(path, segment => {
      for (const { type, data, end, crc } of decodeRecords(segment, position.crc, { isNewest: path === newest })) {
        position = { end, crc }
        if (type === METADATA_RECORD) memberId = decodeMessage('WalMetadata', data).nodeId
        if (type === ENTRY_RECORD) append(data)
        if (type === STATE_RECORD) state = decodeMessage('HardState', data)
        if (type === SNAPSHOT_RECORD) last = applySnapshot(last, decodeMessage('WalSnapshot', data))
      }
    })
  }
  const isComplete = firstIndex !== undefined && firstIndex <= state.commit
  if (!isComplete && segmentCount < segments.length) return readWalTail(walDir, segmentCount + 1)
  return { last, state, removalIndex, path: newest, ...position }
}

/** A snapshot from the leader replaces the whole log, including any stale entries beyond it. A local one does not. */
function applySnapshot (last: WalTail['last'], snapshot: WalTail['last']): WalTail['last'] {
  const isFromLeader = snapshot.term > last.term || snapshot.index > last.index
  return isFromLeader ? snapshot : last
}

function encodeFrame (record: Buffer): Buffer {
  const padding = (8 - record.length % 8) % 8
  const header = Buffer.alloc(FRAME_HEADER_BYTES)
  header.writeUIntLE(record.length, 0, 6)
  if (padding > 0) header.writeUInt8(0x80 | padding, 7)
  return Buffer.concat([header, record, Buffer.alloc(padding)])
}

interface WalRecord {
  readonly type: bigint
  readonly data: Buffer
  /** Running checksum of the data of all records up to this one, across segments. */
  readonly crc: number
}

/**
 * Yields the verified records of a segment.
 * @param previousCrc the running checksum at the end of the previous segment; 0 if unknown
 * @param isNewest whether this is the newest segment, the only one that may end in a torn write
 */
function * decodeRecords (
  segment: Buffer, previousCrc: number, { isNewest }: { readonly isNewest: boolean }
): Generator<WalRecord & { readonly end: number }> {
  let crc = previousCrc
  for (let offset = 0; offset + FRAME_HEADER_BYTES <= segment.length;) {
    // The frame header has 7 bytes for the record length and 1 byte for the padding to a multiple of 8.
    const length = segment.readUIntLE(offset, 6)
    const flags = segment.readUInt8(offset + 7)
    // The rest of the file is preallocated.
    if (length === 0) return
    const start = offset + FRAME_HEADER_BYTES
    const end = start + length + (flags & 0x80 ? flags & 0x07 : 0)
    let record: WalRecord
    try {
      record = decodeRecord(segment.subarray(start, start + length), crc)
    } catch (cause) {
      if (!(cause instanceof FormatError)) throw cause
      if (isNewest && isTornWrite(segment, start, end)) return
      throw new FormatError(`record at offset ${offset}: ${cause.message}`, { cause })
    }
    yield { ...record, end }
    crc = record.crc
    offset = end
  }
}

function decodeRecord (encoded: Buffer, previousCrc: number): WalRecord {
  const { type, crc, data } = decodeMessage('WalRecord', encoded)
  if (type < METADATA_RECORD || type > SNAPSHOT_RECORD) throw new FormatError('unknown record type')
  const startsChain = type === CRC_RECORD && previousCrc === 0
  if (!startsChain && crc !== crc32c(data, previousCrc)) throw new FormatError('checksum mismatch')
  return { type, data, crc }
}

/** Follows etcd's `isTornEntry`: a record is torn if it is cut short, or if it is all zeros within any sector. */
function isTornWrite (segment: Buffer, start: number, end: number): boolean {
  if (end > segment.length) return true
  for (let sector = start - start % SECTOR_BYTES; sector < end; sector += SECTOR_BYTES) {
    const chunk = segment.subarray(Math.max(sector, start), Math.min(sector + SECTOR_BYTES, end))
    if (chunk.every(byte => byte === 0)) return true
  }
  return false
}

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte
  for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0)
  return crc
})

/** CRC-32 with the Castagnoli polynomial, which node:zlib does not offer. */
function crc32c (bytes: Buffer, previous: number): number {
  let crc = ~previous
  for (const byte of bytes) crc = (crc >>> 8) ^ (CRC_TABLE[(crc ^ byte) & 0xff] ?? 0)
  return ~crc >>> 0
}
