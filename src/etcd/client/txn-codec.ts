/**
 * Translates transactions to etcd's terms and back. Revisions become bigint, and keys lose Lockkeeper's prefix, which
 * they all have.
 */
import type { ICompare, IKeyValue, IRangeRequest, IRequestOp, IResponseOp, ITxnRequest, ITxnResponse } from 'etcd3'
import type { Compare, KeyValue, Op, Txn, TxnReply } from '../../admission/ports.ts'

/** Not configurable: servers with different prefixes would not exclude each other. */
export const KEY_PREFIX = '/lockkeeper/'

/** The end of the range of all keys with this prefix: its last byte one higher (etcd API, RangeRequest.range_end). */
export function prefixRangeEnd (prefix: string): Buffer {
  const end = Buffer.from(prefix)
  const last = end.length - 1
  end.writeUInt8(end.readUInt8(last) + 1, last)
  return end
}

/** @param serializable lets one endpoint answer from its own data, which may be stale */
export function encodeTxn ({ compare, success, failure = [] }: Txn, serializable = false): ITxnRequest {
  return {
    compare: compare.map(encodeCompare),
    success: success.map(op => encodeOp(op, serializable)),
    failure: failure.map(op => encodeOp(op, serializable))
  }
}

export function decodeTxn ({ header, succeeded, responses }: ITxnResponse): TxnReply {
  return {
    revision: BigInt(header.revision),
    succeeded,
    // Partial: for writes there is no response_range, whatever etcd3's types say.
    reads: responses.map((response: Partial<IResponseOp>) => (response.response_range?.kvs ?? []).map(decodeKeyValue))
  }
}

export function decodeKey (key: Buffer): string {
  return key.toString().slice(KEY_PREFIX.length)
}

function encodeCompare (compare: Compare): ICompare {
  const key = keyOf(compare.key)
  return 'createRevision' in compare
    ? { key, result: 'Equal', target: 'Create', create_revision: compare.createRevision.toString() }
    : { key, result: 'Equal', target: 'Mod', mod_revision: compare.modRevision.toString() }
}

function encodeOp (op: Op, serializable: boolean): IRequestOp {
  switch (op.op) {
    case 'get': return { request_range: { key: keyOf(op.key), serializable } }
    case 'range': {
      const range: IRangeRequest = { key: keyOf(op.prefix), range_end: prefixRangeEnd(KEY_PREFIX + op.prefix), serializable }
      if (op.minModRevision !== undefined) range.min_mod_revision = op.minModRevision.toString()
      return { request_range: range }
    }
    case 'put': return { request_put: { key: keyOf(op.key), value: Buffer.from(op.value), lease: op.leaseId ?? '0' } }
    case 'delete': return { request_delete_range: { key: keyOf(op.key) } }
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

function keyOf (key: string): Buffer {
  return Buffer.from(KEY_PREFIX + key)
}
