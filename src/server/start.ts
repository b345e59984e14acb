/** Starts a server's components in order (certificates, etcd, tokens, admission, HTTPS) and stops them in reverse. */
import { randomUUID } from 'node:crypto'
import type { AddressInfo } from 'node:net'
import type { FastifyBaseLogger } from 'fastify'
import type { Store } from '../admission/ports.ts'
import { startAdmission } from '../admission/start.ts'
import type { AdmissionService } from '../admission/start.ts'
import { buildApp } from '../app.ts'
import { policyFromFlags } from '../config/options.ts'
import type { ServeFlags } from '../config/options.ts'
import { unavailableFinding } from '../diagnostics/findings.ts'
import type { Finding } from '../diagnostics/findings.ts'
import { systemClock } from '../lib/clock.ts'
import { resolveHost } from '../lib/dns.ts'
import { formatUrl } from '../lib/net.ts'
import type { Result } from '../lib/result.ts'
import { VERSION } from '../lib/version.ts'
import { fingerprint } from '../pki/certificates.ts'
import { readFileIfExists } from '../pki/files.ts'
import { loadServerPki } from '../pki/server-pki.ts'
import { encodeJoinToken } from '../tokens/join-token.ts'
import { openTokenStore } from '../tokens/open.ts'
import { retireExhaustedTokens } from '../tokens/retire.ts'
import type { TokenSpec, TokenStore } from '../tokens/store.ts'
import { checkListenAddress, chooseAdvertiseHost } from './address.ts'
import { createAdmissionLogger } from './admission-logger.ts'
import { certificateWarnings, chooseTrustAnchor, loadApiCertificate, watchApiCertificate } from './certificate.ts'
import type { StartupContext } from './context.ts'
import { pauseOnForeignPeer } from './embedded-member.ts'
import { openEtcd } from './etcd.ts'
import { findExistingCluster } from './existing-cluster.ts'
import { watchExternalMembers } from './external-members.ts'
import { createMetrics } from './metrics.ts'
import { statusPage } from './page/index.ts'
import { createProtectionMonitor, readAttachment } from './protection.ts'
import { writeServerFile } from './state-file.ts'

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
  /** A human-readable summary of the etcd backend. */
  readonly etcdDescription: string
  /** Set if etcd was unavailable at startup. */
  readonly etcdFinding: Finding | undefined
  /** Resolves with an error message if the embedded etcd exits. */
  readonly failed: Promise<string>
  /** Responds to held requests, revokes the server's leases, and shuts down within two seconds. */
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
    const host = await chooseAdvertiseHost(flags)
    const context = { flags, logger, metrics, host, startupSignal, shutdownSignal: shutdown.signal, onClose }
    return { ...await startComponents(context), close }
  } catch (error) {
    await close()
    throw error
  }
}

async function startComponents (context: StartupContext): Promise<Omit<RunningServer, 'close'>> {
  const { flags, logger, metrics, host, shutdownSignal, onClose } = context
  const { dataDir, kubeconfig, listen, hold: holdMs, trustProxy = [] } = flags
  // Check the port before starting etcd, which could otherwise accept a joiner only to shut down moments later.
  const bindAddress = await checkListenAddress(flags)

  const existing = await findExistingCluster(flags, logger)
  const pki = await loadServerPki(dataDir, flags.pkiDir, existing)
  const tls = await loadApiCertificate(flags, pki, host)
  const anchor = chooseTrustAnchor(tls, flags, pki)
  for (const warning of certificateWarnings(tls, flags, pki)) logger.warn({ event: 'api-certificate-invalid' }, warning)

  const { connection, access, peer, embedded, checkIssuer } = await openEtcd(context, existing?.access, pki)
  const { caKeyFile, caFiles } = pki
  const tokens = await openTokens(context, connection.store, caKeyFile)

  const policy = policyFromFlags(flags)
  const advertiseUrl = (port: number): string => flags.externalUrl ?? formatUrl('https', host, port)
  const deps = { ...connection, clock: systemClock, resolveHost, logger: createAdmissionLogger(logger, metrics) }
  const admission = await startAdmission(deps, policy, {
    id: randomUUID(), address: advertiseUrl(listen.port), version: VERSION, caFingerprint: fingerprint(anchor.pem)
  })
  retireExhaustedTokens(admission.views, tokens)
  watchExternalMembers(context, admission.views)
  const monitor = createProtectionMonitor(context, admission)
  const closeAdmission = createAdmissionCloser(admission)
  onClose(closeAdmission)
  const issuerError = pki.etcdCa && await checkIssuer(pki.etcdCa, admission.views.latest())
  if (issuerError !== undefined) logger.error({ event: 'issuer-check-failed' }, issuerError)

  // With port 0, the actual port is unknown until the app is listening.
  const boundPort = (): number => (app.server.address() as AddressInfo).port
  const toJoinToken = (bearer: string): string =>
    encodeJoinToken({ server: advertiseUrl(boundPort()), ca: anchor.pem, bearer })
  const app = await buildApp({
    ...admission, tokens, toJoinToken, caFiles, checkIssuer, policy, tls, holdMs, trustProxy, logger, metrics,
    page: statusPage, protection: monitor.latest
  })
  onClose(async () => Promise.all([app.close(), closeAdmission()]))
  await app.listen({ port: listen.port, host: bindAddress, listenTextResolver: address => `listening on ${address}` })
  const url = advertiseUrl(boundPort())
  const localUrl = formatUrl('https', listen.host ?? '127.0.0.1', boundPort())
  const caPaths = { caFile: anchor.file, caKeyFile, etcdCaFile: pki.etcdCa && pki.etcdCaFile }
  const k0s = await readAttachment(flags, boundPort())
  await writeServerFile(dataDir, { url, localUrl, ...caPaths, etcd: access, peer, policy, kubeconfig, k0s })

  if (k0s !== undefined) monitor.start(k0s)
  if (embedded !== undefined) void pauseOnForeignPeer(embedded, dataDir, admission, logger, shutdownSignal)
  metrics.recordCertificate('ca', anchor.pem)
  watchApiCertificate(context, pki, app.server, tls)
  const outage = admission.views.outage()
  return {
    url,
    caFile: anchor.file,
    async createJoinToken () {
      const created = await tokens.create(BANNER_TOKEN)
      return created.ok ? { ok: true, token: toJoinToken(created.token) } : created
    },
    hasEtcdCaKey: pki.etcdCa !== undefined,
    etcdDescription: embedded ? `${embedded.clientUrl}  (embedded, ${embedded.version})` : access.endpoints.join(', '),
    etcdFinding: outage && unavailableFinding(outage),
    failed: embedded?.failed ?? new Promise(() => undefined)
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

/** Returns an idempotent function that closes the admission service, with a timeout. */
function createAdmissionCloser (admission: AdmissionService): () => Promise<void> {
  let closed: Promise<void> | undefined
  return () => {
    closed ??= Promise.race([admission.close(), systemClock.sleep(ADMISSION_CLOSE_TIMEOUT_MS)])
    return closed
  }
}
