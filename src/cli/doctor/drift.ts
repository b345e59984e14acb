/** Detects members whose etcd flags differ from the cluster settings, or from each other. */
import { displayName } from '../../admission/rules/quorum.ts'
import type { ClusterView, SettingsDecision } from '../../admission/rules/types.ts'
import { readFlagReports } from '../../admission/state/stored-settings.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import {
  fallbackValue, filterSettings, isEtcdSettingName, METRICS_PORT_SETTING, pickEtcdSettings, resolveSettings,
  RESTART_SETTING_NAMES, SETTING_NAMES
} from '../../config/settings.ts'
import type { SettingName, Settings } from '../../config/settings.ts'
import { readLocalSettings } from '../../etcd/local/processes.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { fetchSettings } from '../../etcd/probe/member-settings.ts'
import { hexId, listLocalUrls } from '../../lib/etcd.ts'
import { isSocketUrl } from '../../lib/net.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { Remedies } from '../../member/remedies.ts'
import type { DoctorContext } from './context.ts'

interface MemberFlags {
  readonly name: string
  /** The flags that the member's etcd is known to be running with. */
  readonly flags: Settings
}

export interface Drift {
  readonly setting: SettingName
  /** Undefined if the cluster has no such setting, in which case the members differ from each other. */
  readonly expected: string | undefined
  /** The members that deviate from `expected`, or all members with a known value if nothing is expected. */
  readonly members: ReadonlyArray<{ readonly name: string, readonly value: string }>
}

/**
 * Compares the members' flags with the cluster settings. The flags come from the members' own reports, from their
 * client ports, and from local processes. This may change the effective user, so it must not overlap with file reads.
 */
export async function readDrift ({ deps, credentials, node }: DoctorContext, view: ClusterView): Promise<Drift[]> {
  const isStandalone = node?.standalone === true
  // The members may be running with newer settings than this host knows, and must not be restarted out of them.
  if (diagnoseLostSettings(view.settingsSource, isStandalone).length > 0) return []
  const reports = await readFlagReports(deps.store, view.members.map(({ id }) => hexId(id)))
  const local = await readLocalSettings(view)
  const client = createEtcdHttpClient(credentials, listLocalUrls(view.members))
  try {
    const members = await Promise.all(view.members.map(async member => {
      // All k0s members advertise the same client URL. Only a Status response proves that the URL reaches this member.
      const clientUrl = member.clientUrls.find(url => !isSocketUrl(url)) ?? member.localUrl ?? ''
      const exposed = member.status && await fetchSettings(client, clientUrl, READ_TIMEOUT_MS)
      // A member that is down takes the current settings when it starts.
      const reported = reports.ok && member.alive ? reports.value.get(hexId(member.id)) : undefined
      const flags = pickEtcdSettings({ ...reported, ...local.get(member.id)?.settings, ...exposed?.flags })
      const metricsPort = filterSettings({ [METRICS_PORT_SETTING]: reported?.[METRICS_PORT_SETTING] })
      return { name: displayName(view, member), flags: { ...flags, ...metricsPort } }
    }))
    return findDrift(resolveSettings(view.settings, isStandalone), isStandalone, members)
  } finally {
    client.close()
  }
}

/**
 * Compares the members' flags with the cluster settings.
 * @param isStandalone if set, an absent setting means that etcd's default is expected
 */
export function findDrift (settings: Settings, isStandalone: boolean, members: readonly MemberFlags[]): Drift[] {
  return RESTART_SETTING_NAMES.flatMap(setting => {
    const hasDefault = isStandalone || !isEtcdSettingName(setting)
    const expected = settings[setting] ?? (hasDefault ? fallbackValue(setting) : undefined)
    const known = members.flatMap(({ name, flags: { [setting]: value } }) => value === undefined ? [] : { name, value })
    const deviating = known.filter(({ value }) => value !== expected)
    const hasDrift = expected === undefined ? new Set(known.map(({ value }) => value)).size > 1 : deviating.length > 0
    return hasDrift ? { setting, expected, members: deviating } : []
  })
}

/** Formats the members of a drift, such as "m1 (100), m2 (250)". */
export function formatDriftingMembers ({ members }: Drift): string {
  return members.map(({ name, value }) => `${name} (${value})`).join(', ')
}

/**
 * Converts drift into findings.
 * @param remedies undefined if this host has no member
 */
export function diagnoseDrift (drift: readonly Drift[], remedies?: Remedies): Finding[] {
  return drift.map(entry => {
    const { setting, expected } = entry
    const opensPort = setting === METRICS_PORT_SETTING && expected !== fallbackValue(setting)
    const lastResort = opensPort
      ? 'If the difference remains, check whether another program has that port on the member\'s host.'
      : 'If the difference remains, or another tool runs the member, correct the flag in its configuration.'
    const restart = `${restartHint(remedies)} ${lastResort}`
    const members = formatDriftingMembers(entry)
    return expected === undefined
      ? createFinding('SettingDrift', `The members run with different values of --${setting}: ${members}.`,
          `Choose one with \`lockkeeper settings set ${setting}=VALUE\`. ${restart}`)
      : createFinding('SettingDrift',
          `The cluster setting ${setting} is ${expected}, but is not in effect on ${members}.`, restart)
  })
}

/** Reports that etcd has lost the settings. A standalone cluster stores them from the start, even if they are empty. */
export function diagnoseLostSettings ({ kind }: SettingsDecision, isStandalone: boolean): Finding[] {
  const cause = 'An etcd client has deleted or damaged the cluster settings'
  if (kind === 'lost') {
    return [createFinding(
      'SettingsLost',
      `${cause}. This host's copy stays in force.`,
      'A running server writes them back once etcd accepts writes. On a member, so does `lockkeeper member sync`.',
      'warning'
    )]
  }
  if (kind === 'stored' || !isStandalone) return []
  return [createFinding('SettingsLost', `${cause}, and this host has no copy.`,
    'Run `lockkeeper member sync` on another node. If none has a copy, use `lockkeeper settings set` or `unset`.')]
}

/** Reports options of the local server that hide a cluster setting. */
export function diagnoseOverrides (settings: Settings, overrides: Settings): Finding[] {
  return SETTING_NAMES.flatMap(name => {
    const override = overrides[name]
    const value = settings[name]
    if (override === undefined || value === undefined || override === value) return []
    return createFinding('SettingOverridden',
      `This host's server runs with --${name}=${override}, but the cluster setting is ${value}.`)
  })
}

/** Returns a sentence on how to apply changed etcd flags, with its period. */
export function restartHint (remedies: Remedies | undefined): string {
  return remedies === undefined
    ? 'Restart the members one at a time.'
    : `Restart the members: ${remedies.restartMembers}.`
}
