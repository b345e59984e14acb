/** Chooses what a restore fences and keeps, and describes that to the operator. These functions perform no I/O. */
import { fallbackValue, filterSettings, isEtcdSettingName } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { formatHosts, formatUrl, urlHost, urlPort } from '../../lib/net.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import type { FenceTarget } from '../../member/fencing/records.ts'
import { listSigners } from '../../pki/trust/trust.ts'
import { chooseCopySettings, COPY_REASONS } from './copy-rules.ts'
import { formatTokenIds } from './kept-tokens.ts'
import { describeRotation } from './rotation.ts'
import type { CaChange, RotationFacts } from './rotation.ts'
import { canFence, compareSurvivors, describeMemberList, listDistinctClusters } from './rules.ts'
import type { RestoreFacts, Survey } from './rules.ts'
import type { RestoreSource } from './source.ts'
import type { SurveyedCluster } from './survey.ts'
import { describeViewerPlan } from './viewer-tokens.ts'
import type { ViewerOutcome } from './viewer-tokens.ts'

export const SET_AGAIN_HINT = 'If the new cluster needs one of them, check its value, and run ' +
  '`lockkeeper settings set NAME=VALUE` after the restore. Do not set the addresses of a cluster that stays in use'

/**
 * Lists the clusters that can be fenced, and the addresses to which the servers will keep sending their notices. A
 * cluster in a rotation is listed once for each of its CAs.
 * @param trustedUrls if set, omits the other peer URLs unless a member responded there. A host that is being locked out
 *   can list any URL.
 */
export function listTargets ({ clusters }: Survey, trustedUrls?: readonly string[]): FenceTarget[] {
  return clusters.flatMap(({ clusterId, ca, peerUrls: listedUrls, servers, running }) => {
    const isRunning = (url: string): boolean => running.some(member => member.url === url)
    const peerUrls = listedUrls.filter(url => trustedUrls === undefined || trustedUrls.includes(url) || isRunning(url))
    // Any etcd client can register a server URL. Unless it served this cluster, use only its port, on a member's host.
    const confirmed = servers.filter(isRunning)
    const ports = new Set(servers.map(urlPort))
    const onMember = peerUrls.slice(0, 1).flatMap(url => [...ports].map(port => formatUrl('https', urlHost(url), port)))
    return listSigners(ca).map(signer => ({ clusterId, ca: signer, peerUrls, servers: [...confirmed, ...onMember] }))
  })
}

/**
 * Returns the settings of the restored cluster.
 * @param ownSettings those of the cluster to which this node belongs. They apply if the source has none.
 */
export function chooseSettings (
  source: Pick<RestoreSource, 'settings' | 'databaseBytes' | 'copyReason'>,
  ownSettings: Settings,
  { hasNewCa, isDrill }: { readonly hasNewCa: boolean, readonly isDrill: boolean }
): Settings {
  const { settings = ownSettings, databaseBytes, copyReason } = source
  const kept = new Map(Object.entries(copyReason === undefined ? settings : chooseCopySettings(settings, ownSettings)))
  for (const name of kept.keys()) {
    // The host that is being locked out could write these. Applications may depend on etcd's flags, so those stay.
    if (hasNewCa && !isEtcdSettingName(name)) kept.delete(name)
  }
  // Otherwise the drill's tokens would point to the original cluster.
  if (isDrill) kept.delete('external-url')
  // A full database would reject the writes of the restore itself. A negative quota is unlimited.
  const quotaBytes = Number(kept.get('quota-backend-bytes') ?? fallbackValue('quota-backend-bytes'))
  if (quotaBytes > 0 && databaseBytes > 0.9 * quotaBytes) kept.set('quota-backend-bytes', String(2 * databaseBytes))
  return filterSettings(Object.fromEntries(kept))
}

