/** Checks that this host's clock, etcd version and etcd settings are compatible with the cluster. */
import { completeEtcdSettings, pickEtcdSettings, QUOTA_FLAG } from '../../../config/settings.ts'
import type { EtcdSettingName, Settings } from '../../../config/settings.ts'
import { formatMinorVersion, formatVersion, parseVersion, supportsLearners } from '../../../etcd/version.ts'
import type { EtcdVersion } from '../../../etcd/version.ts'
import { CLOCK_SKEW_MS } from '../../../pki/validity.ts'
import type { ApiResponse } from '../../api/client.ts'
import type { DryRunBody } from '../../api/response-schemas.ts'
import { JoinError } from '../../errors.ts'
import type { ExtraFlags } from '../../etcd/config.ts'
import type { JoinEvent } from '../../events.ts'
import type { Remedies } from '../../remedies.ts'
import { selectSharedFlags } from '../../state/cluster-cache.ts'
import { decideQuota } from './quota.ts'

/**
 * Compares this host with the cluster that a dry run describes.
 * @throws JoinError if a difference would harm this member or the cluster
 */
export function checkCompatibility (
  dryRun: ApiResponse<DryRunBody>, localVersion: EtcdVersion, extraFlags: ExtraFlags, remedies: Remedies
): void {
  const { etcd = {}, standalone, settings = {} } = dryRun.body
  checkClockSkew(dryRun.clockOffsetMs)
  checkVersion(localVersion, etcd.versions ?? [], remedies)
  const inheritedFlags = pickEtcdSettings(etcd.flags ?? {})
  const known = selectSharedFlags({ standalone, inheritedFlags }, settings)
  const unsupported = standalone === true ? undefined : explainUnsupportedFlags(inheritedFlags, settings, extraFlags)
  if (unsupported !== undefined) throw new JoinError('SettingMismatch', `cannot join: ${unsupported}`)
  const clusterFlags = standalone === true ? completeEtcdSettings(known) : { ...inheritedFlags, ...known }
  // Under an alarm, no host can join, and the remedy changes the size of the database or the quota.
  const dbSizeBytes = dryRun.body.reason === 'Alarm' ? 0 : etcd.dbSize ?? 0
  const ownQuota = extraFlags.values.get(QUOTA_FLAG)
  const quota = decideQuota({ ownQuota, clusterQuota: clusterFlags[QUOTA_FLAG], dbSizeBytes })
  if (quota.kind === 'refuse') throw new JoinError(quota.code, `cannot join: ${quota.message}`)
  for (const flag of ['heartbeat-interval', 'election-timeout'] as const) checkTiming(extraFlags, clusterFlags, flag)
}

/** Returns a message with a remedy if the other members run with flags that are out of bounds, and not inherited. */
export function explainUnsupportedFlags (
  inheritedFlags: Settings, settings: Readonly<Record<string, unknown>>, { values }: ExtraFlags
): string | undefined {
  const applied = selectSharedFlags({ inheritedFlags }, settings)
  const flags = Object.entries(inheritedFlags).filter(([name]) => !(name in applied) && !values.has(name))
  if (flags.length === 0) return undefined
  return 'the other members use etcd flags that are outside the range that Lockkeeper applies by itself. ' +
    `To use them on this member too, append: -- ${flags.map(([name, value]) => `--${name}=${value}`).join(' ')}`
}

/**
 * Returns a warning about the flags that a member of an attached cluster cannot inherit, if there are any.
 * @param unknownFlags the flags that the other members do not expose
 * @param settings the cluster settings, which make up for them
 */
export function findInheritanceWarning (
  unknownFlags: readonly string[], settings: object, { values }: ExtraFlags
): JoinEvent | undefined {
  const missing = unknownFlags.filter(name => !(name in settings) && !values.has(name))
  if (missing.length === 0) return undefined
  return {
    kind: 'warning',
    code: 'SettingsUnknown',
    message: 'cannot read these etcd flags from the other members, so this member uses etcd\'s defaults: ' +
      `${missing.join(', ')}. If the other members set any of them, ` +
      'run `lockkeeper settings set NAME=VALUE` and restart this member'
  }
}

/** With too much skew, the host whose clock is behind would reject new certificates as not yet valid. */
function checkClockSkew (offsetMs: number): void {
  if (Math.abs(offsetMs) <= CLOCK_SKEW_MS) return
  const skew = `${Math.round(Math.abs(offsetMs) / 60_000)} minutes ${offsetMs > 0 ? 'behind' : 'ahead of'}`
  throw new JoinError('ClockSkew', `cannot join: this host's clock is ${skew} the server's`,
    { hint: 'Synchronize both clocks, for example with `timedatectl set-ntp true`' })
}

/** etcd can join only a cluster that runs the same or the previous minor version. */
function checkVersion (local: EtcdVersion, memberVersions: readonly string[], remedies: Remedies): void {
  const [oldest] = memberVersions.flatMap(text => parseVersion(text) ?? []).sort((a, b) => a.compare(b))
  if (oldest === undefined) return
  if (supportsLearners(formatVersion(oldest)) === false) {
    throw new JoinError('VersionMismatch', `cannot join: the cluster runs etcd ${formatVersion(oldest)}, which has ` +
      'no learners', { hint: 'Upgrade every member to etcd 3.4 or later' })
  }
  const minorsAhead = local.major === oldest.major ? local.minor - oldest.minor : Infinity
  if (minorsAhead === 0 || minorsAhead === 1) return
  throw new JoinError('VersionMismatch', `etcd ${formatVersion(local)} cannot join a cluster that runs etcd ` +
    formatVersion(oldest), {
    hint: `To join, ${remedies.useEtcd(formatMinorVersion(oldest))}. During a downgrade, no version can join, so ` +
      'first finish or cancel it'
  })
}

function checkTiming ({ values }: ExtraFlags, cluster: Settings, flag: EtcdSettingName): void {
  const override = values.get(flag)
  const clusterMs = cluster[flag]
  if (override === undefined || clusterMs === undefined || Number(override) === Number(clusterMs)) return
  throw new JoinError('SettingMismatch', `cannot use --${flag}=${override}: the other members use ${clusterMs}, so ` +
    'members would disagree on whether the leader is alive', { hint: 'Omit the flag' })
}
