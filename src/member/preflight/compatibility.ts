/** What this host must have in common with the cluster: the time, etcd's version, and some of its settings. */
import { parseFlags } from '../../etcd/process/flags.ts'
import { compareVersions, formatVersion, parseVersion } from '../../etcd/version.ts'
import type { EtcdVersion } from '../../etcd/version.ts'
import { CLOCK_SKEW_MS } from '../../pki/certificates.ts'
import { JoinError } from '../request.ts'
import type { Reply } from '../../api/client.ts'

/** etcd's own: 2 GiB. */
const DEFAULT_QUOTA = 2 * 1024 ** 3

interface Ours {
  readonly version: EtcdVersion
  /** The user's. */
  readonly etcdFlags: readonly string[]
}

/**
 * @param trial the server's answer to a dry run
 * @returns etcd's flags for what the user has left open
 * @throws NotLetIn when a difference would harm this member or the others
 */
export function agreeWith (trial: Reply, { version, etcdFlags }: Ours): string[] {
  const { versions, ...settings } = (trial.json?.['etcd'] ?? {}) as Readonly<Record<string, unknown>>
  const difference = clockDifference(trial) ??
    (Array.isArray(versions) ? versionDifference(version, versions.map(String)) : undefined)
  if (difference !== undefined) throw new JoinError(difference)

  const given = parseFlags(etcdFlags)
  const wanted = [
    ['quota-backend-bytes', settings['quotaBytes']],
    ['heartbeat-interval', settings['heartbeatMs']],
    ['election-timeout', settings['electionMs']]
  ] as const
  return wanted.flatMap(([flag, theirs]) => {
    if (typeof theirs !== 'number') return []
    const own = given.get(flag)
    const isDefault = flag === 'quota-backend-bytes' && theirs === DEFAULT_QUOTA
    if (own === undefined) return isDefault ? [] : [`--${flag}=${theirs}`]
    const isFine = flag === 'quota-backend-bytes' ? isAtLeast(Number(own), theirs) : Number(own) === theirs
    if (isFine) return []
    const harm = flag === 'quota-backend-bytes'
      ? 'once this member is full, nobody can write any more'
      : 'the members would disagree on whether the leader is alive'
    throw new JoinError(`--${flag}=${own} cannot be used here, because the other members have ${theirs}: ${harm}. ` +
      'Omit the flag')
  })
}

/** @param own 0 stands for the default, a negative one for no limit */
function isAtLeast (own: number, quota: number): boolean {
  return own < 0 || (own || DEFAULT_QUOTA) >= quota
}

/** New certificates would not be valid yet on one of the hosts. */
function clockDifference ({ clockAheadMs }: Reply): string | undefined {
  if (Math.abs(clockAheadMs) <= CLOCK_SKEW_MS) return undefined
  const minutes = Math.round(Math.abs(clockAheadMs) / 60_000)
  return `this host's clock is ${minutes} minutes ${clockAheadMs > 0 ? 'behind' : 'ahead of'} the server's: ` +
    'set the clocks of both, as with `timedatectl set-ntp true`'
}

/** etcd refuses to join a newer cluster. In an older one it is compatible with the minor version before its own. */
function versionDifference (own: EtcdVersion, theirs: readonly string[]): string | undefined {
  const [oldest] = theirs.flatMap(text => parseVersion(text) ?? []).sort(compareVersions)
  if (oldest === undefined) return undefined
  const minorsAhead = own.major === oldest.major ? own.minor - oldest.minor : Infinity
  if (minorsAhead === 0 || minorsAhead === 1) return undefined
  return `etcd ${formatVersion(own)} of this host cannot join a cluster of etcd ${formatVersion(oldest)}: install ` +
    `etcd ${oldest.major}.${oldest.minor}, and name it with LOCKKEEPER_ETCD_BINARY`
}