export interface RestoreChoices {
  readonly node: string
  readonly peerUrl: string
  /** What runs the member. */
  readonly destination: string
  readonly settings: Settings
  /** The settings of the cluster to which this node belongs until the restore. */
  readonly ownSettings: Settings
  readonly keptTokenIds: readonly string[]
  /** The valid join tokens in the source. Undefined if they are unknown until the data is staged. */
  readonly joinTokenIds: readonly string[] | undefined
  /** It lists no IDs if those are unknown until the data is staged. */
  readonly viewerTokens: ViewerOutcome
  readonly caChange: CaChange
  /** Undefined if they are unknown until the data is staged. */
  readonly rotationFacts: RotationFacts | undefined
  readonly isDrill: boolean
  readonly isForced: boolean
  /** Reports whether the members of a cluster are stopped even if they are serving. */
  readonly stopsServing: (clusterId: string) => boolean
}

type DescribedFacts = RestoreFacts & {
  readonly source: Pick<RestoreSource, 'description' | 'dataLoss' | 'settings' | 'copyReason' | 'revision'>
  /** The revision in the database of the member on this host. */
  readonly diskRevision?: bigint | undefined
}

/** Describes the restore to the operator, one sentence per line. */
export function describeRestore (facts: DescribedFacts, choices: RestoreChoices): string[] {
  const { source, local } = facts
  const lines = [`Restore ${source.description}.`, source.dataLoss, ...describeNewerData(facts)]
  lines.push(...describeCopy(facts, choices), ...describeSurvivors(facts, choices))
  lines.push(`Start a new cluster with ${choices.node} at ${choices.peerUrl} as its only member.`, choices.destination)
  if (local !== undefined) lines.push('Stop the member on this host. Its data is renamed, not deleted.')
  lines.push(...describeFencing(facts, choices))
  lines.push(...describeRotation(choices.caChange, choices.rotationFacts))
  if (choices.caChange === 'replaced') {
    lines.push('Use new CAs, and disable etcd\'s authentication. All members and clients need new certificates.')
  }
  lines.push(...describeSettings(source.settings ?? {}, choices))
  lines.push(...describeTokens(choices))
  lines.push('Bump the revision and mark it compacted, so that watching clients resync.')
  return lines
}

function describeSurvivors (facts: DescribedFacts, { isForced }: RestoreChoices): string[] {
  const { ownRevision = 0n, others } = compareSurvivors(facts)
  if (others.length === 0) return []
  const ahead = isForced ? [] : others.filter(({ revision = 0n }) => revision > ownRevision)
  const refusals = ahead.map(({ url, revision = 0n }) =>
    `Refuse if the data here turns out to lack the writes up to revision ${revision}, which ${url} has.`)
  const hosts = formatHosts(others.map(({ url }) => url))
  return [...refusals, `The WAL on ${hosts} may have later writes, which cannot be seen from here. To compare, run ` +
    'this command there with --dry-run --force. The data with the highest term, and then index, is the newest.']
}

function describeNewerData ({ source, local, diskRevision }: DescribedFacts): string[] {
  const { revision, copyReason, clusterId } = source
  if (copyReason !== undefined || revision === undefined || diskRevision === undefined) return []
  const remedy = 'To keep its writes, use --from-local-data instead of the backup.'
  if (diskRevision > revision) {
    return [`This host's own data is newer (revision ${diskRevision}, against ${revision}). ${remedy}`]
  }
  // A restore raises the revision, so that of another cluster says nothing about its age.
  if (clusterId === undefined || local === undefined || local.clusterId === clusterId) return []
  return [`This host's own data is from cluster ${local.clusterId}, and may be newer. ${remedy}`]
}

