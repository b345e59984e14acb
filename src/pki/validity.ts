/** Validity periods, and the schedule on which certificates are renewed. */
import { X509Certificate } from 'node:crypto'

const DAY_MS = 24 * 3_600_000

/** The default lifetime of a leaf certificate, as in k0s and kubeadm. */
export const DEFAULT_CERT_TTL_MS = 365 * DAY_MS
/** Certificates are backdated by this much to tolerate clock skew. */
export const CLOCK_SKEW_MS = 5 * 60_000

/** A certificate is renewed when this fraction of its lifetime remains. */
const RENEWAL_FRACTION = 1 / 3
/** A renewal is overdue once the remaining time is below both of these thresholds. */
const OVERDUE_FRACTION = 1 / 4
const OVERDUE_MS = 30 * DAY_MS
/** How long before its expiry a CA is reported. Its renewal involves its owner and every client. */
const CA_DUE_MS = 90 * DAY_MS

/** A validity period in milliseconds since the epoch. */
export interface Validity {
  readonly notBeforeMs: number
  readonly notAfterMs: number
}

/** Returns the validity period of a PEM or DER certificate. */
export function readValidity (cert: string | Buffer): Validity {
  const { validFrom, validTo } = new X509Certificate(cert)
  return { notBeforeMs: Date.parse(validFrom), notAfterMs: Date.parse(validTo) }
}

/** Returns the lifetime without the backdating, which would otherwise dominate a short-lived certificate. */
export function lifetimeMs ({ notBeforeMs, notAfterMs }: Validity): number {
  const totalMs = notAfterMs - notBeforeMs
  return totalMs > CLOCK_SKEW_MS ? totalMs - CLOCK_SKEW_MS : totalMs
}

/** Returns the time at which a certificate becomes due for renewal. */
export function renewalTimeMs (validity: Validity): number {
  return validity.notAfterMs - lifetimeMs(validity) * RENEWAL_FRACTION
}

/** Reports whether a certificate has expired, or is close enough to expiry that an operator must act. */
export function isRenewalOverdue (validity: Validity, nowMs: number): boolean {
  return validity.notAfterMs - nowMs < Math.min(OVERDUE_MS, lifetimeMs(validity) * OVERDUE_FRACTION)
}

/** Reports whether it is time for an operator to renew a CA. */
export function isCaRenewalDue (validity: Validity, nowMs: number): boolean {
  return validity.notAfterMs - nowMs < CA_DUE_MS
}

/** Reports whether one PEM certificate expires after another. */
export function expiresAfter (cert: string, other: string): boolean {
  return readValidity(cert).notAfterMs > readValidity(other).notAfterMs
}
