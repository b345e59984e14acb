/** Finds members whose data differs from the others', by comparing their hashes at one revision. */
import type { MemberStatus } from '../../admission/rules/types.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import type { PeerCredentials } from '../../etcd/probe/http-client.ts'
import { primaryPeerUrl } from '../../lib/etcd.ts'
import type { Member } from '../../lib/etcd.ts'
import { fetchHash } from './hash.ts'
import type { HashResponse } from './hash.ts'

/** etcd's default quota. Hashing takes up to a second per 100 MB, and the member's clients wait meanwhile. */
export const MAX_HASHED_BYTES = 2 * 1024 ** 3
/** A member goes on hashing after a timeout, so a short one would stall it and the next member at once. */
const HASH_TIMEOUT = { baseMs: 10_000, msPerByte: 20 / 1e6, maxMs: 300_000 }
/** Allows for a member that is behind, a compaction, and the confirmation of a difference. */
const MAX_ROUNDS = 4

/** A voter, with the Status that it returned before the comparison, if any. */
interface ComparedMember extends Member {
  readonly status?: MemberStatus | undefined
}

/** The result of a comparison. A member that it does not list did not respond, or was too far behind. */
export type Comparison =
  | { readonly kind: 'same', readonly members: readonly Member[] }
  /** The members of a group agree. The largest group need not be right, because a new member copies the leader. */
  | { readonly kind: 'diverged', readonly groups: ReadonlyArray<readonly Member[]> }

/** Returns a member's hash at a revision, or at its latest. Never rejects. */
type HashReader = (member: Member, revision: bigint | undefined) => Promise<HashResponse>

type Hash = Extract<HashResponse, { kind: 'hash' }>
type Round = ReadonlyMap<Member, HashResponse>

/**
 * Runs {@link compareMembers} against the members' peer ports. Changes nothing.
 * @param clusterId in hexadecimal
 */
export async function compareData (
  credentials: PeerCredentials, clusterId: string, members: readonly ComparedMember[]
): Promise<Comparison> {
  const client = createEtcdHttpClient(credentials)
  const largestBytes = Math.max(0, ...members.map(({ status }) => status?.dbSizeBytes ?? 0))
  const { baseMs, msPerByte, maxMs } = HASH_TIMEOUT
  const timeoutMs = Math.min(maxMs, baseMs + Math.round(largestBytes * msPerByte))
  const read: HashReader = async (member, revision) =>
    fetchHash(client, { peerUrl: primaryPeerUrl(member), clusterId, revision, timeoutMs })
  return compareMembers(read, members).finally(client.close)
}

/** Compares the members' data. One that has lost its last writes differs, although its older hashes are the same. */
export async function compareMembers (read: HashReader, members: readonly ComparedMember[]): Promise<Comparison> {
  const incomplete: Member[] = []
  for (const member of members) {
    if (await hasLostWrites(read, member, members)) incomplete.push(member)
  }
  if (incomplete.length === 0) return compareHashes(read, members)
  const complete = members.filter(member => !incomplete.includes(member))
  return { kind: 'diverged', groups: [...await groupByData(read, complete), ...await groupByData(read, incomplete)] }
}

/** Reports whether a member has applied every entry that another had committed, and yet lacks that one's revision. */
async function hasLostWrites (
  read: HashReader, member: ComparedMember, members: readonly ComparedMember[]
): Promise<boolean> {
  if (member.status?.revision === undefined) return false
  const { revision, raftAppliedIndex } = member.status
  const ahead = members.find(({ status }) => {
    return status?.revision !== undefined && status.raftIndex <= raftAppliedIndex && status.revision > revision
  })
  if (ahead === undefined) return false
  // A Status is not atomic: etcd reads the revision before the indexes, so it may have caught up in between.
  const response = await read(member, ahead.status?.revision)
  return response.kind === 'behind'
}

/** Returns at least one group. If no two members can be compared, that has only the first. */
async function groupByData (read: HashReader, members: readonly Member[]): Promise<ReadonlyArray<readonly Member[]>> {
  const comparison = await compareHashes(read, members)
  if (comparison.kind === 'diverged') return comparison.groups
  return [comparison.members.length > 0 ? comparison.members : members.slice(0, 1)]
}

/** A difference counts only if two rounds show it. */
async function compareHashes (read: HashReader, members: readonly Member[]): Promise<Comparison> {
  let order = members
  let agreeing: readonly Member[] = []
  let hasDiffered = false
  for (let count = 0; count < MAX_ROUNDS && order.length > 1; count++) {
    const round = await readRound(read, order)
    const comparison = judgeRound(round)
    if (comparison.kind === 'same') {
      const isComplete = comparison.members.length === order.length
      if (isComplete) return comparison
      if (comparison.members.length > agreeing.length) agreeing = comparison.members
    } else if (hasDiffered) {
      return comparison
    } else {
      hasDiffered = true
    }
    order = chooseOrder(round)
  }
  return { kind: 'same', members: hasDiffered ? [] : agreeing }
}

/** Reads one member at a time, so that the others keep serving. The first that responds sets the revision. */
async function readRound (read: HashReader, members: readonly Member[]): Promise<Round> {
  const round = new Map<Member, HashResponse>()
  let reference: Hash | undefined
  for (const member of members) {
    const response = reference === undefined ? await read(member, undefined) : await readLike(read, member, reference)
    if (response.kind === 'hash') reference ??= response
    round.set(member, response)
  }
  return round
}

/** Reads a member's hash at the revision of another's. */
async function readLike (read: HashReader, member: Member, reference: Hash): Promise<HashResponse> {
  const { currentRevision, compactRevision } = reference
  if (compactRevision !== currentRevision) return read(member, currentRevision)
  // The cluster is idle. For this revision, etcd would return the hash that it stored when it compacted (3.5 to 3.7).
  const response = await read(member, undefined)
  if (response.kind !== 'hash' || response.currentRevision === currentRevision) return response
  return { kind: response.currentRevision < currentRevision ? 'behind' : 'compacted' }
}

/** Puts the members that were behind first, and drops those that did not respond. */
function chooseOrder (round: Round): Member[] {
  const select = (...kinds: ReadonlyArray<HashResponse['kind']>): Member[] =>
    [...round].filter(([, { kind }]) => kinds.includes(kind)).map(([member]) => member)
  return [...select('behind'), ...select('hash', 'compacted')]
}

/** Judges the largest group of members that have compacted their history at the same revision. */
function judgeRound (round: Round): Comparison {
  const hashes = [...round].flatMap(([member, response]) => response.kind === 'hash' ? { member, ...response } : [])
  const [comparable = []] = groupBy(hashes, ({ compactRevision }) => compactRevision)
  const groups = groupBy(comparable, ({ hash }) => hash).map(group => group.map(({ member }) => member))
  if (groups.length > 1) return { kind: 'diverged', groups }
  return { kind: 'same', members: comparable.length > 1 ? groups.flat() : [] }
}

/** Returns the largest group first. */
function groupBy<T> (items: readonly T[], keyOf: (item: T) => unknown): T[][] {
  const groups = [...new Set(items.map(keyOf))].map(key => items.filter(item => keyOf(item) === key))
  return groups.sort((a, b) => b.length - a.length)
}
