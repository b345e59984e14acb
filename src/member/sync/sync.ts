/**
 * The periodic upkeep of a member: caches the cluster settings and the server list, installs renewed CAs, renews the
 * certificate, and publishes the member's etcd flags and any new address. None of this restarts etcd.
 */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { readClusterConfig, repairSettings, reportFlags } from '../../admission/state/stored-settings.ts'
import {
  completeEtcdSettings, ETCD_SETTING_NAMES, etcdMetricsPort, filterSettings, METRICS_PORT_SETTING, pickEtcdSettings
} from '../../config/settings.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import { systemClock } from '../../lib/clock.ts'
import { errorMessage } from '../../lib/errors.ts'
import { hexId } from '../../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { trustedCaFile } from '../../pki/trust/layout.ts'
import { hasRotationRecord } from '../../pki/trust/rotation-record.ts'
import { isRenewalOverdue, readValidity } from '../../pki/validity.ts'
import type { Validity } from '../../pki/validity.ts'
import { CA_EXPIRY_FIELD, describeCaExpiry, readCaExpiry, readMemberCas, syncCas } from '../certificates/authorities.ts'
import { renewCertificate } from '../certificates/renewal.ts'
import { JoinError } from '../errors.ts'
import { withMemberEtcd } from '../etcd/access.ts'
import type { ExtraFlags } from '../etcd/config.ts'
import { isMetricsPortPending } from '../etcd/metrics-port.ts'
import type { JoinEventListener } from '../events.ts'
import { pollAndEnforceFence } from '../fencing/check.ts'
import { fencedError } from '../fencing/fence.ts'
import { recordQuorum } from '../fencing/files.ts'
import { syncFenceState } from '../fencing/state.ts'
import { assessAddresses } from '../identity/address-probe.ts'
import type { Platform } from '../platform.ts'
import { settleRotation } from '../rotation/progress.ts'
import { READINESS_FIELD, reportReadiness } from '../rotation/report.ts'
import { readSettingsCopy, refreshClusterCache, selectSharedFlags } from '../state/cluster-cache.ts'
import type { MemberDir } from '../state/directory.ts'
import { isActive, readMemberFile, updateMember } from '../state/member-file.ts'
import type { ActiveMember } from '../state/member-file.ts'
import { updateRotation } from '../state/rotation-file.ts'
import {
  MIN_SYNC_INTERVAL_MS, nextSyncDelayMs, SCHEDULE_FILE, scheduleSync, SYNC_INTERVAL_MS, waitUntilDue
} from './schedule.ts'

const UPDATE_TIMEOUT_MS = 5_000

interface SyncResult {
  readonly node: string
  /** Set if the cache could not be updated from the local etcd. */
  readonly etcdError: string | undefined
  /** True if the cause of `etcdError` is an attached cluster's authentication, for which members have no login. */
  readonly lacksLogin: boolean
  /** Set if the certificate is due for renewal but could not be renewed. */
  readonly renewalError: string | undefined
  /** Undefined if the member's certificate is not managed by Lockkeeper. */
  readonly certificate: Validity | undefined
}

/**
 * Syncs a member once, and schedules the next sync. Safe to run concurrently with the joiner and with other syncs.
 * @throws JoinError if the directory has no member, or its member has left the cluster or is fenced
 */
export async function syncMember (platform: Platform): Promise<SyncResult> {
  const { memberDir } = platform
  // Best effort, because the disk may be full.
  await updateRotation(memberDir).catch(() => undefined)
  const member = await readMemberFile(memberDir)
  if (!isActive(member)) {
    await scheduleSync(memberDir, SYNC_INTERVAL_MS)
    throw new JoinError('MemberNotFound', `cannot sync: no active member found in ${memberDir.path}`)
  }
  // This is how a member without a server learns that it was superseded. A failure must not prevent the renewal.
  const decision = await pollAndEnforceFence(memberDir, member).catch(() => undefined)
  if (decision?.kind === 'stop') {
    await scheduleSync(memberDir, SYNC_INTERVAL_MS)
    throw await fencedError(platform, member, decision.fence.notice)
  }

  const previousCertificates = await readCertificates(memberDir)
  const startedAtMs = Date.now()
  let exchange = await syncWithEtcd(memberDir, member)
  const { certificate, renewalError } = await renewIfManaged(platform, member)
  // etcd may have rejected the previous certificate, and a rotation reports only new ones.
  const needsNewCertificates = exchange.etcdError !== undefined || hasRotationRecord(memberDir)
  const shouldRetry = needsNewCertificates && await readCertificates(memberDir) !== previousCertificates
  if (shouldRetry) exchange = await syncWithEtcd(memberDir, member)

  // Every start is followed by a sync, as soon as etcd is ready. Best effort, because the disk may be full.
  const hadQuorum = member.standalone === true && exchange.isPublished
  if (hadQuorum) await recordQuorum(memberDir, member, startedAtMs).catch(() => undefined)

  const lacksLogin = exchange.isDenied === true && member.standalone !== true
  // Without a server, only a sync ends the member's part in a rotation, and erases the old keys.
  const isComplete = (exchange.isPublished || lacksLogin) && renewalError === undefined && !hasRotationRecord(memberDir)
  await scheduleSync(memberDir, nextSyncDelayMs(isComplete, certificate))
  return { node: member.node, etcdError: exchange.etcdError, lacksLogin, renewalError, certificate }
}

