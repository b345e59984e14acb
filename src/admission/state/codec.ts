/** Decodes the values under Lockkeeper's prefix. Any etcd client can write there, so every field is validated. */
import type { KeyValue, MemberId } from '../../lib/etcd.ts'
import { BOOLEAN, FLAT_OBJECT, jsonParser, NUMBER, STRING, STRINGS, UINT64 } from '../../lib/json.ts'
import type { Logger } from '../../lib/logger.ts'
import { REASON_CODES } from '../../lib/reasons.ts'
import type {
  BlockedJoiner, JoinerIdentity, JoinRecord, LockValue, Maintenance, Pause, PendingCleanup, ReplicaInfo,
  RotationProgress, Slowdown, StoredSettings, WaitingReplacement
} from '../rules/types.ts'

/** Parses JSON text. Returns undefined for a malformed value. */
type Parser<T> = (text: string) => T | undefined

/** Enough for every cause on each of a dozen members. */
export const MAX_SLOWDOWNS = 64
const FIGURE = { type: 'integer', minimum: 0, maximum: 1e9 } as const
const SLOWDOWNS = {
  type: 'array',
  maxItems: MAX_SLOWDOWNS,
  items: {
    ...FLAT_OBJECT,
    // A newer server may know other causes, which are then ignored.
    properties: { cause: STRING, memberId: UINT64, peerId: UINT64, value: FIGURE, windowMs: FIGURE },
    required: ['cause', 'memberId', 'value', 'windowMs']
  }
} as const

/** The JSON Schema that validates a field of type `T`. */
type FieldSchema<T> =
  | (T extends MemberId ? typeof UINT64 : never)
  | (string extends T ? typeof STRING : never)
  | (T extends number ? typeof NUMBER : never)
  | (T extends boolean ? typeof BOOLEAN : never)
  | (T extends readonly string[] ? typeof STRINGS : never)
  | (T extends readonly Slowdown[] ? typeof SLOWDOWNS : never)
  | { readonly enum: readonly T[] }

/** The schemas for all fields of `T`. A missing, misnamed, mistyped or wrongly optional field is a compile error. */
interface Fields<T> {
  readonly required: { [K in keyof T as undefined extends T[K] ? never : K]: FieldSchema<T[K]> }
  readonly optional: { [K in keyof T as undefined extends T[K] ? K : never]-?: FieldSchema<NonNullable<T[K]>> }
}

function createParser<T> ({ required, optional }: Fields<T>): Parser<T> {
  const schema: object = { ...FLAT_OBJECT, properties: { ...required, ...optional }, required: Object.keys(required) }
  return jsonParser(schema) as Parser<T>
}

/** Parses the pending owner. */
export const parseJoiner = createParser<JoinerIdentity>({
  required: { node: STRING, peerAddress: STRING },
  optional: { tokenId: STRING, secretHash: STRING }
})

/** Parses the report of a joiner that was refused or is unreachable. */
export const parseBlockedJoiner = createParser<BlockedJoiner>({
  required: { node: STRING, peerAddress: STRING, reason: { enum: REASON_CODES }, detail: STRING },
  optional: { remoteAddress: STRING }
})

/** Parses the value of the join lock, or of a queue entry, which has a subset of the same fields. */
export const parseLockValue = createParser<LockValue>({
  required: { node: STRING, peerAddress: STRING, replica: STRING, since: STRING },
  optional: {
    tokenId: STRING,
    secretHash: STRING,
    memberId: UINT64,
    message: STRING,
    isRemoval: BOOLEAN,
    isIdle: BOOLEAN,
    operation: { enum: ['defrag', 'maintenance'] }
  }
})

/** Parses the entry of a joiner that is waiting to replace a voter. */
export const parseReplacement = createParser<WaitingReplacement>({
  required: { memberId: UINT64, remainingMs: NUMBER, isVerified: BOOLEAN, recordedAt: STRING },
  optional: {}
})

/** Parses a server's countdown to the removal of a dead voter. */
export const parseCleanup = createParser<PendingCleanup>({
  required: { memberId: UINT64, remainingMs: NUMBER, recordedAt: STRING, needsSuccessor: BOOLEAN },
  optional: {}
})

/** Parses the entry of a joiner that is ready to take a dead voter's place. */
export const parseSuccessor = createParser<{ readonly memberId: MemberId, readonly node: string }>({
  required: { memberId: UINT64, node: STRING },
  optional: {}
})

/** Parses the value of the pause key. */
export const parsePause = createParser<Pause>({
  required: { user: STRING, reason: STRING, since: STRING },
  optional: {}
})

/** Parses the value of the maintenance key. */
export const parseMaintenance = createParser<Maintenance>({
  required: { memberId: UINT64, user: STRING, reason: STRING, since: STRING },
  optional: { repeatedAt: STRING, isRestart: BOOLEAN }
})

/** Parses a member's progress in a rotation of the CAs. */
export const parseRotationProgress = createParser<RotationProgress>({
  required: {
    memberId: UINT64,
    id: STRING,
    ca: STRING,
    phase: { enum: ['started', 'finishing', 'finished'] },
    secretHash: STRING,
    mac: STRING
  },
  optional: {}
})

/** Parses the registration of a server replica. */
export const parseReplica = createParser<ReplicaInfo>({
  required: { id: STRING, address: STRING, version: STRING, caFingerprint: STRING },
  optional: { host: STRING, memberId: UINT64, protection: STRING, slowdowns: SLOWDOWNS }
})

/** Half of the smallest max-request-bytes, so that the settings can always be written back. */
const MAX_SETTINGS_BYTES = 32 * 1024
const parseStrings = jsonParser({ type: 'object', additionalProperties: STRING }) as Parser<StoredSettings>

/** Parses the cluster settings, or a member's report of its etcd flags. */
export const parseStoredSettings: Parser<StoredSettings> = text =>
  Buffer.byteLength(text) > MAX_SETTINGS_BYTES ? undefined : parseStrings(text)

/** Parses a join record. */
export const parseJoinRecord = createParser<JoinRecord>({
  required: {
    memberId: UINT64,
    node: STRING,
    peerAddress: STRING,
    origin: { enum: ['request', 'adopted'] },
    addedAt: STRING
  },
  optional: {
    tokenId: STRING,
    secretHash: STRING,
    verifiedAddresses: STRINGS,
    requestedAt: STRING,
    startedAt: STRING,
    promotedAt: STRING,
    replaces: UINT64,
    dataLossReported: BOOLEAN,
    removalRequested: BOOLEAN,
    evictingAt: STRING,
    evictedAt: STRING,
    removedAt: STRING,
    removedBy: STRING,
    message: STRING,
    durationMs: NUMBER
  }
})

/** Decodes key-value pairs in order, skipping those for which `parse` returns undefined. */
export type Decoder = <T>(pairs: readonly KeyValue[], parse: (pair: KeyValue) => T | undefined) => T[]

/** Bounds the memory and log volume that a flood of malformed keys can consume. */
const MAX_WARNINGS = 1_000

/** Creates a decoder that logs one warning per malformed key, however often the key is read. */
export function createDecoder (logger: Logger): Decoder {
  const reported = new Set<string>()
  return (pairs, parse) => pairs.flatMap(pair => {
    const value = parse(pair)
    if (value !== undefined) return [value]
    const key = pair.key.slice(0, 200)
    if (!reported.has(key) && reported.size < MAX_WARNINGS) {
      reported.add(key)
      logger.warn({ key }, 'cannot parse a record under /lockkeeper/ in etcd; remove it with `etcdctl del`')
    }
    return []
  })
}
