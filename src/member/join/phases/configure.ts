/** The configure phase: builds etcd's final configuration and records that the member is starting. */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { isDeepStrictEqual } from 'node:util'
import {
  CERTIFICATE_RESTRICTIONS, etcdMetricsPort, fallbackValue, METRICS_PORT_SETTING, selectSettings
} from '../../../config/settings.ts'
import type { Settings } from '../../../config/settings.ts'
import { completeAccessFlags, parseListenUrls } from '../../../etcd/access-flags.ts'
import { formatFlags, nameFlags } from '../../../etcd/flags.ts'
import type { EtcdFlags, MemberTls } from '../../../etcd/flags.ts'
import { hasErrorCode } from '../../../lib/errors.ts'
import { isLoopback, urlHost, urlPort } from '../../../lib/net.ts'
import { isValidForHost } from '../../../pki/certificates.ts'
import { readCaExpiry } from '../../certificates/authorities.ts'
import type { EtcdBinary } from '../../etcd/binary.ts'
import {
  buildMemberConfig, describeOpenWildcards, parseExtraFlags, renderFlags, selectOutgoingTls, toLocalUrls
} from '../../etcd/config.ts'
import type { ExtraFlags, MemberConfig } from '../../etcd/config.ts'
import { findMetricsBlocker, listMetricsUrls, METRICS_FLAG, reportMetricsPort } from '../../etcd/metrics-port.ts'
import { isListening, toLocalPeerUrl, toPeerAddress } from '../../etcd/urls.ts'
import { readClusterCache, selectSharedFlags } from '../../state/cluster-cache.ts'
import type { MemberDir } from '../../state/directory.ts'
import { diffFlags, readEnvFile } from '../../state/env-file.ts'
import { changeBetween, isActive, updateMember } from '../../state/member-file.ts'
import type { AdmittedMember, MemberChange } from '../../state/member-file.ts'
import { ignoreUnreadableData } from '../../storage/data-file.ts'
import { readDatabaseSize } from '../../storage/database.ts'
import { databasePath } from '../../storage/local-member.ts'
import type { JoinContext, Membership } from '../context.ts'
import type { PreparedMember } from '../runners/runner.ts'

/** Builds the member's configuration and writes its state file. From then on, missing etcd data counts as data loss. */
export async function configureMember (
  context: JoinContext, membership: Membership, tls: MemberTls | undefined, binary: EtcdBinary
): Promise<PreparedMember> {
  const { memberDir, runner } = context
  const state = await runner.prepareState(membership.member)
  const { settings } = await readClusterCache(memberDir)
  const sharedFlags = await chooseSharedFlags(context, state, settings)
  const { initialCluster } = membership
  const extraFlags = keepRestrictions(context, state)
  const required = buildMemberConfig({ memberDir, extraFlags }, state, tls, { sharedFlags, initialCluster })
  const desired = { ...required, listenMetricsUrls: await chooseMetricsUrls(context, state, required, settings) }
  const lastGood = await findFallback(memberDir, state, desired)
  const config = lastGood === undefined ? desired : await buildFallbackConfig(context, state, lastGood)
  warnIfBehindNat(context, state)
  // A join and an adoption refuse this. A member that Lockkeeper already runs must start.
  const exposure = describeOpenWildcards(config)
  if (exposure !== undefined) context.onEvent({ kind: 'warning', code: 'AccessFlagsDiffer', message: exposure })

  const runningCaExpiry = state.standalone === true ? await readCaExpiry(memberDir) : undefined
  const etcd = await chooseLocalAccess(state, config, tls)
  const start = { isFallback: lastGood !== undefined, ownFlags: extraFlags }
  const member = toStartingMember({ ...state, runningCaExpiry, etcd }, config, start)
  const change = changeBetween(membership.stored, member)
  const isSaved = await saveStartingMember(memberDir, change, { hasStartedBefore: isActive(state) })
  return { member, config, binary, unsavedChange: isSaved ? undefined : change }
}

/** Returns the etcd flags that the member takes from its copy of the cluster settings. */
async function chooseSharedFlags (context: JoinContext, state: AdmittedMember, settings: Settings): Promise<Settings> {
  const requested = selectSharedFlags(state, settings, Object.fromEntries(context.extraFlags.values))
  return keepSufficientQuota(context, state, requested)
}