/** Returns the text of both certificates, without any that is missing or unreadable. */
async function readCertificates (memberDir: MemberDir): Promise<string> {
  const files = [memberDir.leafFiles(), memberDir.leafFiles('client')]
  return (await Promise.all(files.map(async ({ cert }) => readFile(cert, 'utf8').catch(() => '')))).join()
}

/** Renews the member's certificates if Lockkeeper manages them, and they are due. */
async function renewIfManaged (
  platform: Platform, member: ActiveMember
): Promise<Pick<SyncResult, 'certificate' | 'renewalError'>> {
  const { memberDir } = platform
  const { cert: certFile } = memberDir.leafFiles()
  const isManaged = member.etcd.cert === certFile || existsSync(certFile)
  if (!isManaged) return { certificate: undefined, renewalError: undefined }
  const trigger = existsSync(memberDir.join(SCHEDULE_FILE)) ? 'periodic' : 'first-sync'
  const failure = await renewCertificate(platform, member, trigger, assessAddresses)
  const renewalError = failure?.message ?? await explainExpiringCa(memberDir, member)
  return { certificate: await readEarliestValidity(memberDir), renewalError }
}

/** No certificate outlives its CA, so a renewal does nothing once that is about to expire. */
async function explainExpiringCa (memberDir: MemberDir, { standalone }: ActiveMember): Promise<string | undefined> {
  const nowMs = Date.now()
  // In an attached cluster, the CA that verifies the servers belongs to the tool that runs etcd, so it is not checked.
  const cas = (await readMemberCas(memberDir)).filter(({ name }) => standalone === true || name === 'etcd CA')
  const ca = cas.find(({ cert }) => isRenewalOverdue(readValidity(cert), nowMs))
  if (ca === undefined) return undefined
  const remedy = standalone === true
    ? 'Run `lockkeeper cert renew-ca`'
    : `Renew it with the tool that runs etcd, copy it to ${trustedCaFile(memberDir)}, and restart this member`
  return `cannot extend the certificates: the ${describeCaExpiry(ca, nowMs)}. ${remedy}`
}

/** Reports whether etcd has to restart, because it has loaded a CA that was renewed since. */
export async function isCaRestartPending (memberDir: MemberDir, { runningCaExpiry }: ActiveMember): Promise<boolean> {
  const caExpiry = await readCaExpiry(memberDir)
  return runningCaExpiry !== undefined && caExpiry !== undefined && caExpiry > runningCaExpiry
}

/** The outcome of {@link syncWithEtcd}. */
interface Exchange {
  readonly etcdError?: string
  readonly isDenied?: boolean
  /** Whether the cluster now has the member's peer URL and flags. */
  readonly isPublished: boolean
}

/**
 * Updates the member's copies of the cluster's state, and then publishes its own. Never throws: a problem with etcd or
 * with the cache must not prevent the renewal, which may be what repairs it.
 */
async function syncWithEtcd (memberDir: MemberDir, member: ActiveMember): Promise<Exchange> {
  try {
    return await withMemberEtcd(member, async (etcd): Promise<Exchange> => {
      const refreshed = await refreshClusterCache(memberDir, member, etcd, READ_TIMEOUT_MS)
      if (!refreshed.ok) {
        const { kind, message } = refreshed.failure
        return { etcdError: message, isDenied: kind === 'auth', isPublished: false }
      }
      await syncFenceState(memberDir, member, etcd.store)
      // If this fails, the next sync retries.
      if (member.standalone === true) {
        await settleRotation(memberDir, member, etcd).catch(() => undefined)
        await syncCas(memberDir, etcd.store)
      }
      const { settingsSource } = refreshed.value
      // If this fails, the copy stays in force, `doctor` reports the loss, and the next sync retries.
      if (settingsSource.kind === 'lost') await repairSettings(etcd.store, settingsSource.version)
      return { isPublished: await publishMember(memberDir, member, etcd) }
    })
  } catch (error) {
    return { etcdError: errorMessage(error), isPublished: false }
  }
}