function describeTokens ({ keptTokenIds, joinTokenIds, viewerTokens, caChange }: RestoreChoices): string[] {
  const lines = keptTokenIds.length === 0
    ? ['Delete all join tokens and admin tokens.']
    : [`Keep these tokens: ${keptTokenIds.join(', ')}. Delete all other join tokens and admin tokens.`]
  if (keptTokenIds.length > 0 && joinTokenIds === undefined) {
    lines.push('Refuse, and leave the member as it is, if the data turns out to lack a token to keep.')
  }
  const deleted = joinTokenIds?.filter(id => !keptTokenIds.includes(id)) ?? []
  if (deleted.length > 0 && caChange === 'none') {
    lines.push(`Hosts can no longer join with ${formatTokenIds(deleted)}. To keep a token, add --keep-token ID.`)
  }
  return [...lines, describeViewerPlan(viewerTokens, keptTokenIds, caChange)]
}

function describeSettings (sourceSettings: Settings, { settings, ownSettings }: RestoreChoices): string[] {
  const kept = formatSettings(settings)
  const dropped = listDroppedSettings(sourceSettings, settings)
  const ownDropped = listDroppedSettings(ownSettings, settings).filter(setting => !dropped.includes(setting))
  const lines = [kept.length === 0 ? 'Use the default settings.' : `Use these settings: ${kept.join(' ')}`]
  if (dropped.length > 0) lines.push(`Discard these settings of the restored data: ${dropped.join(' ')}`)
  if (ownDropped.length > 0) lines.push(`Discard these settings of this node's cluster: ${ownDropped.join(' ')}`)
  if (dropped.length > 0 || ownDropped.length > 0) lines.push(`${SET_AGAIN_HINT}.`)
  return lines
}

/** Lists the previous settings that the restored cluster does not have with the same value, as `NAME=VALUE`. */
export function listDroppedSettings (previous: Settings, restored: Settings): string[] {
  const kept = formatSettings(restored)
  return formatSettings(previous).filter(setting => !kept.includes(setting))
}

function describeCopy ({ source: { copyReason, cas } }: DescribedFacts, { caChange }: RestoreChoices): string[] {
  if (copyReason === undefined) return []
  const outcome = `The result is a copy, because ${COPY_REASONS[copyReason]}. ` +
    'Do not contact or fence the original cluster.'
  const keepsOwnRotation = caChange === 'rotated' && cas.ca?.replaces === undefined
  const sharesCas = cas.ca !== undefined && caChange !== 'replaced' && !keepsOwnRotation
  if (!sharesCas) return [outcome]
  return [outcome, 'Keep the original\'s CAs, so each cluster accepts the other\'s clients. --new-ca avoids that.']
}

function describeFencing ({ source, clusters }: DescribedFacts, { isDrill, stopsServing }: RestoreChoices): string[] {
  if (isDrill) return ['Do not fence the original cluster. Keep its clients away from this one.']
  const lines = listDistinctClusters(clusters)
    .map(cluster => describeTarget(cluster, stopsServing(cluster.clusterId), canFence(cluster, clusters)))
  if (source.copyReason !== undefined) return lines
  if (source.format !== 'local') lines.push(`${describeMemberList(source)}.`)
  if (source.clusterId === undefined) {
    lines.push('This data does not identify its cluster, so members that are down now will not be fenced.')
  } else if (source.format !== 'local') {
    lines.push('If this backup was restored before, that cluster is fenced only if it uses one of these addresses.')
  }
  return lines
}

/** Says what the restore does to a cluster that it supersedes. */
export function describeTarget (
  { clusterId, peerUrls }: Pick<SurveyedCluster, 'clusterId' | 'peerUrls'>, stopsServing: boolean, hasCaKey = true
): string {
  const members = peerUrls.join(', ')
  if (!hasCaKey) return `Cluster ${clusterId} cannot be fenced without its CA key. First stop: ${members}.`
  const condition = stopsServing ? ', even if it is serving' : ' unless it is serving'
  return `Fence cluster ${clusterId}${condition}: ${members}.`
}

/** Any etcd client can write a setting, and the operator may paste it into a shell. */
function formatSettings (settings: Settings): string[] {
  return Object.entries(settings).map(([name, value]) => `${name}=${quoteShellArg(value)}`)
}