/** Returns the URLs of the cluster's metrics port, unless the member has its own, or could not start with them. */
async function chooseMetricsUrls (
  context: JoinContext, state: AdmittedMember, config: MemberConfig, settings: Settings
): Promise<string[] | undefined> {
  const port = etcdMetricsPort(settings)
  if (port === undefined || config.extraFlags.values.has(METRICS_FLAG)) return undefined
  const urls = listMetricsUrls(config, port)
  return urls.length > 0 && await canServeMetrics(context, state, config, urls) ? urls : undefined
}

/** etcd exits if it cannot bind its metrics port, so the member starts without one instead, and warns. */
async function canServeMetrics (
  { onEvent }: JoinContext, state: AdmittedMember, config: MemberConfig, urls: readonly string[]
): Promise<boolean> {
  const blocker = await findMetricsBlocker(config, urls)
  if (blocker === undefined) return true
  // A service's configuration can be written again while its etcd runs, and has the port itself.
  const hasSamePort = state.runningFlags?.[METRICS_PORT_SETTING] === String(urlPort(urls[0] ?? ''))
  if (hasSamePort && await isListening(toLocalPeerUrl(state))) return true
  const message = `starting etcd without its metrics port: ${blocker}. Free the port, or change the setting ` +
    `${METRICS_PORT_SETTING}, and then restart this member`
  onEvent({ kind: 'warning', code: 'OptionIgnored', message })
  return false
}

/**
 * Returns the operator's flags, and those with which the member last rejected certificates. A restart has no preflight,
 * and a typed command may lack them. A service has stored flags, so one that is missing there was removed on purpose.
 */
function keepRestrictions (
  { extraFlags, etcdEnvFile, onEvent }: JoinContext, { runningFlags = {} }: AdmittedMember
): ExtraFlags {
  if (etcdEnvFile !== undefined) return extraFlags
  const kept = new Map(CERTIFICATE_RESTRICTIONS.flatMap(name => {
    const value = runningFlags[name] ?? ''
    // Without its revocation list, etcd would reject every connection.
    const isUsable = value !== '' && (!name.endsWith('-file') || existsSync(value))
    return isUsable && !extraFlags.values.has(name) ? [[name, value] as const] : []
  }))
  if (kept.size === 0) return extraFlags
  const message = `keeping ${nameFlags([...kept.keys()])} from the last start. To drop a flag, give it an empty value`
  onEvent({ kind: 'warning', code: 'AccessFlagsDiffer', message })
  return parseExtraFlags([...formatFlags(kept), ...extraFlags.args])
}

/** Warns until etcd has started once. */
function warnIfBehindNat (context: JoinContext, { isBehindNat, peerUrl }: AdmittedMember): void {
  const { memberDir, extraFlags, onEvent } = context
  if (isBehindNat !== true || existsSync(memberDir.lastGoodFile)) return
  const effect = extraFlags.values.has('listen-peer-urls') ? '' : ', so etcd listens on all interfaces'
  const message = `this host does not have the address in ${peerUrl}${effect}. ` +
    'Unless NAT forwards that address to this host, correct --peer-url'
  onEvent({ kind: 'warning', code: 'AddressNotLocal', message })
}

/** Returns how this host's processes connect to its etcd. Either port may lack a CA or a certificate. */
async function chooseLocalAccess (
  { clientUrl }: AdmittedMember, config: MemberConfig, tls: MemberTls | undefined
): Promise<AdmittedMember['etcd']> {
  const { advertiseClientUrls, clientTls, peerTls } = config
  const endpoint = await findLoopbackEndpoint(config) ?? advertiseClientUrls[0] ?? clientUrl
  const { cert, key } = selectOutgoingTls(renderFlags(config), peerTls.cert === undefined ? 'client' : 'peer')
  return { endpoint, ca: clientTls.ca ?? peerTls.ca ?? tls?.ca, cert, key }
}

/** Returns the state of a member whose etcd is about to start with `config`. */
function toStartingMember (
  state: AdmittedMember, config: MemberConfig,
  { isFallback, ownFlags }: { readonly isFallback: boolean, readonly ownFlags: ExtraFlags }
): AdmittedMember {
  const advertisedUrl = config.advertiseClientUrls[0] ?? state.clientUrl
  const flags = renderFlags(config)
  const accessFlags = state.standalone === true ? {} : completeAccessFlags(flags)
  const member: AdmittedMember = {
    ...state,
    phase: state.phase === 'joined' ? 'joined' : 'started',
    runningFlags: { ...selectSettings(flags), ...reportMetricsPort(ownFlags, flags.get(METRICS_FLAG)), ...accessFlags },
    failedFlags: isFallback ? state.failedFlags : undefined,
    hasFallenBack: isFallback ? true : undefined
  }
  if (config.peerUrl === state.peerUrl) return member
  // A fallback undoes a move.
  return { ...member, ...toPeerAddress(config.peerUrl), clientUrl: advertisedUrl }
}

