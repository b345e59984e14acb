/** Starts a server's components in order (backend, services, HTTPS) and stops them in reverse. */
import type { AddressInfo } from 'node:net'
import type { ViewSource } from '../admission/responses.ts'
import { diagnoseEtcdVersion } from '../api/status/cluster-findings.ts'
import { diagnoseAlarms } from '../api/status/database.ts'
import { createFinding, unavailableFinding } from '../api/status/findings.ts'
import type { Finding } from '../api/status/findings.ts'
import { createMetrics } from '../api/status/metrics.ts'
import { encodeJoinToken } from '../api/tokens/join-token.ts'
import { createSecretsClient } from '../api/tokens/kubernetes-api.ts'
import { createKubernetesTokenStore } from '../api/tokens/kubernetes-store.ts'
import { listServerUrls, toJoinToken } from '../api/tokens/servers.ts'
import type { TokenSpec } from '../api/tokens/store.ts'
import { requireBothOrNeither } from '../config/etcd-access.ts'
import { settingsFromFlags } from '../config/options.ts'
import type { ServeFlags } from '../config/options.ts'
import { readCredentials } from '../etcd/client/credentials.ts'
import { systemClock } from '../lib/clock.ts'
import type { Member } from '../lib/etcd.ts'
import { createMemo } from '../lib/memo.ts'
import { formatUrl, isTlsUrl } from '../lib/net.ts'
import type { Result } from '../lib/result.ts'
import { fingerprint } from '../pki/certificates.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { checkListenAddress, chooseAdvertiseHost } from './address.ts'
import { buildApp } from './app.ts'
import type { Backend } from './backend.ts'
import { certificateWarnings, chooseTrustAnchor, loadApiCertificate, watchApiCertificate } from './certificate.ts'
import type { TrustAnchor } from './certificate.ts'
import { startLifetime } from './context.ts'
import type { Lifecycle, StartupContext } from './context.ts'
import { listenAndAnnounce } from './listen.ts'
import { writeServerFile } from './server-file.ts'
import type { ServerFile } from './server-file.ts'
import { startServices } from './services.ts'
import { monitorSharedUrl } from './shared-url-monitor.ts'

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
  /** Set if etcd could not take a new member at startup. */
  readonly etcdFinding: Finding | undefined
  /** See `BackendMember.changed`. Undefined with --etcd-endpoints. */
  readonly memberChanged: Promise<void> | undefined
  /** See `BackendMember.casChanged`. */
  readonly casChanged?: Promise<void> | undefined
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
  const { shutdownSignal, onClose, close } = startLifetime()
  const metrics = createMetrics()
  onClose(metrics.close)
  try {
    const bindAddress = await checkListenAddress(flags)
    const lifecycle = { flags, logger, startupSignal, shutdownSignal, onClose }
    const backend = await openBackend(lifecycle)
    const host = chooseAdvertiseHost(flags, backend.member?.peerUrl)
    const context = { ...lifecycle, metrics, host, dataDir: flags.dataDir, settings: backend.settings.current }
    return { ...await startComponents(context, backend, bindAddress), casChanged: backend.member?.casChanged, close }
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
  const { listen, kubeconfig, hold: holdMs, trustProxy = [] } = flags
  const { tls, anchor } = await loadApiTls(context, pki)
  const peer = requireBothOrNeither(['--etcd-peer-cert', flags.etcdPeerCert], ['--etcd-peer-key', flags.etcdPeerKey])

  // The servers of a standalone cluster can all be reached directly, so they register their own addresses.
  const advertiseUrl = (port: number): string =>
    (isStandalone ? undefined : flags.externalUrl) ?? formatUrl('https', host, port)
  const replica = { address: advertiseUrl(listen.port), caFingerprint: fingerprint(anchor.pem) }
  const { services, etcdCa } = await startServices(context, {
    ...backend,
    endpoints: access.endpoints,
    loadCredentials: async () => readCredentials(access, peer),
    openTokenStore: kubeconfig === undefined
      ? undefined
      : onEvent => createKubernetesTokenStore(createSecretsClient(kubeconfig), systemClock, logger, onEvent),
    replica
  })
  const { admission, tokens } = services
  const { views } = admission
  void monitorSharedUrl(context, views, anchor.pem)

  // With port 0, the actual port is unknown until the app is listening.
  const boundPort = (): number => (app.server.address() as AddressInfo).port
  // The list is cached, because every dry run needs it.
  const memo = createMemo<string[]>(Infinity)
  const serverUrls = (): string[] => {
    const externalUrl = settings.current()['external-url']
    const localUrls = [advertiseUrl(boundPort())]
    const replicas = views.latest()?.replicas ?? []
    const sources = { externalUrl, localUrls, ca: anchor.pem, etcdCa, replicas }
    return memo(() => listServerUrls(sources), sources)
  }
  const encodeToken = (bearer: string): string => encodeJoinToken(toJoinToken(serverUrls(), anchor.pem, bearer))
  const cluster = { ...services.cluster, serverUrls }
  const app = await buildApp(
    { ...services, cluster, pki: { ...services.pki, tls }, metrics, toJoinToken: encodeToken },
    { logger, holdMs, trustProxy, plugins }
  )
  onClose(async () => Promise.all([app.close(), admission.close()]))
  await listenAndAnnounce(app, { port: listen.port, host: bindAddress }, async () => {
    const localUrl = formatUrl('https', listen.host ?? '127.0.0.1', boundPort())
    await saveState(flags, backend, { url: advertiseUrl(boundPort()), localUrl, caFile: anchor.file, peer })
  })

  watchApiCertificate(context, pki, app.server, tls)
  return {
    url: advertiseUrl(boundPort()),
    caFile: anchor.file,
    async createJoinToken () {
      const caKeys = isStandalone && pki.caKeyFile !== undefined ? true : undefined
      const created = await tokens.create({ ...BANNER_TOKEN, caKeys })
      return created.ok ? { ok: true, token: encodeToken(created.token) } : created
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
    return createFinding('EtcdUnavailable', 'This node\'s etcd is not serving clients.',
      'It needs a majority of the voters, so start any members that are stopped. The log has the details.')
  }
  // One read that has timed out does not show that members cannot join.
  if (outage !== undefined && outage.reason !== 'QuorumUnknown') return unavailableFinding(outage)
  const view = views.latest()
  return view && [...diagnoseAlarms(view), ...diagnoseEtcdVersion(view)][0]
}

function usesTls ({ peerUrls, clientUrls }: Member): boolean {
  return [...peerUrls, ...clientUrls].some(isTlsUrl)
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
    rotationId: member?.isRotated === true ? member.rotationId : undefined,
    standalone: isStandalone,
    canRotate: member?.casChanged && true,
    kubeconfig: flags.kubeconfig,
    k0s
  })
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
