/** Signs and verifies what fencing relies on: notices, service records, orders and their receipts. */
import { BOOLEAN, HEX_ID, TEXT } from '../../lib/json.ts'
import { defineStatement } from '../../pki/trust/statement.ts'
import type { FenceNotice, FenceOrder, FenceReceipt, FenceReport, ServiceRecord } from '../api/fence-schemas.ts'
import { isServingNow } from './rules.ts'
import type { FenceStatement } from './rules.ts'

/** The `supersededBy` of a member that has yielded to a cluster that it could not identify. */
export const UNKNOWN_CLUSTER_ID = '0'

const TIMESTAMP = { type: 'string', format: 'date-time', maxLength: 64 } as const

/** The JSON Schema of {@link FenceNotice}, for code that must not load the server's schemas. */
export const FENCE_NOTICE = {
  type: 'object',
  properties: {
    clusterId: HEX_ID, supersededBy: HEX_ID, peerUrl: TEXT, issuedAt: TIMESTAMP, hasNewCa: BOOLEAN, signature: TEXT
  },
  required: ['clusterId', 'supersededBy', 'peerUrl', 'issuedAt', 'signature'],
  additionalProperties: false
} as const

/** The JSON Schema of {@link ServiceRecord}. */
export const SERVICE_RECORD = {
  type: 'object',
  properties: { clusterId: HEX_ID, servedAt: TIMESTAMP, isServing: BOOLEAN, signature: TEXT },
  required: ['clusterId', 'servedAt', 'isServing', 'signature']
} as const

const NOTICE = defineStatement<FenceStatement>('lockkeeper fence notice v1',
  ({ clusterId, supersededBy, peerUrl, issuedAt, hasNewCa = false }) =>
    [clusterId, supersededBy, peerUrl, issuedAt, hasNewCa])
const SERVICE = defineStatement<Omit<ServiceRecord, 'signature'>>('lockkeeper service record v1',
  ({ clusterId, servedAt, isServing }) => [clusterId, servedAt, isServing])
const ORDER = defineStatement<Omit<FenceOrder, 'signature'>>('lockkeeper fence order v1',
  ({ notice, nonce }) => [NOTICE.listFields(notice), nonce])
const RECEIPT = defineStatement<Omit<FenceReceipt, 'signature'> & { order: FenceOrder }>('lockkeeper fence receipt v1',
  ({ order, peerUrl, members }) => [ORDER.listFields(order), peerUrl, members])

/**
 * Signs a notice.
 * @param caKey the PEM key of the superseded cluster's etcd CA
 */
export function signNotice (statement: FenceStatement, caKey: string): FenceNotice {
  const { clusterId, supersededBy, peerUrl, issuedAt, hasNewCa } = statement
  const signature = NOTICE.sign(statement, caKey)
  return { clusterId, supersededBy, peerUrl, issuedAt, ...hasNewCa === true && { hasNewCa }, signature }
}

/** Reports whether a notice was signed by a CA, given its PEM certificate or key. */
export function isAuthenticNotice (notice: FenceNotice, certOrKey: string): boolean {
  return NOTICE.verify(notice, notice.signature, certOrKey)
}

/** Signs a service record with the PEM key of its cluster's etcd CA. */
export function signServiceRecord (record: Omit<ServiceRecord, 'signature'>, caKey: string): ServiceRecord {
  return { ...record, signature: SERVICE.sign(record, caKey) }
}

/** Reports whether a service record was signed with the key of the PEM certificate `caCert`. */
export function isAuthenticServiceRecord (record: ServiceRecord, caCert: string): boolean {
  return SERVICE.verify(record, record.signature, caCert)
}

/**
 * Reports whether a server's report proves that a cluster is serving now.
 * @param certOrKey the PEM certificate or key of that cluster's CA, if this host has it
 */
export function provesService (
  { service }: FenceReport, clusterId: string, certOrKey: string | undefined, nowMs: number
): boolean {
  if (service?.clusterId !== clusterId || certOrKey === undefined) return false
  return isServingNow(service, nowMs) && isAuthenticServiceRecord(service, certOrKey)
}

/**
 * Signs an order for one server to stop its member.
 * @param nonce from that server's report
 * @param caKey the key that signed the notice
 */
export function signOrder (notice: FenceNotice, nonce: string, caKey: string): FenceOrder {
  return { notice, nonce, signature: ORDER.sign({ notice, nonce }, caKey) }
}

/** Reports whether an order and its notice were signed with the key of the PEM certificate `caCert`. */
export function isAuthenticOrder (order: FenceOrder, caCert: string): boolean {
  return isAuthenticNotice(order.notice, caCert) && ORDER.verify(order, order.signature, caCert)
}

/** Signs a server's response to an order that it has obeyed. It is valid for no other order. */
export function signReceipt (receipt: Omit<FenceReceipt, 'signature'>, order: FenceOrder, caKey: string): FenceReceipt {
  return { ...receipt, signature: RECEIPT.sign({ ...receipt, order }, caKey) }
}

/** Reports whether the receipt for an order was signed with the PEM key `caKey`. */
export function isAuthenticReceipt (receipt: FenceReceipt, order: FenceOrder, caKey: string): boolean {
  return RECEIPT.verify({ ...receipt, order }, receipt.signature, caKey)
}