/** Returns false if the member starts without its state having been saved. */
async function saveStartingMember (
  memberDir: MemberDir, change: MemberChange, { hasStartedBefore }: { readonly hasStartedBefore: boolean }
): Promise<boolean> {
  try {
    await updateMember(memberDir, change)
    return true
  } catch (error) {
    // etcd preallocates its files, so an existing member may run on a full disk, or beside a suspended command.
    if (hasStartedBefore && hasErrorCode(error, 'ENOSPC', 'EDQUOT', 'DataDirLocked')) return false
    throw error
  }
}

/** Returns etcd's client URL on loopback, if it has one and its certificate is valid there. */
async function findLoopbackEndpoint ({ listenClientUrls, clientTls }: MemberConfig): Promise<string | undefined> {
  const [url] = toLocalUrls(listenClientUrls)
  if (url === undefined || !isLoopback(urlHost(url))) return undefined
  if (url.startsWith('http:')) return url
  if (clientTls.cert === undefined) return undefined
  try {
    return isValidForHost(await readFile(clientTls.cert, 'utf8'), urlHost(url)) ? url : undefined
  } catch {
    return undefined // etcd reports an unusable certificate.
  }
}

/**
 * Keeps the previous quota if a lower one is too small for the database. The resulting NOSPACE alarm would block all
 * writes in the cluster, including the one that corrects the setting.
 */
async function keepSufficientQuota (
  { memberDir, onEvent }: JoinContext, { runningFlags, databaseBytes = 0 }: AdmittedMember, flags: Settings
): Promise<Settings> {
  const name = 'quota-backend-bytes'
  const previous = runningFlags?.[name] ?? fallbackValue(name) ?? ''
  const quotaBytes = Number(flags[name] ?? fallbackValue(name))
  const path = databasePath(memberDir.findEtcdDir())
  const sizeBytes = await readDatabaseSize(path).catch(ignoreUnreadableData) ?? databaseBytes
  // A negative quota is unlimited.
  const previousBytes = Number(previous) < 0 ? Infinity : Number(previous)
  const isLowered = quotaBytes > 0 && quotaBytes < previousBytes
  const isSufficient = quotaBytes > sizeBytes
  if (!isLowered || isSufficient) return flags
  const message = `ignoring ${name}=${quotaBytes}, which the database exceeds. Change it with \`lockkeeper settings\``
  onEvent({ kind: 'warning', code: 'OptionIgnored', message })
  return { ...flags, [name]: previous }
}

/**
 * Returns the last flags that worked, if the previous start failed with the desired ones. The start after that tries
 * them again, because the failure may have had another cause.
 */
async function findFallback (
  memberDir: MemberDir, { failedFlags, hasFallenBack, peerUrl, movedFrom }: AdmittedMember, desired: MemberConfig
): Promise<EtcdFlags | undefined> {
  if (failedFlags === undefined || hasFallenBack === true) return undefined
  const lastGood = await readEnvFile(memberDir.lastGoodFile)
  if (lastGood === undefined) return undefined
  // Once the cluster has learned of a move, the peers no longer dial the old URL.
  const hasSettledUrl = lastGood.get('initial-advertise-peer-urls') === (movedFrom ?? peerUrl)
  if (!hasSettledUrl) return undefined
  const isSameChange = isDeepStrictEqual(diffFlags(lastGood, renderFlags(desired)), failedFlags)
  return isSameChange ? lastGood : undefined
}

async function buildFallbackConfig (
  context: JoinContext, member: AdmittedMember, lastGood: EtcdFlags
): Promise<MemberConfig> {
  const peerUrl = lastGood.get('initial-advertise-peer-urls') ?? member.peerUrl
  function build (values: EtcdFlags): MemberConfig {
    const extraFlags = { args: formatFlags(values), values }
    return buildMemberConfig({ memberDir: context.memberDir, extraFlags }, { ...member, peerUrl }, undefined)
  }
  const config = build(lastGood)
  if (await canServeMetrics(context, member, config, parseListenUrls(lastGood.get(METRICS_FLAG) ?? ''))) return config
  return build(new Map([...lastGood].filter(([name]) => name !== METRICS_FLAG)))
}
