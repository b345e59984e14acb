/**
 * Decides whether a new member's quota suits its cluster. A member whose database exceeds its quota raises the NOSPACE
 * alarm, and then the whole cluster rejects writes.
 */
import { fallbackValue, QUOTA_FLAG } from '../../../config/settings.ts'
import type { ErrorCode } from '../../../lib/error-codes.ts'
import { formatSize } from '../../../lib/size.ts'

const DEFAULT_QUOTA_BYTES = Number(fallbackValue(QUOTA_FLAG))
/** A larger database suggests that the members have more than the default, and it could soon outgrow that. */
const MAX_BYTES_FOR_UNKNOWN_QUOTA = DEFAULT_QUOTA_BYTES / 2

/** The quotas are values of etcd's flag. */
interface QuotaFacts {
  /** The member's own flag, if the operator has passed one. */
  readonly ownQuota: string | undefined
  /** What the member would take from its cluster. Undefined if the other members do not expose their quota. */
  readonly clusterQuota: string | undefined
  readonly dbSizeBytes: number
}

type QuotaDecision =
  | { readonly kind: 'fits' }
  | { readonly kind: 'refuse', readonly code: ErrorCode, readonly message: string }

/** Returns whether a member may start with the quota that it would have. */
export function decideQuota ({ ownQuota, clusterQuota, dbSizeBytes }: QuotaFacts): QuotaDecision {
  const quota = ownQuota ?? clusterQuota
  const size = formatSize(dbSizeBytes)
  const setQuota = `run \`lockkeeper settings set ${QUOTA_FLAG}=BYTES\` on a server's host`
  if (quota === undefined) {
    if (dbSizeBytes <= MAX_BYTES_FOR_UNKNOWN_QUOTA) return { kind: 'fits' }
    const message = `the database has ${size}, and the other members do not expose their quota. With etcd's ` +
      `default, this member could stop all writes. To give it their value, ${setQuota}`
    return { kind: 'refuse', code: 'QuotaTooSmall', message }
  }
  if (clusterQuota !== undefined && toBytes(quota) < toBytes(clusterQuota)) {
    const message = `--${QUOTA_FLAG}=${quota} is below the other members' ${clusterQuota}, and the whole cluster ` +
      'rejects writes once any member exceeds its quota. Omit the flag'
    return { kind: 'refuse', code: 'SettingMismatch', message }
  }
  if (dbSizeBytes < toBytes(quota)) return { kind: 'fits' }
  const message = `the database of ${size} would not fit this member's quota of ${formatSize(toBytes(quota))}, ` +
    `which would stop all writes. To raise it, ${ownQuota === undefined ? setQuota : `change --${QUOTA_FLAG}`}`
  return { kind: 'refuse', code: 'QuotaTooSmall', message }
}

/** In etcd, 0 selects the default quota, and a negative value disables the quota. */
function toBytes (quota: string): number {
  const bytes = Number(quota)
  return bytes < 0 ? Infinity : bytes || DEFAULT_QUOTA_BYTES
}
