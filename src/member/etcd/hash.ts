/** Queries the hash of a member's keys at its peer port, as etcd's own corruption check does (etcd 3.4 to 3.7). */
import { trustedPayload } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'

interface HashRequest {
  readonly peerUrl: string
  /** In hexadecimal. */
  readonly clusterId: string
  /** By default, the member's latest. */
  readonly revision?: bigint | undefined
  readonly timeoutMs: number
}

export type HashResponse =
  /** `currentRevision` is the member's latest. Hashes are comparable only if `compactRevision` is the same. */
  | { readonly kind: 'hash', readonly hash: string, readonly currentRevision: bigint, readonly compactRevision: bigint }
  /** The member has not reached the revision. */
  | { readonly kind: 'behind' }
  | { readonly kind: 'compacted' }
  /** There was no valid, trusted response from a member of the cluster. */
  | { readonly kind: 'unknown' }

/**
 * Fetches the hash of all keys up to a revision. Needs no quorum, and never rejects.
 *
 * The member reads its whole database, and applies no write meanwhile, so this is too expensive for polling.
 */
export async function fetchHash (httpClient: EtcdHttpClient, request: HashRequest): Promise<HashResponse> {
  const { peerUrl, clusterId, revision = 0n, timeoutMs } = request
  const body = Buffer.from(`{"revision":${revision}}`)
  // Node does not set the length of a GET request's body.
  const headers = { 'content-length': String(body.length) }
  const payload = trustedPayload(await httpClient.get(peerUrl, '/members/hashkv', timeoutMs, { headers, body }))
  if (payload === undefined) return { kind: 'unknown' }
  const { status, text } = payload
  if (text.includes('required revision is a future revision')) return { kind: 'behind' }
  if (text.includes('required revision has been compacted')) return { kind: 'compacted' }
  const currentRevision = readInteger(text, 'revision')
  if (status !== 200 || payload.clusterId !== clusterId || currentRevision === undefined) return { kind: 'unknown' }
  // etcd omits a field whose value is zero.
  const hash = String(readInteger(text, 'hash') ?? 0n)
  return { kind: 'hash', hash, currentRevision, compactRevision: readInteger(text, 'compact_revision') ?? 0n }
}

/** JSON.parse would round a 64-bit revision. */
function readInteger (json: string, field: string): bigint | undefined {
  const digits = new RegExp(`"${field}":(-?\\d{1,19})[,}]`).exec(json)?.[1]
  return digits === undefined ? undefined : BigInt(digits)
}
