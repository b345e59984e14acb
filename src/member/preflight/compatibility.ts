/** Checks that this host's clock, etcd version and etcd settings are compatible with the cluster. */
import type { ApiResponse } from '../../api/client.ts'
import type { DryRunBody } from '../../api/decode.ts'
import { compareVersions, formatMinorVersion, formatVersion, parseVersion } from '../../etcd/version.ts'
import type { EtcdVersion } from '../../etcd/version.ts'
import { CLOCK_SKEW_MS } from '../../pki/validity.ts'
import type { ExtraFlags } from '../config.ts'
import { JoinError } from '../errors.ts'
import type { ClusterSettings } from '../state-file.ts'

/** etcd's default for --quota-backend-bytes. */
const DEFAULT_QUOTA_BYTES = 2 * 1024 ** 3

/**
 * Compares this host with the cluster that a dry run describes.
 * @returns the settings to inherit from the cluster, excluding any that the user has set
 * @throws JoinError if a difference would harm this member or the cluster
 */
export function checkCompatibility (
  dryRun: ApiResponse<DryRunBody>, localVersion: EtcdVersion, extraFlags: ExtraFlags
): ClusterSettings {
  const { versions = [], quotaBytes, heartbeatMs, electionMs } = dryRun.body.etcd ?? {}
  checkClockSkew(dryRun.clockOffsetMs)
  checkVersion(localVersion, versions)
  return {
    quotaBytes: inheritQuota(extraFlags, quotaBytes),
    heartbeatMs: inheritTiming(extraFlags, 'heartbeat-interval', heartbeatMs),
    electionMs: inheritTiming(extraFlags, 'election-timeout', electionMs)
  }
}

/** With too much skew, the host whose clock is behind would reject new certificates as not yet valid. */
function checkClockSkew (offsetMs: number): void {
  if (Math.abs(offsetMs) <= CLOCK_SKEW_MS) return
  const skew = `${Math.round(Math.abs(offsetMs) / 60_000)} minutes ${offsetMs > 0 ? 'behind' : 'ahead of'}`
  throw new JoinError('ClockSkew', `cannot join: this host's clock is ${skew} the server's. ` +
    'Synchronize both clocks, for example with `timedatectl set-ntp true`')
}

/** etcd can join only a cluster that runs the same or the previous minor version. */
function checkVersion (local: EtcdVersion, memberVersions: readonly string[]): void {
  const [oldest] = memberVersions.flatMap(text => parseVersion(text) ?? []).sort(compareVersions)
  if (oldest === undefined) return
  const minorsAhead = local.major === oldest.major ? local.minor - oldest.minor : Infinity
  if (minorsAhead === 0 || minorsAhead === 1) return
  throw new JoinError('VersionMismatch',
    `etcd ${formatVersion(local)} cannot join a cluster that runs etcd ${formatVersion(oldest)}. ` +
    `Install etcd ${formatMinorVersion(oldest)} and set LOCKKEEPER_ETCD_BINARY to its path`)
}

function inheritQuota ({ values }: ExtraFlags, clusterBytes: number | undefined): number | undefined {
  const override = values.get('quota-backend-bytes')
  if (override === undefined) return clusterBytes === DEFAULT_QUOTA_BYTES ? undefined : clusterBytes
  // In etcd, 0 selects the default quota and a negative value disables the quota.
  const localBytes = Number(override) || DEFAULT_QUOTA_BYTES
  if (clusterBytes === undefined || localBytes < 0 || localBytes >= clusterBytes) return undefined
  throw new JoinError('SettingMismatch', `cannot use --quota-backend-bytes=${override}: the other members use ` +
    `${clusterBytes}, and the whole cluster rejects writes once any member exceeds its quota. Omit the flag`)
}

function inheritTiming ({ values }: ExtraFlags, flag: string, clusterMs: number | undefined): number | undefined {
  const override = values.get(flag)
  if (override === undefined) return clusterMs
  if (clusterMs === undefined || Number(override) === clusterMs) return undefined
  throw new JoinError('SettingMismatch', `cannot use --${flag}=${override}: the other members use ${clusterMs}, ` +
    'so members would disagree on whether the leader is alive. Omit the flag')
}
