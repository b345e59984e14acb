/**
 * What the nodes of a rotation prove to each other. A removed host has the old keys and can write to etcd, so the only
 * secret that it lacks is the rotation's token, and what that has obtained.
 */
import { createHmac } from 'node:crypto'
import type { RotationProgress } from '../../admission/rules/types.ts'
import { constantTimeEqual, hashSecret, parseToken, randomText } from '../../api/tokens/token.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { jsonParser, TEXT } from '../../lib/json.ts'
import { fingerprint } from '../../pki/certificates.ts'
import type { Rotation } from '../../pki/trust/rotation-record.ts'
import { defineStatement } from '../../pki/trust/statement.ts'

/** Half of a member's secret is random, and the other half vouches for it. */
const HALF_SECRET_LENGTH = 16

const OLD_KEY_PROOF = defineStatement('lockkeeper rotation proof v1', (bearer: string) => [bearer])
const END = defineStatement<Record<'clusterId' | 'id', string>>('lockkeeper rotation end v1',
  ({ clusterId, id }) => [clusterId, id])

const parseEnd = jsonParser({
  type: 'object', properties: { id: TEXT, signature: TEXT }, required: ['id', 'signature']
})

function computeMac (bearer: string, fields: readonly string[]): string {
  return createHmac('sha256', bearer).update(JSON.stringify(fields)).digest('hex')
}

/** Returns the public part of a rotation's token, which identifies the rotation. */
export function rotationId ({ bearer }: Pick<Rotation, 'bearer'>): string {
  return parseToken(bearer)?.id ?? ''
}

/**
 * Generates a member secret that a server can tell from a planted one, without etcd. The token does not reveal it, and
 * so is of no use once the rotation is complete.
 * @param memberId in hexadecimal
 */
export function generateVouchedSecret (bearer: string, memberId: string): string {
  return vouchFor(bearer, memberId, randomText(HALF_SECRET_LENGTH))
}

/** Reports whether a secret is from {@link generateVouchedSecret}. */
export function isVouchedSecret (bearer: string, memberId: string, secret: string): boolean {
  return constantTimeEqual(vouchFor(bearer, memberId, secret.slice(0, HALF_SECRET_LENGTH)), secret)
}

function vouchFor (bearer: string, memberId: string, random: string): string {
  return random + computeMac(bearer, ['lockkeeper member secret v1', memberId, random]).slice(0, HALF_SECRET_LENGTH)
}

/** Returns a member's record of its progress. */
export function sealProgress (
  rotation: Rotation, memberId: MemberId, phase: RotationProgress['phase']
): RotationProgress {
  const ca = fingerprint(rotation.etcd.next.cert)
  const progress = { memberId, id: rotationId(rotation), ca, phase, secretHash: hashSecret(rotation.secret) }
  return { ...progress, mac: computeProgressMac(rotation.bearer, progress) }
}

/** Reports whether a node of this rotation has written a record. */
export function isAuthenticProgress ({ bearer }: Pick<Rotation, 'bearer'>, progress: RotationProgress): boolean {
  return constantTimeEqual(computeProgressMac(bearer, progress), progress.mac)
}

function computeProgressMac (
  bearer: string, { memberId, id, ca, phase, secretHash }: Omit<RotationProgress, 'mac'>
): string {
  return computeMac(bearer, ['lockkeeper rotation progress v1', memberId, id, ca, phase, secretHash])
}

/** Proves that a node has the PEM key of the old etcd CA. Only such a node gets the new keys. */
export function proveOldKey (bearer: string, oldKey: string): string {
  return OLD_KEY_PROOF.sign(bearer, oldKey)
}

/** Checks a proof from {@link proveOldKey}. */
export function isOldKeyProven ({ bearer, etcd }: Rotation, proof: string): boolean {
  return OLD_KEY_PROOF.verify(bearer, proof, etcd.old.cert)
}

/** Returns the statement that a rotation is complete. The CA signs it, because the nodes then forget the token. */
export function signEnd (clusterId: string, id: string, caKey: string): string {
  return JSON.stringify({ id, signature: END.sign({ clusterId, id }, caKey) })
}

/** Returns the ID of the rotation that a statement from {@link signEnd} completes, if the PEM CA has signed it. */
export function verifyEnd (clusterId: string, statement: string, caCert: string): string | undefined {
  const end = parseEnd(statement)
  return end !== undefined && END.verify({ clusterId, id: end.id }, end.signature, caCert) ? end.id : undefined
}
