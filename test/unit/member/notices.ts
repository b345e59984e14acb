/** Notices for the table tests, whose rules never check a signature. */
import type { FenceNotice } from '../../../src/member/api/fence-schemas.ts'

/** Returns "`supersededBy` replaced `clusterId` at `atMs`". */
export function replaced (clusterId: string, supersededBy: string, atMs: number): FenceNotice {
  const issuedAt = new Date(atMs).toISOString()
  return { clusterId, supersededBy, peerUrl: `https://${supersededBy}.test:2380`, issuedAt, signature: '' }
}
