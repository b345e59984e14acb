/** Starts a server's components in order (member, etcd client, tokens, admission, HTTPS) and stops them in reverse. */
import { randomUUID } from 'node:crypto'
import type { AddressInfo } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import type { FastifyBaseLogger } from 'fastify'
import type { Store } from '../admission/ports.ts'
import type { ReplicaInfo, StoredSettings } from '../admission/rules/types.ts'
import { startAdmission } from '../admission/start.ts'
import type { AdmissionService } from '../admission/start.ts'
import { buildApp } from '../app.ts'
import { parseEtcdAccess } from '../config/etcd-access.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { settingsFromFlags } from '../config/options.ts'
import type { ServeFlags } from '../config/options.ts'
import { unavailableFinding } from '../status/findings.ts'
import { resolveSettings } from '../config/settings.ts'
import type { Settings } from '../config/settings.ts'
import type { Finding } from '../status/findings.ts'
import { readOptionFile } from '../etcd/client/credentials.ts'
import { systemClock } from '../lib/clock.ts'
import { resolveHost } from '../lib/dns.ts'
import { LockkeeperError } from '../lib/errors.ts'
import { formatUrl } from '../lib/net.ts'
import type { Result } from '../lib/result.ts'
import { VERSION } from '../lib/version.ts'
import { readBackupStatus } from '../member/backup/schedule.ts'
import { readClusterCache } from '../member/state/cluster-cache.ts'
import { findMemberCas } from '../member/state/discovery.ts'
import { requestSync } from '../member/sync/sync.ts'
import { fingerprint } from '../pki/certificates.ts'
import { readFileIfExists } from '../pki/files.ts'
import { loadMemberPki, loadServerPki } from '../pki/server-pki.ts'
import type { ServerPki } from '../pki/server-pki.ts'
import { encodeJoinToken } from '../tokens/join-token.ts'
import { openTokenStore } from '../tokens/open.ts'
import { retireExhaustedTokens } from '../tokens/retire.ts'
import { listServerUrls, omitUnsafeUrl, toJoinToken } from '../tokens/servers.ts'
import type { TokenSpec, TokenStore } from '../tokens/store.ts'
import { checkListenAddress, chooseAdvertiseHost } from './address.ts'
import { createAdmissionLogger } from './admission-logger.ts'
import { certificateWarnings, chooseTrustAnchor, loadApiCertificate, watchApiCertificate } from './certificate.ts'
import type { StartupContext } from './context.ts'
import { openEtcd } from './etcd.ts'
import type { EtcdBackend } from './etcd.ts'
import { watchExternalMembers } from './external-members.ts'
import { Fencer, NO_FENCING } from '../member/fencing/fencer.ts'
import { openLocalMember } from '../member/backend/local-member.ts'
import type { ServedMember } from '../member/backend/local-member.ts'
import { createMetrics } from '../status/metrics.ts'
import { statusPage } from '../status/page/index.ts'
import { createProtectionMonitor, readAttachment } from '../k0s/monitor.ts'
import { trackRoster } from './roster.ts'
import { createLiveSettings } from './live-settings.ts'
import type { LiveSettings } from './live-settings.ts'
import { writeServerFile } from './server-file.ts'
import type { ServerFile } from './server-file.ts'

/** Must fit within the two-second shutdown timeout. Leases that are not revoked in time simply expire. */
const ADMISSION_CLOSE_TIMEOUT_MS = 500
const BANNER_TOKEN: TokenSpec = { role: 'controller', ttlMs: 3_600_000, description: 'printed at server startup' }

export interface RunningServer {
  readonly url: string
  readonly caFile: string
  /** If false, joiners must provide their own certificates. */
  readonly hasEtcdCaKey: boolean
  /** Creates a join token that is valid for one hour. */
  readonly createJoinToken: () => Promise<Result<{ token: string }>>
  readonly etcdEndpoints: readonly string[]
  /** Set if etcd was unavailable at startup. */
  readonly etcdFinding: Finding | undefined
  /** See {@link ServedMember.stopped}. Undefined with --etcd-endpoints. */
  readonly memberStopped: Promise<void> | undefined
  /** Responds to held requests and revokes the server's leases within two seconds. Then stops its member, if any. */
  close: () => Promise<void>
}

/**
 * Starts a server, and resolves once it is listening. If startup fails, stops the components that already started.
 * @param startupSignal cancels startup
 */
