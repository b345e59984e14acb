import { Command } from 'commander'
import { explainStaleView } from '../../admission/rules/quorum.ts'
import type { ClusterView, StoredSettings } from '../../admission/rules/types.ts'
import { updateSettings } from '../../admission/state/stored-settings.ts'
import { omitUnsafeUrl } from '../../api/tokens/servers.ts'
import { clusterOptions } from '../../config/options.ts'
import {
  etcdMetricsPort, fallbackValue, filterSettings, isEtcdSettingName, isSettingName, METRICS_PORT_SETTING, parseSettings,
  requireSettingName, resolveSettings, RESTART_SETTING_NAMES, SETTING_NAMES
} from '../../config/settings.ts'
import type { SettingName, Settings } from '../../config/settings.ts'
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { isOutcomeUnknown } from '../../lib/etcd.ts'
import { urlPort } from '../../lib/net.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { formatOutput } from '../../lib/sanitize.ts'
import { formatSize } from '../../lib/size.ts'
import { syncMember } from '../../member/sync/sync.ts'
import { readViewOrFail, withCluster, withLongTimeouts } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { diagnoseLostSettings, formatDriftingMembers, readDrift, restartHint } from '../doctor/drift.ts'
import type { Drift } from '../doctor/drift.ts'
import type { LocalNode } from '../node.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { formatColumns } from '../output/columns.ts'
import { printResult } from '../output/result.ts'
import { choosePlatform, remediesFor } from '../platform.ts'
import type { TargetedFlags } from '../target.ts'

const RESTART_NOTE = 'etcd flags take effect when a member restarts.'
const ATTACHED_HINT = 'This applies only to members that Lockkeeper manages, once you restart them, one at a time. ' +
  'Configure the others in the tool that runs them (k0s: spec.storage.etcd.extraArgs).'
const SAN_HINT = 'Each member that Lockkeeper manages adds new names to its certificate within five minutes, ' +
  'without a restart.'
const NO_SPACE_HINT = '. `lockkeeper status` says how to make room. To raise the quota instead, ' +
  'see "The database is full" in docs/runbooks.md'
/** Leaves room for the known settings within the size limit of the stored record. */
const MAX_UNKNOWN_BYTES = 8 * 1024

interface SettingReport {
  readonly name: SettingName
  /** Null if the setting is absent and has no default. In an attached cluster, that includes all etcd flags. */
  readonly value: string | null
  readonly source: 'cluster' | 'default' | 'server option'
  /** The stored value, if it is out of bounds or unsafe in this cluster. */
  readonly ignored: string | null
  readonly drift: Drift | null
}

/** Creates the `lockkeeper settings` command and its subcommands. */
export function settingsCommand (): Command {
  const show = new ActionCommand('show', { dropPrivileges: 'for-target' })
    .summary('show the cluster settings, and the members that do not use them yet')
    .addOption(jsonOption())
    .action(async (flags: TargetedFlags & JsonFlag) => withCluster(flags.target, async cluster => {
      printResult(await reportSettings(cluster), flags, settings => formatSettingsTable(settings, cluster.node))
    }))

  const set = new ActionCommand('set', { dropPrivileges: 'for-target' })
    .summary('change cluster settings')
    .description(`Changes settings for all nodes. Admission settings take effect immediately. ${RESTART_NOTE}`)
    .argument('<name=value...>', `the settings to change: ${SETTING_NAMES.join(', ')}`)
    .addHelpText('after', `
Examples:
  lockkeeper settings set quota-backend-bytes=8589934592
  lockkeeper settings set heartbeat-interval=250 election-timeout=2500
  lockkeeper settings set etcd-san=etcd.example.com,10.0.0.100
  lockkeeper settings set etcd-metrics-port=2381
`)
    .action(async (assignments: readonly string[], flags: TargetedFlags) => {
      const values = Object.fromEntries(assignments.map(parseAssignment))
      await withCluster(flags.target, async cluster => change(cluster, current => ({ ...current, ...values })))
    })

  const unset = new ActionCommand('unset', { dropPrivileges: 'for-target' })
    .summary('reset cluster settings to their defaults')
    .argument('<name...>', 'the settings to reset')
    .action(async (args: readonly string[], flags: TargetedFlags) => {
      const names = new Set<string>(args.map(requireSettingName))
      const omit = (current: Settings): StoredSettings =>
        Object.fromEntries(Object.entries(current).filter(([name]) => !names.has(name)))
      await withCluster(flags.target, async cluster => change(cluster, omit))
    })

  const command = new Command('settings').summary('show and change the settings that all nodes share')
  for (const subcommand of [show, set, unset]) {
    command.addCommand(withOptions(subcommand, clusterOptions()), { isDefault: subcommand === show })
  }
  return command
}

