import type { ClientRecord } from '../../../../../src/api/status/client-certificates/rules.ts'

export const DAY_MS = 86_400_000

/** Returns the record of a certificate that was issued at time 0, for 100 days. */
export function clientRecord (overrides: Partial<ClientRecord> = {}): ClientRecord {
  const validity = { issuedAtMs: 0, expiresAtMs: 100 * DAY_MS, ttlMs: 100 * DAY_MS }
  return { name: 'app', host: 'm1', directory: '/etc/app', hasCommonName: true, ...validity, ...overrides }
}
