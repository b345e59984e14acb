/** Starts a server's components in order (backend, etcd client, tokens, admission, HTTPS) and stops them in reverse. */
import { randomUUID } from 'node:crypto'
import type { AddressInfo } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import type { ReplicaInfo } from '../admission/rules/types.ts'
import type { ViewSource } from '../admission/responses.ts'
import { startAdmission } from '../admission/start.ts'
import type { AdmissionService } from '../admission/start.ts'
import type { ViewCache } from '../admission/view.ts'
import { buildApp } from '../app.ts'
import { settingsFromFlags } from '../config/options.ts'
import type { ServeFlags } from '../config/options.ts'
import { toAdmissionDeps } from '../etcd/connect.ts'
import { createSettingsCompleter } from '../etcd/local/shared-flags.ts'
import { systemClock } from '../lib/clock.ts'
import type { Member, Store } from '../lib/etcd.ts'
import { formatUrl } from '../lib/net.ts'
import { waitAtMost } from '../lib/poll.ts'
import type { Result } from '../lib/result.ts'
import { VERSION } from '../lib/version.ts'
import { fingerprint } from '../pki/certificates.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { readFileIfExists } from '../pki/files.ts'
import { diagnoseEtcdVersion, errorFinding, unavailableFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'
import { createMetrics } from '../status/metrics.ts'
import { encodeJoinToken } from '../tokens/join-token.ts'
import { openTokenStore } from '../tokens/open.ts'
import { listServerUrls, toJoinToken } from '../tokens/servers.ts'
import type { TokenSpec, TokenStore } from '../tokens/store.ts'
import { trackTokenUses } from '../tokens/uses.ts'
import { checkListenAddress, chooseAdvertiseHost } from './address.ts'
import { createAdmissionLogger } from './admission-logger.ts'
import type { Backend } from './backend.ts'
import { certificateWarnings, chooseTrustAnchor, loadApiCertificate, watchApiCertificate } from './certificate.ts'
import type { TrustAnchor } from './certificate.ts'
import type { Lifecycle, StartupContext } from './context.ts'
import { openEtcd } from './etcd.ts'
import type { ServerEtcd } from './etcd.ts'
import { watchExternalMembers } from './external-members.ts'
import { recordLocalFlags } from './flag-recorder.ts'
import { listenAndAnnounce } from './listen.ts'
import { repairLostRecords } from './record-repair.ts'
import { trackRoster } from './roster.ts'
import { writeServerFile } from './server-file.ts'
import type { ServerFile } from './server-file.ts'
import { trackSettings } from './settings-file.ts'
import { repairLostSettings } from './settings-repair.ts'
import { monitorSharedUrl } from './shared-url-monitor.ts'
import { monitorSlowdowns } from './slowdown-monitor.ts'

/** Must fit within the two-second shutdown timeout. Leases that are not revoked in time simply expire. */
const ADMISSION_CLOSE_TIMEOUT_MS = 500
const BANNER_TOKEN: TokenSpec = { role: 'controller', ttlMs: 3_600_000, description: 'printed at server startup' }

export interface RunningServer {
  readonly url: string
  readonly caFile: string
  /** If false, the server cannot issue certificates to joiners. */
  readonly hasEtcdCaKey: boolean
  /** True if a member had an HTTPS peer or client URL at startup. */
  readonly etcdUsesTls: boolean
  /** Creates a join token that is valid for one hour. */
  readonly createJoinToken: () => Promise<Result<{ token: string }>>
  readonly etcdEndpoints: readonly string[]
  /** Set if etcd was unavailable at startup. */
  readonly etcdFinding: Finding | undefined
  /** See `BackendMember.changed`. Undefined with --etcd-endpoints. */
  readonly memberChanged: Promise<void> | undefined
  /** Responds to held requests and revokes the server's leases within two seconds. */
  close: () => Promise<void>
}

export interface ServerOptions extends Pick<Lifecycle, 'flags' | 'logger' | 'startupSignal'> {
  /** Opens the cluster to serve. */
  readonly openBackend: (lifecycle: Lifecycle) => Promise<Backend>
}

/** Starts a server, and resolves once it is listening. If startup fails, stops the components that already started. */
export async function startServer (options: ServerOptions): Promise<RunningServer> {
  const { flags, logger, startupSignal, openBackend } = options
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
    const bindAddress = await checkListenAddress(flags)
    const lifecycle = { flags, logger, startupSignal, shutdownSignal: shutdown.signal, onClose }
    const backend = await openBackend(lifecycle)
    const host = chooseAdvertiseHost(flags, backend.member?.peerUrl)
    const context = { ...lifecycle, metrics, host, settings: backend.settings.current }
    return { ...await startComponents(context, backend, bindAddress), close }
  } catch (error) {
    await close()
    throw error
  }
}