function parseAssignment (text: string): [SettingName, string] {
  const [, name, value] = /^([^=]*)=(.*)$/s.exec(text) ?? []
  if (name === undefined || value === undefined) throw new UsageError(`expected NAME=VALUE, but got ${text}`)
  return [requireSettingName(name), value]
}

async function change (cluster: Cluster, update: (current: Settings) => StoredSettings): Promise<void> {
  const { deps, node } = cluster
  const view = await readViewOrFail(cluster)
  const omitUnsafe = await createUrlFilter(cluster)
  const result = await updateSettings(withLongTimeouts(deps.store), stored => {
    const current = filterSettings(omitUnsafe(stored))
    const updated = parseSettings(update(current))
    checkChange(current, updated, view, node?.standalone === true)
    if (updated['external-url'] !== omitUnsafe(updated)['external-url']) {
      throw new UsageError('cannot set external-url: either the cluster CA does not permit that name, or it also ' +
        'issues etcd\'s certificates, so any member could redirect tokens',
      { hint: 'Pass --external-url to each server instead' })
    }
    // Keep the settings that only a newer version of Lockkeeper knows.
    const unknown = Object.fromEntries(Object.entries(stored).filter(([name]) => !isSettingName(name)))
    return Buffer.byteLength(JSON.stringify(unknown)) > MAX_UNKNOWN_BYTES ? updated : { ...unknown, ...updated }
  }, view.settingsSource.version, describeInvoker())
  if (!result.ok) {
    const { failure } = result
    const hint = isOutcomeUnknown(failure) ? '. Check `lockkeeper settings show`, or repeat this command' : ''
    const remedy = failure.kind === 'no-space' ? NO_SPACE_HINT : hint
    throw new LockkeeperError(`cannot update the settings: ${failure.message}${remedy}`)
  }
  const { before, after } = result.value
  const changed = SETTING_NAMES.filter(name => before[name] !== after[name])
  const lines = changed.map(name => `${name}: ${before[name] ?? 'default'} -> ${after[name] ?? 'default'}`)
  const needsRestart = changed.some(name => RESTART_SETTING_NAMES.includes(name))
  if (needsRestart) lines.push(node?.standalone === true ? describeRestart(node) : ATTACHED_HINT)
  if (changed.includes('etcd-san')) lines.push(SAN_HINT)
  process.stdout.write(`${formatOutput(lines, false, text => text.join('\n') || 'No changes are needed.')}\n`)

  if (node?.memberDir === undefined) return
  // Best effort: a cluster's only member has no peer to fetch the settings from if it restarts before its next sync.
  await syncMember(choosePlatform(node.memberDir)).catch(() => undefined)
}

/** Returns a function that drops a stored external URL if the servers ignore it. */
async function createUrlFilter ({ node, credentials }: Cluster): Promise<(stored: StoredSettings) => StoredSettings> {
  const ca = node?.standalone === true ? await node.readServerCa() ?? '' : ''
  return stored => omitUnsafeUrl(stored, ca, credentials.ca?.toString())
}

