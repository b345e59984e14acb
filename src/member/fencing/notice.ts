/** Signs and verifies fence notices: statements that a restored cluster supersedes the cluster it was restored from. */
import { createPrivateKey, sign, verify, X509Certificate } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import type { FenceNotice } from '../../api/schemas.ts'

export type FenceStatement = Omit<FenceNotice, 'signature'>

/** Ensures that the signed bytes can never be a certificate, or any other statement by the same key. */
const SIGNATURE_CONTEXT = 'lockkeeper fence notice v1'

/**
 * Signs a statement.
 * @param caKey the PEM key of the superseded cluster's etcd CA
 */
export function signNotice (statement: FenceStatement, caKey: string): FenceNotice {
  const key = createPrivateKey(caKey)
  return { ...statement, signature: sign(selectDigest(key), encode(statement), key).toString('base64') }
}

/** Reports whether a notice was signed with the key of the PEM certificate `caCert`. */
export function isSignedByCa (notice: FenceNotice, caCert: string): boolean {
  const { publicKey } = new X509Certificate(caCert)
  return verify(selectDigest(publicKey), encode(notice), publicKey, Buffer.from(notice.signature, 'base64'))
}

function encode ({ clusterId, supersededBy, restoredOn, restoredAt }: FenceStatement): Buffer {
  return Buffer.from(JSON.stringify([SIGNATURE_CONTEXT, clusterId, supersededBy, restoredOn, restoredAt]))
}

/** Ed25519 has a built-in digest. */
function selectDigest (key: KeyObject): string | null {
  return key.asymmetricKeyType === 'ed25519' ? null : 'sha256'
}