async function startComponents (
  context: StartupContext, backend: Backend, bindAddress: string
): Promise<Omit<RunningServer, 'close'>> {
  const { flags, logger, metrics, host, onClose } = context
  const { access, member, isStandalone, pki, settings, plugins } = backend
  const { listen, hold: holdMs, trustProxy = [] } = flags
  const { tls, anchor } = await loadApiTls(context, pki)
  const etcd = await openEtcd(context, backend)
  const tokens = await openTokens(context, etcd.connection.store, pki.caKeyFile)

  // The servers of a standalone cluster can all be reached directly, so they register their own addresses.
  const advertiseUrl = (port: number): string =>
    (isStandalone ? undefined : flags.externalUrl) ?? formatUrl('https', host, port)
  const replica = { address: advertiseUrl(listen.port), caFingerprint: fingerprint(anchor.pem) }
  const admission = await openAdmission(context, backend, etcd, replica)
  const { views } = admission
  trackTokenUses(views, tokens)
  void monitorSharedUrl(context, views, anchor.pem)
  // Lockkeeper's members report their own flags, and those of k0s are all on the command line.
  if (member === undefined && backend.k0s === undefined) recordLocalFlags(context, views, etcd)

  // With port 0, the actual port is unknown until the app is listening.
  const boundPort = (): number => (app.server.address() as AddressInfo).port
  const serverUrls = memoizeLast(listServerUrls, () => ({
    externalUrl: settings.current()['external-url'],
    localUrls: [advertiseUrl(boundPort())],
    ca: anchor.pem,
    etcdCa: etcd.etcdCa,
    replicas: views.latest()?.replicas ?? []
  }))
  const cluster = {
    isStandalone,
    store: etcd.connection.store,
    settings: settings.current,
    policy: settings.policy,
    readRoster: await openRoster(context, pki, etcd, views),
    ...!isStandalone && { readAccess: etcd.readAccess, completeEtcdSettings: createSettingsCompleter() },
    serverUrls,
    toJoinToken: (bearer: string) => encodeJoinToken(toJoinToken(serverUrls(), anchor.pem, bearer))
  }
  const app = await buildApp(
    { admission, cluster, pki: { ...pki.caFiles, tls, checkIssuer: etcd.checkIssuer }, tokens, metrics },
    { logger, holdMs, trustProxy, plugins }
  )
  onClose(async () => Promise.all([app.close(), admission.close()]))
  await listenAndAnnounce(app, { port: listen.port, host: bindAddress }, async () => {
    const localUrl = formatUrl('https', listen.host ?? '127.0.0.1', boundPort())
    await saveState(flags, backend, { url: advertiseUrl(boundPort()), localUrl, caFile: anchor.file, peer: etcd.peer })
  })

  watchApiCertificate(context, pki, app.server, tls)
  return {
    url: advertiseUrl(boundPort()),
    caFile: anchor.file,
    async createJoinToken () {
      const caKeys = isStandalone && pki.caKeyFile !== undefined ? true : undefined
      const created = await tokens.create({ ...BANNER_TOKEN, caKeys })
      return created.ok ? { ok: true, token: cluster.toJoinToken(created.token) } : created
    },
    hasEtcdCaKey: pki.etcdCa !== undefined,
    etcdUsesTls: views.latest()?.members.some(usesTls) === true,
    etcdEndpoints: member === undefined ? access.endpoints : [member.clientUrl],
    etcdFinding: findEtcdProblem(views, member !== undefined),
    memberChanged: member?.changed
  }
}