export async function startServer (
  flags: ServeFlags, logger: FastifyBaseLogger, startupSignal: AbortSignal
): Promise<RunningServer> {
  const shutdown = new AbortController()
  const cleanups: Array<() => unknown> = []
  const onClose = (cleanup: () => unknown): void => { cleanups.push(cleanup) }
  async function close (): Promise<void> {
    shutdown.abort()
    for (const cleanup of cleanups.splice(0).reverse()) await cleanup()
  }
  const metrics = createMetrics()
  onClose(metrics.close)
  try {
    // Check the port first, so that a conflict does not leave a new cluster behind.
    const bindAddress = await checkListenAddress(flags)
    const lifecycle = { flags, logger, metrics, startupSignal, shutdownSignal: shutdown.signal, onClose }
    const backend = await openBackend(lifecycle)
    const host = await chooseAdvertiseHost(flags, backend.local?.member.peerUrl)
    const context = { ...lifecycle, host, settings: backend.settings.current }
    return { ...await startComponents(context, backend, bindAddress), close }
  } catch (error) {
    await close()
    throw error
  }
}

/** The cluster that a server serves. */
interface Backend {
  readonly access: EtcdAccess
  /** Undefined with --etcd-endpoints. */
  readonly local: ServedMember | undefined
  readonly isStandalone: boolean
  readonly pki: ServerPki
  readonly settings: LiveSettings
}

async function openBackend (context: Omit<StartupContext, 'host' | 'settings'>): Promise<Backend> {
  const { flags, logger } = context
  const overrides = settingsFromFlags(flags)
  const explicitAccess = parseEtcdAccess(flags)
  if (explicitAccess !== undefined) {
    const pki = await loadServerPki(flags.dataDir, flags.pkiDir, explicitAccess.ca)
    const settings = createLiveSettings({}, overrides, stored => resolveSettings(stored, false), logger)
    return { access: explicitAccess, local: undefined, isStandalone: false, pki, settings }
  }
  const local = await openLocalMember(context)
  context.metrics.setBackupSource(async () => readBackupStatus(local.dataDir))
  const { etcd: { endpoint, ...files }, standalone: isStandalone = false } = local.member
  const cas = isStandalone || flags.pkiDir === undefined ? findMemberCas(local.dataDir) : undefined
  // A generated CA would split the servers into two groups, whose tokens do not work with each other.
  if (isStandalone && cas === undefined && flags.pkiDir === undefined) {
    throw new LockkeeperError(`cannot run the join API: the member in ${local.dataDir} does not have the CA keys. ` +
      'Use another node, or rejoin with a token that grants the keys', { code: 'CaKeysMissing' })
  }
  const pki = cas === undefined ? await loadServerPki(flags.dataDir, flags.pkiDir, files.ca) : await loadMemberPki(cas)
  const etcdCa = (await readOptionFile('--etcd-ca', files.ca))?.toString()
  const resolve = (stored: StoredSettings): Settings =>
    resolveSettings(omitUnsafeUrl(stored, pki.serverCa.cert, etcdCa), isStandalone)
  const settings = createLiveSettings((await readClusterCache(local.dataDir)).settings, overrides, resolve, logger)
  return { access: { endpoints: [endpoint], ...files }, local, isStandalone, pki, settings }
}

