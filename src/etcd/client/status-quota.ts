/** Adds `dbSizeQuota` to Status responses. etcd has that field since 3.6, and etcd3's schema is older. */
import type { Client, Metadata, MethodDefinition } from '@grpc/grpc-js'
import protobuf from 'protobufjs'

export interface StatusQuota {
  /** The member's --quota-backend-bytes, in decimal. Negative if it has no quota, and absent before etcd 3.6. */
  readonly dbSizeQuota?: string | undefined
}

const quotaType = new protobuf.Type('StatusQuota').add(new protobuf.Field('dbSizeQuota', 12, 'int64'))

/** Does what the `Status` method of the Maintenance stub does, and also decodes the quota. */
export function callStatus (
  this: unknown, request: unknown, metadata: unknown, options: { deadline: number },
  done: (error: unknown, reply: unknown) => void
): { cancel: () => void } {
  const stub = this as Client & { readonly Status: MethodDefinition<unknown, object> }
  const { path, requestSerialize, responseDeserialize } = stub.Status
  const deserialize = (bytes: Buffer): object => ({
    ...responseDeserialize(bytes),
    ...quotaType.toObject(quotaType.decode(bytes), { longs: String })
  })
  return stub.makeUnaryRequest(path, requestSerialize, deserialize, request, metadata as Metadata, options, done)
}
