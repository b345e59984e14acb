/**
 * Records that a token has given out the CA keys, so that an operator can tell whether its leak matters. The record has
 * a key of its own, because any further write to the token would break its seal. The key's version counts the
 * deliveries, so concurrent servers need no compare-and-swap.
 */
import type { KeyValue } from '../../lib/etcd.ts'
import { FLAT_OBJECT, jsonParser, STRING } from '../../lib/json.ts'
import type { KeyDeliveries } from './store.ts'

/** Followed by the token's ID. The key has the token's lease. */
export const DELIVERIES_PREFIX = 'key-deliveries/'

const parseDelivery = jsonParser({
  ...FLAT_OBJECT,
  properties: {
    at: { ...STRING, maxLength: 40, format: 'date-time' },
    address: { ...STRING, maxLength: 64 },
    node: { ...STRING, maxLength: 253 }
  },
  required: ['at', 'address']
})

/** Decodes a token's record of deliveries. One that is malformed still counts. */
export function decodeDeliveries (pair: KeyValue | undefined): KeyDeliveries {
  return pair === undefined ? { count: 0 } : { count: pair.version, last: parseDelivery(pair.value) }
}
