/** Sizes of databases and disks, for people. */

export function formatSize (bytes: number): string {
  if (bytes < 1e6) return inUnit(bytes / 1e3, 'kB')
  if (bytes < 1e9) return inUnit(bytes / 1e6, 'MB')
  return inUnit(bytes / 1e9, 'GB')
}

function inUnit (size: number, unit: string): string {
  return `${size.toFixed(size < 10 ? 1 : 0)} ${unit}`
}
