/** Finds members whose data differs from the others', by comparing their hashes at one revision. */
import { primaryPeerUrl } from '../lib/etcd.ts'
import type { Member } from '../lib/etcd.ts'
import { fetchHash } from './probe/hash.ts'
import type { HashResponse } from './probe/hash.ts'
import { createEtcdHttpClient } from './probe/http-client.ts'
import type { PeerCredentials } from './probe/http-client.ts'

/** etcd's default quota. Hashing takes up to a second per GiB, and the member's clients wait meanwhile. */
export const MAX_HASHED_BYTES = 2 * 1024 ** 3
const HASH_TIMEOUT_MS = 10_000
/** Allows for a member that is behind, a compaction, and the confirmation of a difference. */
const MAX_ROUNDS = 4

/** The result of a comparison. A member that is in none of its lists did not respond, or was too far behind. */
export type Comparison =
  | { readonly kind: 'same', readonly members: readonly Member[] }
  /** `majority` are more than half of all voters, and have the same data. `members` have other data. */
  | { readonly kind: 'minority', readonly members: readonly Member[], readonly majority: readonly Member[] }
  /** The data differs, and nothing shows which is right. */
  | { readonly kind: 'disputed', readonly members: readonly Member[] }

/** Returns a member's hash at a revision, or at its latest. Never rejects. */
export type HashReader = (member: Member, revision: bigint | undefined) => Promise<HashResponse>

type Hash = Extract<HashResponse, { kind: 'hash' }>
type Round = ReadonlyMap<Member, HashResponse>

export interface ComparisonRequest {
  /** In hexadecimal. */
  readonly clusterId: string
  /** The voters to compare. */
  readonly members: readonly Member[]
  readonly voterCount: number
}

/** Runs {@link compareHashes} against the members' peer ports. Changes nothing. */
export async function compareData (credentials: PeerCredentials, request: ComparisonRequest): Promise<Comparison> {
  const { clusterId, members, voterCount } = request
  const client = createEtcdHttpClient(credentials)
  const read: HashReader = async (member, revision) =>
    fetchHash(client, { peerUrl: primaryPeerUrl(member), clusterId, revision, timeoutMs: HASH_TIMEOUT_MS })
  return compareHashes(read, members, voterCount).finally(client.close)
}

/** Compares the members' data. A difference counts only if two rounds show it. */
export async function compareHashes (
  read: HashReader, members: readonly Member[], voterCount: number
): Promise<Comparison> {
  let order = members
  let agreeing: readonly Member[] = []
  let hasDiffered = false
  for (let count = 0; count < MAX_ROUNDS && order.length > 1; count++) {
    const round = await readRound(read, order)
    const comparison = judgeRound(round, voterCount)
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
function judgeRound (round: Round, voterCount: number): Comparison {
  const hashes = [...round].flatMap(([member, response]) => response.kind === 'hash' ? { member, ...response } : [])
  const comparable = findLargestGroup(hashes, ({ compactRevision }) => compactRevision)
  const agreeing = findLargestGroup(comparable, ({ hash }) => hash)
  const members = comparable.map(({ member }) => member)
  if (agreeing.length === comparable.length) return { kind: 'same', members: members.length > 1 ? members : [] }
  const isMajority = 2 * agreeing.length > voterCount
  if (!isMajority) return { kind: 'disputed', members }
  const majority = agreeing.map(({ member }) => member)
  return { kind: 'minority', members: members.filter(member => !majority.includes(member)), majority }
}

function findLargestGroup<T> (items: readonly T[], keyOf: (item: T) => unknown): readonly T[] {
  const groups = items.map(item => items.filter(other => keyOf(other) === keyOf(item)))
  return groups.sort((a, b) => b.length - a.length)[0] ?? []
}
