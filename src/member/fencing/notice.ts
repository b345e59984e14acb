/** Signs and verifies what fencing relies on: notices, service records, orders and their receipts. */
import { createPrivateKey, createPublicKey, sign, verify } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { BOOLEAN, HEX_ID, TEXT } from '../../lib/json.ts'
import { isSamePublicKey } from '../../pki/key-types.ts'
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

/**
 * Signs a notice.
 * @param caKey the PEM key of the superseded cluster's etcd CA
 */
export function signNotice (statement: FenceStatement, caKey: string): FenceNotice {
  const { clusterId, supersededBy, peerUrl, issuedAt, hasNewCa } = statement
  const signature = signFields(listNoticeFields(statement), caKey)
  return { clusterId, supersededBy, peerUrl, issuedAt, ...hasNewCa === true && { hasNewCa }, signature }
}

/** Reports whether a notice was signed by a CA, given its PEM certificate or key. */
export function isAuthenticNotice (notice: FenceNotice, certOrKey: string): boolean {
  return verifyFields(listNoticeFields(notice), notice.signature, certOrKey)
}

function listNoticeFields ({ clusterId, supersededBy, peerUrl, issuedAt, hasNewCa }: FenceStatement): SignedFields {
  return ['lockkeeper fence notice v1', clusterId, supersededBy, peerUrl, issuedAt, hasNewCa ?? false]
}

/** Signs a service record with the PEM key of its cluster's etcd CA. */
export function signServiceRecord (record: Omit<ServiceRecord, 'signature'>, caKey: string): ServiceRecord {
  return { ...record, signature: signFields(listServiceFields(record), caKey) }
}

/** Reports whether a service record was signed with the key of the PEM certificate `caCert`. */
export function isAuthenticServiceRecord (record: ServiceRecord, caCert: string): boolean {
  return verifyFields(listServiceFields(record), record.signature, caCert)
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

function listServiceFields ({ clusterId, servedAt, isServing }: Omit<ServiceRecord, 'signature'>): SignedFields {
  return ['lockkeeper service record v1', clusterId, servedAt, isServing]
}

/**
 * Signs an order for one server to stop its member.
 * @param nonce from that server's report
 * @param caKey the key that signed the notice
 */
export function signOrder (notice: FenceNotice, nonce: string, caKey: string): FenceOrder {
  return { notice, nonce, signature: signFields(listOrderFields({ notice, nonce }), caKey) }
}

/** Reports whether an order and its notice were signed with the key of the PEM certificate `caCert`. */
export function isAuthenticOrder (order: FenceOrder, caCert: string): boolean {
  return isAuthenticNotice(order.notice, caCert) && verifyFields(listOrderFields(order), order.signature, caCert)
}

function listOrderFields ({ notice, nonce }: Omit<FenceOrder, 'signature'>): SignedFields {
  return ['lockkeeper fence order v1', listNoticeFields(notice), nonce]
}

/** Signs a server's response to an order that it has obeyed. It is valid for no other order. */
export function signReceipt (receipt: Omit<FenceReceipt, 'signature'>, order: FenceOrder, caKey: string): FenceReceipt {
  return { ...receipt, signature: signFields(listReceiptFields(receipt, order), caKey) }
}

/** Reports whether the receipt for an order was signed with the PEM key `caKey`. */
export function isAuthenticReceipt (receipt: FenceReceipt, order: FenceOrder, caKey: string): boolean {
  return verifyFields(listReceiptFields(receipt, order), receipt.signature, caKey)
}

function listReceiptFields ({ peerUrl, members }: Omit<FenceReceipt, 'signature'>, order: FenceOrder): SignedFields {
  return ['lockkeeper fence receipt v1', listOrderFields(order), peerUrl, members]
}

/** The context ensures that the signed bytes can never be a certificate, or another statement by the same key. */
export type SignedFields = readonly [context: string, ...values: unknown[]]

/** Returns the base64-encoded signature of the fields by a PEM key. */
export function signFields (fields: SignedFields, caKey: string): string {
  const key = createPrivateKey(caKey)
  return sign(selectDigest(key), Buffer.from(JSON.stringify(fields)), key).toString('base64')
}

/** Checks a signature from {@link signFields} against a PEM certificate or key. */
export function verifyFields (fields: SignedFields, signature: string, certOrKey: string): boolean {
  const publicKey = createPublicKey(certOrKey)
  const data = Buffer.from(JSON.stringify(fields))
  return verify(selectDigest(publicKey), data, publicKey, Buffer.from(signature, 'base64'))
}

/** Reports whether two PEM keys are the same, however they are encoded. */
export function isSameKey (key: string, otherKey: string): boolean {
  return isSamePublicKey(createPublicKey(key), createPublicKey(otherKey))
}

/** Ed25519 has a built-in digest. */
function selectDigest (key: KeyObject): string | null {
  return key.asymmetricKeyType === 'ed25519' ? null : 'sha256'
}