/** Publishes the member's new peer URL, if any, and its flags. Returns false unless it is a voter with quorum. */
async function publishMember (memberDir: MemberDir, member: ActiveMember, etcd: EtcdConnection): Promise<boolean> {
  const { memberId, peerUrl, previousPeerUrl, runningFlags, runningCaExpiry } = member
  const list = await etcd.membership.readLocal({ timeoutMs: READ_TIMEOUT_MS })
  if (!list.ok) return false
  const { members } = list.value
  const self = members.find(({ id }) => hexId(id) === memberId)
  // Before etcd 3.5.31 and 3.6.12, updating a learner's peer URL corrupts its role (etcd #21694).
  if (self === undefined || self.isLearner) return false

  // Only the URL from before a move is replaced. Any other was set by an operator.
  const isMovePending = previousPeerUrl !== undefined && self.peerUrls.includes(previousPeerUrl)
  if (isMovePending) {
    // The operator may have moved the member elsewhere since this sync read the file.
    const current = await readMemberFile(memberDir)
    if (current?.peerUrl !== peerUrl) return false
    const request = { ID: self.id, peerURLs: [peerUrl] }
    const updated = await etcd.client.unary('Cluster.MemberUpdate', request, { timeoutMs: UPDATE_TIMEOUT_MS })
    if (!updated.ok) return false
  }
  await forgetMove(memberDir, peerUrl)

  const report = {
    ...runningFlags,
    ...runningCaExpiry !== undefined && { [CA_EXPIRY_FIELD]: runningCaExpiry },
    ...member.standalone === true && { [READINESS_FIELD]: await reportReadiness(memberDir) }
  }
  const reported = await reportFlags(etcd.store, memberId, report, members.map(({ id }) => hexId(id)))
  return reported.ok
}

/** Forgets a published move, so that it cannot undo a later `etcdctl member update`. */
async function forgetMove (memberDir: MemberDir, publishedUrl: string): Promise<void> {
  await updateMember(memberDir, current => {
    if (current?.previousPeerUrl === undefined || current.peerUrl !== publishedUrl) return undefined
    return { ...current, previousPeerUrl: undefined, movedFrom: undefined }
  })
}

/** Returns the validity of the member's certificate that expires first. */
async function readEarliestValidity (memberDir: MemberDir): Promise<Validity | undefined> {
  try {
    const files = [memberDir.leafFiles(), memberDir.leafFiles('client')]
    const validities = await Promise.all(files.map(async ({ cert }) => readValidity(await readFile(cert, 'utf8'))))
    return validities.sort((a, b) => a.notAfterMs - b.notAfterMs)[0]
  } catch {
    return undefined // The renewal has already reported the missing or unreadable file.
  }
}

export interface PeriodicSyncOptions {
  readonly platform: Platform
  /** Is called after each sync. */
  readonly backUpIfDue?: ((memberDir: MemberDir, signal: AbortSignal) => Promise<unknown>) | undefined
  readonly onEvent: JoinEventListener
}

/**
 * Syncs a member now and then on schedule, and takes its scheduled backups, until `signal` aborts. Reports failed
 * renewals and backups as warnings.
 */
export async function syncPeriodically (
  { platform, backUpIfDue, onEvent }: PeriodicSyncOptions, signal: AbortSignal
): Promise<void> {
  const { memberDir } = platform
  const isStopped = (): boolean => signal.aborted
  while (!isStopped()) {
    const message = await syncMember(platform).then(({ renewalError }) => renewalError, errorMessage)
    if (isStopped()) return
    if (message !== undefined) onEvent({ kind: 'warning', code: 'CertificateRenewalFailed', message })
    // Not awaited, because a large backup must not delay the next renewal.
    backUpIfDue?.(memberDir, signal).catch((error: unknown) => {
      if (!isStopped()) onEvent({ kind: 'warning', code: 'BackupFailed', message: errorMessage(error) })
    })
    await systemClock.sleep(MIN_SYNC_INTERVAL_MS, signal)
    await waitUntilDue(memberDir, signal)
  }
}

/** Lists the etcd flags that would change if the member restarted now. Empty if the local etcd does not respond. */
export async function listPendingFlags (
  memberDir: MemberDir, member: ActiveMember, ownFlags: ExtraFlags
): Promise<string[]> {
  const { runningFlags } = member
  const copy = await readSettingsCopy(memberDir, member)
  const read = await withMemberEtcd(member, async ({ store }) => readClusterConfig(store, READ_TIMEOUT_MS, copy))
    .catch(() => undefined) // The certificate is unreadable. A restart reissues it and fetches the settings.
  if (read?.ok !== true || runningFlags === undefined) return []
  // A standalone cluster always stores its settings, so their absence is a loss, not a change.
  const areSettingsLost = member.standalone === true && read.value.settingsSource.kind === 'unset'
  if (areSettingsLost) return []
  const overrides = Object.fromEntries(ownFlags.values)
  const flags = { ...selectSharedFlags(member, read.value.settings, overrides), ...overrides }
  const desired = completeEtcdSettings(pickEtcdSettings(flags))
  const pending = ETCD_SETTING_NAMES.filter(name => desired[name] !== runningFlags[name])
  const metricsPort = etcdMetricsPort(filterSettings(read.value.settings))
  return isMetricsPortPending(metricsPort, runningFlags, ownFlags) ? [...pending, METRICS_PORT_SETTING] : pending
}
