/** etcd's version numbers: reading and ordering them. */

export interface EtcdVersion {
  readonly major: number
  readonly minor: number
  readonly patch: number
  /** What follows the dash, as in `3.6.0-rc.1`; empty for a release. */
  readonly preRelease: string
}

/**
 * The oldest etcd that Lockkeeper works with: learners, on which every admission rests, came with 3.4.
 */
export const MIN_ETCD_VERSION: EtcdVersion = { major: 3, minor: 4, patch: 0, preRelease: '' }

/** Anybody may answer at a joiner's address, with a megabyte. */
const MAX_LENGTH = 64

/** Reads `3.5.16` or `3.6.0-rc.1`; undefined when it is neither. */
export function parseVersion (text: string): EtcdVersion | undefined {
  if (text.length > MAX_LENGTH) return undefined
  const match = /^(\d+)\.(\d+)\.(\d+)(?:-([0-9A-Za-z.-]+))?(?:\+[0-9A-Za-z.-]+)?$/.exec(text)
  if (match === null) return undefined
  const [, major, minor, patch, preRelease = ''] = match
  return { major: Number(major), minor: Number(minor), patch: Number(patch), preRelease }
}

/** Reads what `etcd --version` prints; undefined when some other program answered. */
export function parseVersionOutput (output: string): EtcdVersion | undefined {
  const match = /^etcd Version:\s*(\S+)/m.exec(output)
  return match?.[1] === undefined ? undefined : parseVersion(match[1])
}

/** The form that `parseVersion` reads. */
export function formatVersion (version: EtcdVersion): string {
  const { major, minor, patch, preRelease } = version
  return `${major}.${minor}.${patch}${preRelease === '' ? '' : `-${preRelease}`}`
}

/** The version without its patch number, such as `3.5`. Data is compatible within it. */
export function formatMinorVersion ({ major, minor }: EtcdVersion): string {
  return `${major}.${minor}`
}

/** Negative when `a` is older than `b`. A pre-release is older than its release; pre-releases are ordered by name. */
export function compareVersions (a: EtcdVersion, b: EtcdVersion): number {
  const numeric = a.major - b.major || a.minor - b.minor || a.patch - b.patch
  if (numeric !== 0 || a.preRelease === b.preRelease) return numeric
  if (a.preRelease === '') return 1
  if (b.preRelease === '') return -1
  return a.preRelease.localeCompare(b.preRelease, 'en', { numeric: true })
}

/**
 * Whether this etcd admits no member while any voter is down. Newer ones do, as long as the other voters are enough
 * (etcd #21640, fixed in 3.5.30, 3.6.11 and 3.7.0).
 */
export function requiresAllVoters (text: string): boolean {
  const version = parseVersion(text)
  if (version === undefined) return false
  const { major, minor, patch } = version
  return major === 3 && (minor < 5 || (minor === 5 && patch < 30) || (minor === 6 && patch < 11))
}