/** Rejects changes that are valid in themselves, but not in this cluster. */
function checkChange (current: Settings, updated: Settings, view: ClusterView, isStandalone: boolean): void {
  if (!isStandalone && updated['external-url'] !== undefined && updated['external-url'] !== current['external-url']) {
    throw new UsageError('cannot set external-url in an attached cluster',
      { hint: 'Pass --external-url to each server instead' })
  }
  if (!isStandalone && updated['backup-interval'] !== undefined && current['backup-interval'] === undefined) {
    throw new UsageError('cannot set backup-interval in an attached cluster',
      { hint: 'Schedule backups with cron instead' })
  }
  if (isStandalone && updated['required-access-flags'] !== undefined && !('required-access-flags' in current)) {
    throw new UsageError('cannot set required-access-flags: it applies only to a cluster that another tool has set up')
  }
  if (updated[METRICS_PORT_SETTING] !== current[METRICS_PORT_SETTING]) checkMetricsPort(updated, view)
  const quota = updated['quota-backend-bytes']
  if (quota === current['quota-backend-bytes'] || (quota === undefined && !isStandalone)) return
  const quotaBytes = Number(quota ?? fallbackValue('quota-backend-bytes'))
  const usedBytes = Math.max(...view.members.map(({ status }) => status?.dbSizeBytes ?? 0))
  if (quotaBytes < 0 || quotaBytes > usedBytes) return
  throw new UsageError(`cannot set the quota to ${formatSize(quotaBytes)}: the database already uses ` +
    `${formatSize(usedBytes)}, so etcd would reject all writes`, { hint: 'Shrink it first with `lockkeeper defrag`' })
}

/** etcd starts before its node's server, and would take the port from it. */
function checkMetricsPort (settings: Settings, { members, replicas }: ClusterView): void {
  const port = etcdMetricsPort(settings)
  const memberUrls = members.flatMap(({ peerUrls, clientUrls }) => [...peerUrls, ...clientUrls])
  const urls = [...memberUrls, ...replicas.map(({ address }) => address)]
  const conflict = urls.find(url => URL.canParse(url) && urlPort(url) === port)
  if (conflict === undefined) return
  throw new UsageError(`cannot set ${METRICS_PORT_SETTING}: the cluster uses that port at ${conflict}`,
    { hint: 'Choose another port' })
}

async function reportSettings (cluster: Cluster): Promise<SettingReport[]> {
  const view = await readViewOrFail(cluster)
  if (view.stale) throw new LockkeeperError(`cannot read the settings: ${explainStaleView(view).detail}`)
  const { standalone = false, overrides = {} } = cluster.node ?? {}
  for (const { message, remediation } of diagnoseLostSettings(view.settingsSource, standalone)) {
    process.stderr.write(`warning: ${message} ${remediation}\n`)
  }
  const effective = resolveSettings((await createUrlFilter(cluster))(view.settings), standalone)
  const accepted = filterSettings(view.settings)
  const drift = await readDrift(cluster, view)
  return SETTING_NAMES.map(name => {
    // In an attached cluster, the members' own configuration provides the etcd flags.
    const fallback = standalone || !isEtcdSettingName(name) ? fallbackValue(name) : undefined
    const isAccepted = accepted[name] !== undefined && effective[name] !== undefined
    const source = isAccepted ? 'cluster' : 'default'
    const isOverridden = overrides[name] !== undefined && overrides[name] !== effective[name]
    return {
      name,
      value: overrides[name] ?? effective[name] ?? fallback ?? null,
      source: isOverridden ? 'server option' : source,
      ignored: isAccepted ? null : view.settings[name] ?? null,
      drift: drift.find(({ setting }) => setting === name) ?? null
    }
  })
}

function formatSettingsTable (settings: readonly SettingReport[], node: LocalNode | undefined): string {
  const rows = settings.map(({ name, value, source, drift }) =>
    [name, value ?? '-', source, drift === null ? '' : formatDriftingMembers(drift)])
  const paragraphs = [formatColumns([['SETTING', 'VALUE', 'SOURCE', 'DIFFERS ON'], ...rows])]
  for (const { name, ignored } of settings) {
    if (ignored === null) continue
    const value = JSON.stringify(ignored)
    paragraphs.push(`The stored value ${value} is ignored. To clear it, run \`lockkeeper settings unset ${name}\`.`)
  }
  if (settings.some(({ drift }) => drift !== null)) paragraphs.push(describeRestart(node))
  return paragraphs.join('\n\n')
}

function describeRestart (node: LocalNode | undefined): string {
  const remedies = node?.memberDir === undefined ? undefined : remediesFor(node.memberDir)
  return `${RESTART_NOTE} ${restartHint(remedies)}`
}
