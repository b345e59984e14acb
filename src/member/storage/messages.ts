/** Decodes and encodes the protobuf messages in etcd's WAL and snapshot files. */
import protobuf from 'protobufjs'
import { errorMessage } from '../../lib/errors.ts'
import { FormatError } from './data-file.ts'

/**
 * The fields that Lockkeeper reads from etcd's walpb, etcdserverpb, snappb and raftpb packages. Nested messages are
 * declared as bytes, so that each level is validated before it is decoded.
 */
const { root: schema } = protobuf.parse(`
  syntax = "proto2";
  message WalRecord { optional int64 type = 1; optional uint32 crc = 2; optional bytes data = 3; }
  message WalMetadata { optional uint64 node_id = 1; optional uint64 cluster_id = 2; }
  message WalSnapshot { optional uint64 index = 1; optional uint64 term = 2; }
  message HardState { optional uint64 term = 1; optional uint64 commit = 3; }
  message Entry {
    optional int32 type = 1; optional uint64 term = 2; optional uint64 index = 3; optional bytes data = 4;
  }
  message ConfChange { optional int32 type = 2; optional uint64 node_id = 3; }
  message SnapshotFile { optional uint32 crc = 1; optional bytes data = 2; }
  message Snapshot { optional bytes metadata = 2; }
  message SnapshotMetadata { optional bytes conf_state = 1; optional uint64 index = 2; }
  message ConfState { repeated uint64 voters = 1; repeated uint64 learners = 2; }
`)

interface Messages {
  WalRecord: { type: bigint, crc: number, data: Buffer }
  WalMetadata: { nodeId: bigint, clusterId: bigint }
  WalSnapshot: { index: bigint, term: bigint }
  HardState: { term: bigint, commit: bigint }
  Entry: { type: number, term: bigint, index: bigint, data: Buffer }
  ConfChange: { type: number, nodeId: bigint }
  SnapshotFile: { crc: number, data: Buffer }
  Snapshot: { metadata: Buffer }
  SnapshotMetadata: { confState: Buffer, index: bigint }
  ConfState: { voters: bigint[], learners: bigint[] }
}

const VARINT = 0
const LENGTH_DELIMITED = 2
/** The message with the most fields is ConfState, which has one per member. */
const MAX_FIELDS = 1_024

/**
 * Decodes a message without copying its byte fields. Absent fields have their zero value.
 * @throws FormatError if the message is malformed
 */
export function decodeMessage<Name extends keyof Messages> (name: Name, encoded: Buffer): Messages[Name] {
  const type = schema.lookupType(name)
  try {
    validateFields(type, encoded)
    return type.toObject(type.decode(encoded), { longs: BigInt, defaults: true }) as Messages[Name]
  } catch (cause) {
    throw new FormatError(`invalid ${name} message: ${errorMessage(cause)}`, { cause })
  }
}

/** Encodes a message. The fields that the schema omits are absent, which etcd reads as zero. */
export function encodeMessage<Name extends keyof Messages> (name: Name, message: Messages[Name]): Buffer {
  const type = schema.lookupType(name)
  return Buffer.from(type.encode(type.fromObject(message)).finish())
}

/**
 * Rejects encodings that etcd never writes. protobufjs neither checks wire types nor limits repeated fields, so a
 * hostile file could otherwise exhaust the heap.
 */
function validateFields (type: protobuf.Type, encoded: Buffer): void {
  const reader = protobuf.Reader.create(encoded)
  for (let count = 0; reader.pos < reader.len; count++) {
    if (count === MAX_FIELDS) throw new FormatError('too many fields')
    const tag = reader.uint32()
    const fieldNumber = tag >>> 3
    const wireType = tag & 7
    if (fieldNumber === 0 || !isValidWireType(wireType, type.fieldsById[fieldNumber])) {
      throw new FormatError('unexpected field tag')
    }
    reader.skipType(wireType)
  }
}

function isValidWireType (wireType: number, field: protobuf.Field | undefined): boolean {
  if (field === undefined) return wireType === VARINT || wireType === LENGTH_DELIMITED
  return wireType === (field.bytes ? LENGTH_DELIMITED : VARINT)
}
