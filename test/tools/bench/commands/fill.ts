/** Fills a cluster with tokens, past joins and an application's keys. */
import { randomBytes, randomUUID } from 'node:crypto'
import type { JoinRecord } from '../../../../src/admission/rules/types.ts'
import { RECORDS_PREFIX } from '../../../../src/admission/state/records.ts'
import { createTokenRecord, TOKENS_PREFIX } from '../../../../src/api/tokens/record.ts'
import { generateToken } from '../../../../src/api/tokens/token.ts'
import { KEY_PREFIX } from '../../../../src/etcd/client/txn-codec.ts'
import { systemClock } from '../../../../src/lib/clock.ts'
import { hexId, memberId } from '../../../../src/lib/etcd.ts'
import type { RawClient } from '../../../support/raw-client.ts'

export interface Size {
  readonly name: string
  readonly tokens: number
  readonly pastJoins: number
  /** The application's keys are written until the database has this size. */
  readonly databaseBytes: number
}

export const SMALL: Size = { name: 'small', tokens: 50, pastJoins: 0, databaseBytes: 0 }
export const LARGE: Size = { name: 'large', tokens: 5_000, pastJoins: 200, databaseBytes: 500e6 }
export const SIZES = [SMALL, LARGE]

/** etcd allows 128 operations in a transaction. */
const BATCH_SIZE = 100
/** In hexadecimal, these make a value that fills most of a page, and that compresses to about half. */
const RANDOM_BYTES_PER_VALUE = 1_850
const KEYS_PER_SIZE_CHECK = 1_000

type Pair = readonly [key: string, value: string]

/** Writes directly to etcd, which is much faster than the commands. */
export async function fill (etcd: RawClient, size: Size): Promise<void> {
  await write(etcd, Array.from({ length: size.tokens }, (_, index) => createToken(index)))
  await write(etcd, Array.from({ length: size.pastJoins }, (_, index) => createPastJoin(index)))
  while (Number((await etcd.client.maintenance.status()).dbSize) < size.databaseBytes) {
    await write(etcd, Array.from({ length: KEYS_PER_SIZE_CHECK }, createApplicationKey))
  }
}

/** Returns the ID of a token that {@link fill} has written. */
export function filledTokenId (index: number): string {
  return String(index).padStart(6, '0')
}

function createToken (index: number): Pair {
  const parts = { ...generateToken(), id: filledTokenId(index) }
  const spec = { role: 'controller', ttlMs: undefined, node: `node-${index}`, uses: 1 } as const
  const record = createTokenRecord(parts, spec, systemClock)
  return [KEY_PREFIX + TOKENS_PREFIX + record.id, JSON.stringify(record)]
}

function createPastJoin (index: number): Pair {
  const now = systemClock.date()
  const record: JoinRecord = {
    memberId: memberId(String(index + 1)),
    node: `node-${index}`,
    peerAddress: `https://node-${index}.invalid:2380`,
    origin: 'request',
    tokenId: filledTokenId(index),
    addedAt: now,
    promotedAt: now,
    removedAt: now
  }
  return [KEY_PREFIX + RECORDS_PREFIX + hexId(record.memberId), JSON.stringify(record)]
}

function createApplicationKey (): Pair {
  return [`/application/${randomUUID()}`, randomBytes(RANDOM_BYTES_PER_VALUE).toString('hex')]
}

async function write ({ client }: RawClient, pairs: readonly Pair[]): Promise<void> {
  const puts = pairs.map(([key, value]) => ({ request_put: { key: Buffer.from(key), value: Buffer.from(value) } }))
  for (let start = 0; start < puts.length; start += BATCH_SIZE) {
    await client.kv.txn({ success: puts.slice(start, start + BATCH_SIZE) })
  }
}