async function startComponents (
  context: StartupContext, backend: Backend, bindAddress: string
): Promise<Omit<RunningServer, 'close'>> {
  const { flags, logger, metrics, host, onClose } = context
  const { access, local, isStandalone, pki, settings } = backend
  const { dataDir, listen, hold: holdMs, trustProxy = [] } = flags
  const tls = await loadApiCertificate(context, pki)
  const anchor = chooseTrustAnchor(tls, flags, pki)
  for (const warning of certificateWarnings(tls, flags, pki)) logger.warn({ event: 'api-certificate-invalid' }, warning)
  const etcd = await openEtcd(context, access, pki)
  const tokens = await openTokens(context, etcd.connection.store, pki.caKeyFile)

  // The servers of a standalone cluster can all be reached directly, so they register their own addresses.
  const advertiseUrl = (port: number): string =>
    (isStandalone ? undefined : flags.externalUrl) ?? formatUrl('https', host, port)
  const replica = { address: advertiseUrl(listen.port), caFingerprint: fingerprint(anchor.pem) }
  const admission = await openAdmission(context, backend, etcd, replica)
  const { views } = admission
  retireExhaustedTokens(views, tokens)
  const monitor = createProtectionMonitor(context, admission)
  if (local !== undefined) settings.onChange(() => { void requestSync(local.dataDir) })
  const fencing = isStandalone && local
    ? new Fencer({ ...context, ...local, store: etcd.connection.store, views, onConflicts: metrics.recordConflicts })
    : NO_FENCING

  // With port 0, the actual port is unknown until the app is listening.
  const boundPort = (): number => (app.server.address() as AddressInfo).port
  const serverUrls = memoizeLast(listServerUrls, () => ({
    externalUrl: settings.current()['external-url'],
    localUrls: [advertiseUrl(boundPort())],
    ca: anchor.pem,
    etcdCa: etcd.etcdCa,
    replicas: views.latest()?.replicas ?? []
  }))
  const encodeToken = (bearer: string): string => encodeJoinToken(toJoinToken(serverUrls(), anchor.pem, bearer))
  const app = await buildApp({
    ...admission, tokens, tls, holdMs, trustProxy, logger, metrics, isStandalone, serverUrls, caFiles: pki.caFiles,
    checkIssuer: etcd.checkIssuer, toJoinToken: encodeToken, policy: settings.policy, settings: settings.current,
    readRoster: await trackRoster(dataDir, views, logger), page: statusPage, protection: monitor.latest, fencing
  })
  onClose(async () => Promise.all([app.close(), admission.close()]))
  await app.listen({ port: listen.port, host: bindAddress, listenTextResolver: address => `listening on ${address}` })
  const url = advertiseUrl(boundPort())
  const k0s = await readAttachment(flags, boundPort())
  const localUrl = formatUrl('https', listen.host ?? '127.0.0.1', boundPort())
  await saveState(flags, backend, { url, localUrl, caFile: anchor.file, peer: etcd.peer, k0s })

  if (k0s !== undefined) monitor.start(k0s)
  metrics.recordCertificate('ca', anchor.pem)
  watchApiCertificate(context, pki, app.server, tls)
  const outage = views.outage()
  return {
    url,
    caFile: anchor.file,
    async createJoinToken () {
      const created = await tokens.create({ ...BANNER_TOKEN, caKeys: isStandalone && pki.caKeyFile !== undefined })
      return created.ok ? { ok: true, token: encodeToken(created.token) } : created
    },
    hasEtcdCaKey: pki.etcdCa !== undefined,
    etcdEndpoints: local === undefined ? access.endpoints : [local.member.clientUrl],
    etcdFinding: outage && unavailableFinding(outage),
    memberStopped: local?.stopped
  }
}

/** Starts the admission service. Its `close` is idempotent, and has a timeout. */
async function openAdmission (
  context: StartupContext,
  { pki, settings }: Backend,
  { connection, checkIssuer }: EtcdBackend,
  replica: Pick<ReplicaInfo, 'address' | 'caFingerprint'>
): Promise<AdmissionService> {
  const { logger, metrics, onClose } = context
  const deps = { ...connection, clock: systemClock, resolveHost, logger: createAdmissionLogger(logger, metrics) }
  const admission = await startAdmission(deps, settings.policy, { ...replica, id: randomUUID(), version: VERSION })
  let closed: Promise<void> | undefined
  const close = async (): Promise<void> => {
    await (closed ??= Promise.race([admission.close(), systemClock.sleep(ADMISSION_CLOSE_TIMEOUT_MS)]))
  }
  onClose(close)
  settings.follow(admission.views)
  watchExternalMembers(context, admission.views)
  const issuerError = pki.etcdCa && await checkIssuer(pki.etcdCa, admission.views.latest())
  if (issuerError !== undefined) logger.error({ event: 'issuer-check-failed' }, issuerError)
  return { ...admission, close }
}

async function saveState (
  flags: ServeFlags,
  { access, local, isStandalone, pki }: Backend,
  running: Pick<ServerFile, 'url' | 'localUrl' | 'caFile' | 'peer' | 'k0s'>
): Promise<void> {
  await writeServerFile(flags.dataDir, {
    ...running,
    caKeyFile: pki.caKeyFile,
    etcdCaFile: pki.etcdCa && pki.etcdCaFile,
    etcd: access,
    overrides: settingsFromFlags(flags),
    memberDir: local?.dataDir,
    standalone: isStandalone,
    kubeconfig: flags.kubeconfig
  })
}

/** Returns a function that calls `compute` again only if its input has changed. Every dry run lists the servers. */
function memoizeLast<Input, Output> (compute: (input: Input) => Output, getInput: () => Input): () => Output {
  let last: { readonly input: Input, readonly output: Output } | undefined
  return () => {
    const input = getInput()
    if (last === undefined || !isDeepStrictEqual(last.input, input)) last = { input, output: compute(input) }
    return last.output
  }
}

async function openTokens (context: StartupContext, store: Store, caKeyFile: string | undefined): Promise<TokenStore> {
  const { flags: { kubeconfig }, logger, onClose } = context
  const caKey = caKeyFile === undefined ? undefined : await readFileIfExists(caKeyFile)
  const tokenLocation = kubeconfig === undefined ? { store, caKey } : { kubeconfig }
  const tokens = openTokenStore(tokenLocation, systemClock, logger)
  onClose(tokens.close)
  return tokens
}
