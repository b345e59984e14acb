/** Reads the tokens in one member's own data, for a backup or a restore. */
import { ok } from '../../lib/etcd.ts'
import type { EtcdResult, Store } from '../../lib/etcd.ts'
import { decodeToken, isExpired, TOKENS_PREFIX } from './record.ts'
import type { TokenRecord } from './record.ts'

/** Reads all tokens, which needs no quorum. Omits malformed records. */
export async function readTokenRecords (store: Store, timeoutMs: number): Promise<EtcdResult<TokenRecord[]>> {
  const read = await store.readLocal([{ op: 'range', prefix: TOKENS_PREFIX }], { timeoutMs })
  if (!read.ok) return read
  return ok((read.value.reads[0] ?? []).flatMap(pair => decodeToken(pair)?.record ?? []))
}

/** Lists the IDs of the viewer tokens that have not expired. */
export function listViewerTokenIds (records: readonly TokenRecord[], nowMs: number): string[] {
  return records.filter(record => record.role === 'viewer' && !isExpired(record, nowMs)).map(({ id }) => id)
}
