/** Converts transactions between the admission core's types and etcd's wire format. */
import type { ICompare, IKeyValue, IRangeRequest, IRequestOp, IResponseOp, ITxnRequest, ITxnResponse } from 'etcd3'
import type { Compare, KeyValue, Op, Txn, TxnReply } from '../../lib/etcd.ts'

/** Not configurable, because servers with different prefixes would hold separate join locks. */
export const KEY_PREFIX = '/lockkeeper/'

/** Returns the `range_end` that selects all keys with a prefix: the prefix with its last byte incremented. */
export function prefixRangeEnd (prefix: string): Buffer {
  const end = Buffer.from(prefix)
  const lastIndex = end.length - 1
  end.writeUInt8(end.readUInt8(lastIndex) + 1, lastIndex)
  return end
}

/**
 * Builds a TxnRequest, prepending {@link KEY_PREFIX} to every key.
 * @param serializable allows the endpoint to serve reads from its local, possibly stale, data
 */
export function encodeTxn ({ compare, success, failure = [] }: Txn, { serializable = false } = {}): ITxnRequest {
  return {
    compare: compare.map(encodeCompare),
    success: success.map(op => encodeOp(op, serializable)),
    failure: failure.map(op => encodeOp(op, serializable))
  }
}

/** Converts a TxnResponse, stripping the key prefix and parsing revisions as bigint. */
export function decodeTxn ({ header, succeeded, responses }: ITxnResponse): TxnReply {
  return {
    revision: BigInt(header.revision),
    succeeded,
    // Contrary to etcd3's types, the response to a write has no response_range.
    reads: responses.map((response: Partial<IResponseOp>) => (response.response_range?.kvs ?? []).map(decodeKeyValue))
  }
}

/** Strips {@link KEY_PREFIX} from an etcd key. */
export function decodeKey (key: Buffer): string {
  return key.toString().slice(KEY_PREFIX.length)
}

function encodeCompare (compare: Compare): ICompare {
  const key = encodeKey(compare.key)
  return 'createRevision' in compare
    ? { key, result: 'Equal', target: 'Create', create_revision: compare.createRevision.toString() }
    : { key, result: 'Equal', target: 'Mod', mod_revision: compare.modRevision.toString() }
}

function encodeOp (op: Op, serializable: boolean): IRequestOp {
  switch (op.op) {
    case 'get': return { request_range: { key: encodeKey(op.key), serializable } }
    case 'range': {
      const range: IRangeRequest = {
        key: encodeKey(op.prefix), range_end: prefixRangeEnd(KEY_PREFIX + op.prefix), serializable
      }
      if (op.minModRevision !== undefined) range.min_mod_revision = op.minModRevision.toString()
      if (op.newest === undefined) return { request_range: range }
      return { request_range: { ...range, limit: op.newest, sort_target: 'Create', sort_order: 'Descend' } }
    }
    case 'put':
      return { request_put: { key: encodeKey(op.key), value: Buffer.from(op.value), lease: op.leaseId ?? '0' } }
    case 'delete': return { request_delete_range: { key: encodeKey(op.key) } }
  }
}

function decodeKeyValue (kv: IKeyValue): KeyValue {
  return {
    key: decodeKey(kv.key),
    value: kv.value.toString(),
    createRevision: BigInt(kv.create_revision),
    modRevision: BigInt(kv.mod_revision),
    version: Number(kv.version),
    leaseId: kv.lease
  }
}

function encodeKey (key: string): Buffer {
  return Buffer.from(KEY_PREFIX + key)
}
