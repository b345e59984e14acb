/** Reports how much of the cluster's database a new member has received. */
import { formatSize } from '../../lib/size.ts'
import type { SnapshotEvent } from '../events.ts'
import { readIncomingSnapshotBytes } from '../storage/data-dir.ts'

/**
 * Returns the progress of the snapshot that etcd is receiving, or undefined if there is none. Never rejects.
 * @param totalBytes the expected size. etcd does not announce it, and the database may have grown since it was read.
 */
export async function readSnapshotProgress (etcdDir: string, totalBytes = 0): Promise<SnapshotEvent | undefined> {
  const receivedBytes = await readIncomingSnapshotBytes(etcdDir)
  if (receivedBytes === undefined) return undefined
  const event = { kind: 'receiving-snapshot', receivedBytes } as const
  const isTotalKnown = totalBytes > 0 && receivedBytes <= totalBytes
  return isTotalKnown ? { ...event, totalBytes, percent: Math.floor(receivedBytes * 100 / totalBytes) } : event
}

/** Formats progress, such as "receiving a snapshot: 120 MB of about 300 MB (40%)". */
export function formatSnapshotProgress ({ receivedBytes, totalBytes, percent }: SnapshotEvent): string {
  const share = totalBytes === undefined ? '' : ` of about ${formatSize(totalBytes)} (${percent}%)`
  return `receiving a snapshot: ${formatSize(receivedBytes)}${share}`
}
