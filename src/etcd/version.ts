/** Parses and compares etcd versions. */
import SemVer from 'semver/classes/semver.js'
import coerce from 'semver/functions/coerce.js'
import parse from 'semver/functions/parse.js'

export type EtcdVersion = SemVer

/** The oldest supported etcd. Admission depends on learners, which were introduced in 3.4. */
export const MIN_ETCD_VERSION: EtcdVersion = new SemVer('3.4.0')

/**
 * semver tolerates a `v` prefix, surrounding whitespace and long input. Version strings come from untrusted peers and
 * are displayed verbatim once they parse, so such input is rejected first.
 */
const BARE_VERSION = /^\d\S{0,63}$/

/** Parses a full version, such as `3.5.16` or `3.6.0-rc.1`. Returns undefined for any other text. */
export function parseVersion (text: string): EtcdVersion | undefined {
  return BARE_VERSION.test(text) ? parse(text) ?? undefined : undefined
}

/** Parses the output of `etcd --version`. Returns undefined if the output is from another program. */
export function parseVersionOutput (output: string): EtcdVersion | undefined {
  const match = /^etcd Version:\s*(\S+)/m.exec(output)
  return match?.[1] === undefined ? undefined : parseVersion(match[1])
}

/** Formats a version without its build metadata, such as `3.6.0-rc.1`. */
export function formatVersion ({ version }: EtcdVersion): string {
  return version
}

/** Formats the minor version, such as `3.5`. All patch releases of a minor version can read each other's data. */
export function formatMinorVersion ({ major, minor }: EtcdVersion): string {
  return `${major}.${minor}`
}

/** Reports whether data from one minor version, such as `3.5`, can be used by another: the same one or the next. */
export function isUpgradeSupported (from: string, to: string): boolean {
  return to === from || coerce(from)?.inc('minor').version === coerce(to)?.version
}

/** Reports whether a version belongs to a later minor version than one such as `3.5`. */
export function isLaterMinorVersion ({ major, minor }: EtcdVersion, minorVersion: string): boolean {
  return coerce(minorVersion)?.compare(`${major}.${minor}.0`) === -1
}

/** Reports whether an etcd version has learners. Returns undefined if the version is invalid. */
export function supportsLearners (text: string): boolean | undefined {
  const version = parseVersion(text)
  return version && version.compareMain(MIN_ETCD_VERSION) >= 0
}

/**
 * Reports whether every peer of a member with this version has learners. etcd supports only peers that differ by one
 * minor version at most.
 */
export function peersSupportLearners (text: string): boolean {
  const version = parseVersion(text)
  return version !== undefined && version.compareMain('3.5.0') >= 0
}

/**
 * Reports whether this etcd version rejects new members while any voter is down. Later versions only require enough
 * live voters (etcd #21640, fixed in 3.5.30, 3.6.11 and 3.7.0). Returns false if the version is invalid.
 */
export function requiresAllVoters (text: string): boolean {
  const version = parseVersion(text)
  if (version?.major !== 3) return false
  // compareMain treats a pre-release like its release.
  return version.compareMain(version.minor < 6 ? '3.5.30' : '3.6.11') < 0
}

/** The patch release that every member needs before an upgrade to a minor version, from etcd's upgrade guides. */
const UPGRADE_PREREQUISITES = new Map([['3.6', '3.5.26'], ['3.7', '3.6.11']])

/** Reports whether an upgrade to `minorVersion` needs a certain patch release on every member first. */
export function requiresPatch (minorVersion: string): boolean {
  return UPGRADE_PREREQUISITES.has(minorVersion)
}

/** Returns the release that a member must run before any member upgrades to `minorVersion`, unless it already does. */
export function findMissingPatch (running: EtcdVersion, minorVersion: string): string | undefined {
  const required = UPGRADE_PREREQUISITES.get(minorVersion)
  return required !== undefined && running.compare(required) < 0 ? required : undefined
}

/** Reports whether an etcd version has the flag --enable-v2, which 3.6 has dropped. */
export function mayServeV2 ({ major, minor }: EtcdVersion): boolean {
  return major === 3 && minor <= 5
}
