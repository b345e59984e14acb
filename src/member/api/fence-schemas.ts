/** The wire format of the fencing routes. */
import * as Type from 'typebox'
import type { Static } from 'typebox'
import { HEX_ID_PATTERN, readonlyArray, Timestamp } from '../../api/schemas/schemas.ts'

export const FenceNotice = Type.Object({
  clusterId: Type.String({ pattern: HEX_ID_PATTERN, description: 'The ID of the superseded cluster, in hex' }),
  supersededBy: Type.String({ pattern: HEX_ID_PATTERN, description: 'The ID of the cluster to keep, in hex' }),
  peerUrl: Type.String({ description: 'The peer URL of a member of the cluster to keep' }),
  issuedAt: Timestamp,
  hasNewCa: Type.Optional(Type.Unsafe<boolean | undefined>(
    Type.Boolean({ description: 'True if the cluster to keep has another CA' }))),
  signature: Type.String({ maxLength: 4_096, description: "The base64 signature by the superseded cluster's etcd CA" })
}, { title: 'FenceNotice', additionalProperties: false })
export type FenceNotice = Static<typeof FenceNotice>

export const ServiceRecord = Type.Object({
  clusterId: Type.String({ pattern: HEX_ID_PATTERN, description: "The ID of the server's cluster, in hex" }),
  servedAt: Timestamp,
  isServing: Type.Boolean({ description: 'Whether it still is, which holds even if the clocks disagree' }),
  signature: Type.String({ description: "The base64 signature by that cluster's etcd CA" })
}, {
  title: 'ServiceRecord',
  description: 'The last time at which the cluster is known to have served. It refutes any earlier notice'
})
export type ServiceRecord = Static<typeof ServiceRecord>

export const FenceOrder = Type.Object({
  notice: FenceNotice,
  nonce: Type.String({ maxLength: 64, description: "The nonce from this server's report" }),
  signature: Type.String({ maxLength: 4_096, description: 'The base64 signature of both, by the same CA' })
}, { title: 'FenceOrder', additionalProperties: false })
export type FenceOrder = Static<typeof FenceOrder>

export const FenceReceipt = Type.Object({
  peerUrl: Type.String({ description: 'The peer URL of the member that was fenced' }),
  members: readonlyArray(Type.String({ description: "A peer URL in that member's list of its cluster" })),
  signature: Type.String({ description: "The base64 signature of both and of the order, by the cluster's etcd CA" })
}, { title: 'FenceReceipt', description: 'The proof that the member was fenced' })
export type FenceReceipt = Static<typeof FenceReceipt>

export const FenceReport = Type.Object({
  clusterId: Type.Optional(Type.String({ description: "The cluster ID in the data of the server's member" })),
  servingClusterId: Type.Optional(Type.String({ description: "The ID of the server's cluster, if it has quorum" })),
  ca: Type.Optional(Type.String({ description: "With quorum, the SHA-256 of its etcd CA's public key, in hex" })),
  notices: readonlyArray({ ...FenceNotice, title: 'StoredFenceNotice' }),
  service: Type.Optional(ServiceRecord),
  nonce: Type.Optional(Type.String({ description: 'Valid for one order, for at least ten seconds' }))
}, { title: 'FenceReport', description: "The server's cluster, and the notices that it holds" })
export type FenceReport = Static<typeof FenceReport>