function findEtcdProblem (views: ViewSource, hasOwnMember: boolean): Finding | undefined {
  const outage = views.outage()
  // Such a server takes its endpoint from the member, so the endpoint is not in doubt.
  if (hasOwnMember && outage?.reason === 'EtcdUnreachable') {
    return errorFinding('EtcdUnavailable', 'This node\'s etcd is not serving clients.',
      'It needs a majority of the voters, so start any members that are stopped. The log has the details.')
  }
  if (outage !== undefined) return unavailableFinding(outage)
  const view = views.latest()
  return view && diagnoseEtcdVersion(view)[0]
}

function usesTls ({ peerUrls, clientUrls }: Member): boolean {
  return [...peerUrls, ...clientUrls].some(url => url.startsWith('https:'))
}

/** Starts the admission service. Its `close` is idempotent, and has a timeout. */
async function openAdmission (
  context: StartupContext,
  { pki, settings, savedSettings, member, k0s }: Backend,
  { connection, checkIssuer }: ServerEtcd,
  replica: Pick<ReplicaInfo, 'address' | 'caFingerprint'>
): Promise<AdmissionService> {
  const { flags, logger, metrics, onClose } = context
  const deps = toAdmissionDeps(connection, createAdmissionLogger(logger, metrics))
  const identity = { ...replica, id: randomUUID(), version: VERSION }
  const admission = await startAdmission(deps, settings.policy, identity, { savedSettings, isK0s: k0s !== undefined })
  let closed: Promise<void> | undefined
  const close = async (): Promise<void> => {
    await (closed ??= waitAtMost(ADMISSION_CLOSE_TIMEOUT_MS, admission.close()))
  }
  onClose(close)
  settings.follow(admission.views)
  repairLostSettings(admission.views, connection.store, logger)
  if (member === undefined) trackSettings(flags.dataDir, admission.views, logger)
  watchExternalMembers(context, admission.views)
  monitorSlowdowns(admission, logger)
  const issuerError = pki.etcdCa && await checkIssuer(pki.etcdCa, admission.views.latest())
  if (issuerError !== undefined) logger.error({ event: 'issuer-check-failed' }, issuerError)
  return { ...admission, close }
}

/** Keeps a copy of the members and their join records, and writes back the records that etcd loses. */
async function openRoster (
  { flags, logger, metrics }: StartupContext, pki: Backend['pki'], { connection }: ServerEtcd, views: ViewCache
): ReturnType<typeof trackRoster> {
  const readRoster = await trackRoster(flags.dataDir, views, logger, pki.etcdCa?.cert)
  repairLostRecords(toAdmissionDeps(connection, createAdmissionLogger(logger, metrics)), views, readRoster)
  return readRoster
}

async function saveState (
  flags: ServeFlags,
  { access, member, isStandalone, pki, k0s }: Backend,
  running: Pick<ServerFile, 'url' | 'localUrl' | 'caFile' | 'peer'>
): Promise<void> {
  await writeServerFile(flags.dataDir, {
    ...running,
    caKeyFile: pki.caKeyFile,
    etcdCaFile: pki.etcdCa && pki.etcdCaFile,
    etcd: access,
    overrides: settingsFromFlags(flags),
    memberDir: member?.path,
    standalone: isStandalone,
    kubeconfig: flags.kubeconfig,
    k0s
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

/** Loads the API's certificate and the trust anchor for its clients, and logs why a client may reject them. */
async function loadApiTls (
  context: StartupContext, pki: Backend['pki']
): Promise<{ tls: CertifiedKey, anchor: TrustAnchor }> {
  const { flags, logger } = context
  const tls = await loadApiCertificate(context, pki)
  const anchor = chooseTrustAnchor(tls, flags, pki)
  if (anchor.isCa) context.metrics.recordCertificate('ca', anchor.pem)
  for (const warning of certificateWarnings(tls, flags, pki)) logger.warn({ event: 'api-certificate-invalid' }, warning)
  return { tls, anchor }
}

async function openTokens (context: StartupContext, store: Store, caKeyFile: string | undefined): Promise<TokenStore> {
  const { flags: { kubeconfig }, logger, onClose } = context
  const caKey = caKeyFile === undefined ? undefined : await readFileIfExists(caKeyFile)
  const tokenLocation = kubeconfig === undefined ? { store, caKey } : { kubeconfig }
  const tokens = openTokenStore(tokenLocation, systemClock, logger)
  onClose(tokens.close)
  return tokens
}
