/** Decides which client certificates are recorded and reported, without side effects. */

/** Bounds the size of the records in etcd, and the number of findings and time series. */
export const MAX_CLIENT_RECORDS = 256
/** The warning starts this fraction of the lifetime before the expiry. */
const WARNING_FRACTION = 1 / 10

/** A certificate from `lockkeeper cert issue`. The name, host and directory identify the record. */
export interface ClientRecord {
  readonly name: string
  /** The host on which the certificate was issued. The client may use a copy elsewhere. */
  readonly host: string
  readonly directory: string
  /** In milliseconds since the epoch. */
  readonly issuedAtMs: number
  /** In milliseconds since the epoch. */
  readonly expiresAtMs: number
  /** The requested lifetime. The actual one is shorter if the CA expires first. */
  readonly ttlMs: number
  readonly hasCommonName: boolean
  /** Set only if --endpoints was. */
  readonly endpoints?: readonly string[] | undefined
  /** The fingerprint of the CA that the client trusts. If a rotation has given it two, that of the old one. */
  readonly ca?: string | undefined
}

/** Selects the records of one name. An undefined field matches any value. */
export interface ClientSelector {
  readonly name: string
  readonly host?: string | undefined
  readonly directory?: string | undefined
}

/** An expired certificate stays reported, because its client fails only at the next restart, however late that is. */
export type ExpiryState = 'valid' | 'expiring' | 'expired'

/** Returns the state of a certificate at a wall-clock time. */
export function assessExpiry ({ issuedAtMs, expiresAtMs }: ClientRecord, nowMs: number): ExpiryState {
  const warningMs = (expiresAtMs - issuedAtMs) * WARNING_FRACTION
  if (nowMs < expiresAtMs - warningMs) return 'valid'
  return nowMs < expiresAtMs ? 'expiring' : 'expired'
}

/** Lists the clients that still depend on the old CA, given the fingerprint of the new one. */
export function listUnrotated (records: readonly ClientRecord[], ca: string, nowMs: number): ClientRecord[] {
  return records.filter(record => record.ca !== ca && assessExpiry(record, nowMs) !== 'expired')
}

/** Lists the clients that still trust a CA that a rotation has retired, given the fingerprints of those. */
export function listRetired (records: readonly ClientRecord[], cas: readonly string[], nowMs: number): ClientRecord[] {
  return records.filter(record => cas.includes(record.ca ?? '') && assessExpiry(record, nowMs) !== 'expired')
}

/** Names a client and its files. */
export function formatClient ({ name, directory, host }: ClientRecord): string {
  return `${name}, in ${directory} on ${host}`
}

/** Returns the records with the earliest expiry first. */
export function sortByExpiry (records: readonly ClientRecord[]): ClientRecord[] {
  return records.toSorted((a, b) => a.expiresAtMs - b.expiresAtMs)
}

/** Reports whether a record matches every field that the selector sets. */
export function isSelected (record: ClientRecord, selector: ClientSelector): boolean {
  const { name, host = record.host, directory = record.directory } = selector
  return record.name === name && record.host === host && record.directory === directory
}

/**
 * Adds a record, or replaces the one with the same name, host and directory.
 *
 * A full list drops the record that expired first.
 * @returns the new list, or undefined if there is no room
 */
export function addRecord (records: readonly ClientRecord[], added: ClientRecord): ClientRecord[] | undefined {
  const others = records.filter(record => !isSelected(record, added))
  if (others.length < MAX_CLIENT_RECORDS) return [...others, added]
  const dropped = sortByExpiry(others).find(record => assessExpiry(record, added.issuedAtMs) === 'expired')
  if (dropped === undefined) return undefined
  return [...others.filter(record => record !== dropped), added]
}
