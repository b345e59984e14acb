/** Starts what runs behind the join API: the etcd client, the token store, admission, and their upkeep. */
import { randomUUID } from 'node:crypto'
import { hostname } from 'node:os'
import type { AdmissionDeps } from '../admission/ports.ts'
import type { ReplicaInfo } from '../admission/rules/types.ts'
import { startAdmission } from '../admission/start.ts'
import type { AdmissionService, StartOptions } from '../admission/start.ts'
import { recordEvent } from '../admission/state/history.ts'
import type { NewEvent } from '../admission/state/history.ts'
import type { Services } from '../api/plugins/services.ts'
import { createEtcdTokenStore } from '../api/tokens/etcd-store.ts'
import type { TokenStore } from '../api/tokens/store.ts'
import { trackTokenUses } from '../api/tokens/uses.ts'
import { toAdmissionDeps } from '../etcd/connect.ts'
import { createSettingsCompleter } from '../etcd/local/shared-flags.ts'
import { systemClock } from '../lib/clock.ts'
import type { Store } from '../lib/etcd.ts'
import { waitAtMost } from '../lib/poll.ts'
import { VERSION } from '../lib/version.ts'
import { readCaKey } from '../pki/trust/server-pki.ts'
import { createAdmissionLogger } from './admission-logger.ts'
import type { Backend } from './backend.ts'
import type { ServiceContext } from './context.ts'
import { openEtcd } from './etcd.ts'
import type { EtcdSource, ServerEtcd } from './etcd.ts'
import { watchExternalMembers } from './external-members.ts'
import { recordLocalFlags } from './flag-recorder.ts'
import { pruneHistory } from './history-pruner.ts'
import { repairLostRecords } from './record-repair.ts'
import { trackRoster } from './roster.ts'
import { trackSettings } from './settings-file.ts'
import { repairLostSettings } from './settings-repair.ts'
import { monitorSlowdowns } from './slowdown-monitor.ts'

/** Must fit within the two-second shutdown timeout. Leases that are not revoked in time simply expire. */
const ADMISSION_CLOSE_TIMEOUT_MS = 500

interface ServiceOptions
  extends EtcdSource, Pick<Backend, 'settings' | 'savedSettings'>, Pick<StartOptions, 'startupWaitMs'> {
  readonly onMembershipChange?: AdmissionDeps['onMembershipChange']
  /** Set if tokens are not stored in etcd. */
  readonly openTokenStore?: ((onEvent: (event: NewEvent) => void) => TokenStore) | undefined
  /** How the other servers and `lockkeeper status` see this one. */
  readonly replica: Pick<ReplicaInfo, 'address' | 'caFingerprint'>
}

interface StartedServices extends Pick<ServerEtcd, 'etcdCa'> {
  /** They list no URL of a server, because only the caller knows its own. */
  readonly services: Services
}

/**
 * Starts the services, even if etcd is unavailable. They stop when `context` closes.
 * @throws UsageError if the credentials cannot be read, or the CAs belong to another cluster
 */
export async function startServices (context: ServiceContext, options: ServiceOptions): Promise<StartedServices> {
  const { dataDir, logger, metrics } = context
  const { isStandalone, member, k0s, pki, settings } = options
  const etcd = await openEtcd(context, options)
  const { connection, etcdCa, checkIssuer, readAccess } = etcd
  const tokens = await openTokens(context, options, connection.store)
  const admission = await openAdmission(context, options, etcd)
  const { views } = admission
  trackTokenUses(views, tokens)
  pruneHistory(connection.store, views, systemClock)
  // Lockkeeper's members report their own flags, and those of k0s are all on the command line.
  if (member === undefined && k0s === undefined) recordLocalFlags(context, views, etcd)
  const readRoster = await trackRoster(dataDir, views, logger, member?.rotationId ?? pki.etcdCa?.cert)
  repairLostRecords(toAdmissionDeps(connection, createAdmissionLogger(logger, metrics)), views, readRoster)

  const cluster = {
    isStandalone,
    store: connection.store,
    settings: settings.current,
    policy: settings.policy,
    readRoster,
    ...!isStandalone && { readAccess, completeEtcdSettings: createSettingsCompleter() },
    serverUrls: () => []
  }
  return { services: { admission, cluster, pki: { ...pki.caFiles, checkIssuer }, tokens, metrics }, etcdCa }
}

async function openTokens (
  { logger, onClose }: ServiceContext, { openTokenStore, pki: { caKeyFile } }: ServiceOptions, store: Store
): Promise<TokenStore> {
  const caKey = await readCaKey(caKeyFile)
  const tokens = openTokenStore?.(event => { void recordEvent(store, event) }) ??
    createEtcdTokenStore(store, systemClock, logger, caKey)
  onClose(tokens.close)
  return tokens
}

/** Starts the admission service. Its `close` is idempotent, and has a timeout. */
async function openAdmission (
  context: ServiceContext,
  { pki, settings, savedSettings, member, k0s, replica, startupWaitMs, onMembershipChange }: ServiceOptions,
  { connection, checkIssuer }: ServerEtcd
): Promise<AdmissionService> {
  const { dataDir, logger, metrics, onClose } = context
  const deps = { ...toAdmissionDeps(connection, createAdmissionLogger(logger, metrics)), onMembershipChange }
  const identity = { ...replica, id: randomUUID(), host: hostname(), version: VERSION }
  const startOptions = { savedSettings, isK0s: k0s !== undefined, startupWaitMs }
  const admission = await startAdmission(deps, settings.policy, identity, startOptions)
  let closed: Promise<void> | undefined
  const close = async (): Promise<void> => {
    await (closed ??= waitAtMost(ADMISSION_CLOSE_TIMEOUT_MS, admission.close()))
  }
  onClose(close)
  settings.follow(admission.views)
  repairLostSettings(admission.views, connection.store, logger)
  if (member === undefined && dataDir !== undefined) trackSettings(dataDir, admission.views, logger)
  watchExternalMembers(context, admission.views)
  monitorSlowdowns(admission, logger)
  const issuerError = pki.etcdCa && await checkIssuer(pki.etcdCa, admission.views.latest())
  if (issuerError !== undefined) logger.error({ event: 'issuer-check-failed' }, issuerError)
  return { ...admission, close }
}
