/** Decodes the subset of Protocol Buffers that etcd's WAL and snapshots use: varints and length-delimited fields. */
import { FormatError } from './data-file.ts'

const VARINT = 0n
const LENGTH_DELIMITED = 2n
/** The longest message is raft's ConfState, with one field per member. */
const MAX_FIELDS = 1_024

/** Accessors by field number. An absent field has its zero value. */
export interface Message {
  readonly integer: (field: number) => bigint
  readonly integers: (field: number) => readonly bigint[]
  readonly bytes: (field: number) => Buffer
}

/**
 * Decodes the top-level fields of a message without copying them.
 * @throws FormatError
 */
export function decodeMessage (encoded: Buffer): Message {
  const integers: Array<readonly [field: number, value: bigint]> = []
  const buffers = new Map<number, Buffer>()
  let at = 0
  const varint = (): bigint => {
    let value = 0n
    for (let shift = 0n; shift < 64n && at < encoded.length; shift += 7n) {
      const byte = encoded.readUInt8(at++)
      value |= BigInt(byte & 0x7f) << shift
      if (byte < 0x80) return value
    }
    throw new FormatError('unterminated varint')
  }
  for (let count = 0; at < encoded.length; count++) {
    if (count === MAX_FIELDS) throw new FormatError('too many protobuf fields')
    const [tag, value] = [varint(), varint()]
    const [field, wireType] = [Number(tag >> 3n), tag & 7n]
    if (field > 0 && wireType === VARINT) {
      integers.push([field, value])
    } else if (field > 0 && wireType === LENGTH_DELIMITED && value <= encoded.length - at) {
      buffers.set(field, encoded.subarray(at, at + Number(value)))
      at += Number(value)
    } else {
      throw new FormatError('invalid protobuf field')
    }
  }
  return {
    integer: wanted => integers.findLast(([field]) => field === wanted)?.[1] ?? 0n,
    integers: wanted => integers.filter(([field]) => field === wanted).map(([, value]) => value),
    bytes: wanted => buffers.get(wanted) ?? Buffer.alloc(0)
  }
}
