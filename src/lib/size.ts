import prettyBytes from 'pretty-bytes'

/** Formats a byte count with SI units, as etcdctl does. Counts come from other hosts, so NaN is tolerated. */
export function formatSize (bytes: number): string {
  return Number.isFinite(bytes) ? prettyBytes(bytes) : 'unknown'
}
