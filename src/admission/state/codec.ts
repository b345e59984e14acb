/** Decodes the values under Lockkeeper's prefix. Any etcd client can write there, so every field is validated. */
import { BOOLEAN, FLAT_OBJECT, jsonParser, NUMBER, STRING, STRINGS, UINT64 } from '../../lib/json.ts'
import type { KeyValue } from '../ports.ts'
import type { Logger } from '../../lib/logger.ts'
import type { JoinRecord, JoinerIdentity, Pause, ReplicaInfo, LockValue } from '../rules/types.ts'

/** Returns undefined for a malformed value. */
type Parser<T> = (text: string) => T | undefined

const JOINER = { node: STRING, peerAddress: STRING, tokenId: STRING, secretHash: STRING } as const

export const parseJoiner: Parser<JoinerIdentity> = jsonParser({
  ...FLAT_OBJECT,
  properties: JOINER,
  required: ['node', 'peerAddress']
})

/** Parses the value of the join lock, or of a queue entry, which has a subset of its fields. */
export const parseLockValue = jsonParser({
  ...FLAT_OBJECT,
  properties: { ...JOINER, memberId: UINT64, replica: STRING, since: STRING, message: STRING },
  required: ['node', 'peerAddress', 'replica', 'since']
}) as Parser<LockValue>

export const parsePause: Parser<Pause> = jsonParser({
  ...FLAT_OBJECT,
  properties: { user: STRING, reason: STRING, since: STRING },
  required: ['user', 'reason', 'since']
})

export const parseReplica: Parser<ReplicaInfo> = jsonParser({
  ...FLAT_OBJECT,
  properties: { id: STRING, address: STRING, version: STRING, caFingerprint: STRING },
  required: ['id', 'address', 'version', 'caFingerprint']
})

export const parseJoinRecord = jsonParser({
  ...FLAT_OBJECT,
  properties: {
    ...JOINER,
    memberId: UINT64,
    origin: { enum: ['request', 'adopted'] },
    verifiedAddresses: STRINGS,
    requestedAt: STRING,
    addedAt: STRING,
    startedAt: STRING,
    promotedAt: STRING,
    replaces: UINT64,
    dataLost: BOOLEAN,
    evictingAt: STRING,
    evictedAt: STRING,
    message: STRING,
    durationMs: NUMBER
  } satisfies Record<keyof JoinRecord, object>,
  required: ['memberId', 'node', 'peerAddress', 'origin', 'addedAt']
}) as Parser<JoinRecord>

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
