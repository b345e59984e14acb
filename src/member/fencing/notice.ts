/** Signs and verifies fence notices, which state that one cluster supersedes another, and the records around them. */
import { createPrivateKey, sign, verify, X509Certificate } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import type { FenceNotice } from '../../api/schemas.ts'

/** The `supersededBy` of a member that has yielded to a cluster that it could not identify. */
export const UNKNOWN_CLUSTER_ID = '0'

export type FenceStatement = Omit<FenceNotice, 'signature'>

/**
 * Signs a statement.
 * @param caKey the PEM key of the superseded cluster's etcd CA
 */
export function signNotice (statement: FenceStatement, caKey: string): FenceNotice {
  return { ...statement, signature: signFields(listFields(statement), caKey) }
}

/** Reports whether a notice was signed with the key of the PEM certificate `caCert`. */
export function isSignedByCa (notice: FenceNotice, caCert: string): boolean {
  return verifyFields(listFields(notice), notice.signature, caCert)
}

function listFields ({ clusterId, supersededBy, peerUrl, issuedAt, isForced }: FenceStatement): SignedFields {
  return ['lockkeeper fence notice v1', clusterId, supersededBy, peerUrl, issuedAt, isForced]
}

/** The context ensures that the signed bytes can never be a certificate, or another statement by the same key. */
export type SignedFields = readonly [context: string, ...values: unknown[]]

/** Returns the base64-encoded signature of the fields by a PEM key. */
export function signFields (fields: SignedFields, caKey: string): string {
  const key = createPrivateKey(caKey)
  return sign(selectDigest(key), Buffer.from(JSON.stringify(fields)), key).toString('base64')
}

/** Checks a signature from {@link signFields} against a PEM certificate. */
export function verifyFields (fields: SignedFields, signature: string, caCert: string): boolean {
  const { publicKey } = new X509Certificate(caCert)
  const data = Buffer.from(JSON.stringify(fields))
  return verify(selectDigest(publicKey), data, publicKey, Buffer.from(signature, 'base64'))
}

/** Ed25519 has a built-in digest. */
function selectDigest (key: KeyObject): string | null {
  return key.asymmetricKeyType === 'ed25519' ? null : 'sha256'
}
