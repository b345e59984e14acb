/** Runs a server: certificates → etcd → tokens → admission → HTTPS, and the same way back. */
import { randomUUID } from 'node:crypto'
import type { AddressInfo } from 'node:net'
import type { FastifyBaseLogger } from 'fastify'
import { startAdmission } from '../admission/start.ts'
import { unavailableFinding } from '../diagnostics/findings.ts'
import type { Finding } from '../diagnostics/findings.ts'
import { buildApp } from '../app.ts'
import { policyFromFlags } from '../config/options.ts'
import type { ServeFlags } from '../config/options.ts'
import { formatUrl } from '../lib/net.ts'
import { createAdmissionLogger } from './admission-logger.ts'
import { createMetrics } from './metrics.ts'
import { statusPage } from './page/index.ts'
import { fingerprint } from '../pki/certificates.ts'
import { readFileIfExists } from '../pki/files.ts'
import { loadServerPki } from '../pki/server-pki.ts'
import { systemClock } from '../lib/clock.ts'
import { resolveHost } from '../lib/dns.ts'
import { encodeJoinToken } from '../tokens/join-token.ts'
import { openTokenStore } from '../tokens/open.ts'
import { retireExhaustedTokens } from '../tokens/retire.ts'
import { VERSION } from '../lib/version.ts'
import { chooseAdvertiseHost, checkListenAddress } from './address.ts'
import { loadApiCertificate, certificateWarnings, watchApiCertificate, chooseTrustAnchor } from './certificate.ts'
import { openEtcd } from './etcd.ts'
import { writeServerFile } from './state-file.ts'
import { findExistingCluster } from './existing-cluster.ts'
import { pauseOnForeignPeer } from './own-etcd.ts'
import type { StartupContext } from './startup.ts'

/** Closing takes two seconds at most. Leases that are not given back by then end by themselves. */
const GIVE_BACK_MS = 500

export interface RunningServer {
  readonly url: string
  readonly caFile: string
  /** Joiners get etcd's CA, and make their certificates from it. */
  readonly hasEtcdCaKey: boolean
  /** Creates a token, and says why not when that fails. */
  readonly createJoinToken: () => Promise<{ readonly token: string } | { readonly message: string }>
  /** What runs, for people. */
  readonly etcdDescription: string
  /** Why etcd cannot be used yet. */
  readonly etcdFinding: Finding | undefined
  /** Resolves with the reason when it cannot go on: its own etcd has ended. */
  readonly failed: Promise<string>
  /** Answers held requests, gives back what it holds, and ends within two seconds. */
  close: () => Promise<void>
}

/**
 * @param signal aborts when it is to end before it has started
 * @throws Error whose message says what to do, and UsageError
 */
export async function startServer (
  flags: ServeFlags, logger: FastifyBaseLogger, signal: AbortSignal
): Promise<RunningServer> {
  const closing = new AbortController()
  const closers: Array<() => unknown> = []
  const onClose = (closer: () => unknown): void => { closers.push(closer) }
  async function close (): Promise<void> {
    closing.abort()
    for (const closeNext of closers.splice(0).reverse()) await closeNext()
  }
  const metrics = createMetrics()
  onClose(metrics.close)
  const journal = createAdmissionLogger(logger, metrics)
  try {
    const host = await chooseAdvertiseHost(flags)
    const server = await start({ flags, logger, admissionLogger: journal, metrics, host, signal, closing: closing.signal, onClose })
    return { ...server, close }
  } catch (error) {
    await close()
    throw error
  }
}

async function start (startup: StartupContext): Promise<Omit<RunningServer, 'close'>> {
  const { flags, flags: { dataDir, kubeconfig, listen }, logger, admissionLogger: journal, metrics, host, closing, onClose } = startup
  // First of all: an etcd that is started in vain may let a joiner in, and drop it.
  const address = await checkListenAddress(flags)

  const existing = await findExistingCluster(flags, logger)
  const pki = await loadServerPki(dataDir, flags.pkiDir, existing)
  const tls = await loadApiCertificate(flags, pki, host)
  const anchor = chooseTrustAnchor(tls, flags, pki)
  for (const doubt of certificateWarnings(tls, flags, pki)) logger.warn(doubt)

  const { connection: world, access, peer, embedded: own, checkIssuer } = await openEtcd(startup, existing?.access, pki)
  const { caKeyFile, caFiles: caFiles } = pki
  const caKey = caKeyFile === undefined ? undefined : await readFileIfExists(caKeyFile)
  const location = kubeconfig === undefined ? { store: world.store, caKey } : { kubeconfig }
  const tokens = openTokenStore(location, systemClock, journal)
  onClose(tokens.close)

  const policy = policyFromFlags(flags)
  const urlAt = (port: number): string => flags.externalUrl ?? formatUrl('https', host, port)
  const admission = await startAdmission({ ...world, clock: systemClock, resolveHost, logger: journal }, policy, {
    id: randomUUID(), address: urlAt(listen.port), version: VERSION, caFingerprint: fingerprint(anchor.pem)
  })
  retireExhaustedTokens(admission.views, tokens)
  let givingBack: Promise<void> | undefined
  const giveBack = (): Promise<void> => {
    givingBack ??= Promise.race([admission.close(), systemClock.sleep(GIVE_BACK_MS)])
    return givingBack
  }
  onClose(giveBack)
  const issuerError = pki.etcdCa && await checkIssuer(pki.etcdCa, admission.views.latest())
  if (issuerError !== undefined) logger.error(issuerError)

  // Port 0 asks the system to choose one: it is known once the app listens.
  const urlNow = (): string => urlAt((app.server.address() as AddressInfo).port)
  const joinToken = (bearer: string): string => encodeJoinToken({ server: urlNow(), ca: anchor.pem, bearer })
  const { hold: holdMs, trustProxy = [] } = flags
  const app = await buildApp({
    ...admission, tokens, toJoinToken: joinToken, caFiles, checkIssuer, policy, tls, holdMs, trustProxy, logger, metrics,
    page: statusPage
  })
  onClose(async () => Promise.all([app.close(), giveBack()]))
  await app.listen({ port: listen.port, host: address, listenTextResolver: at => `listening at ${at}` })
  const localUrl = formatUrl('https', listen.host ?? '127.0.0.1', (app.server.address() as AddressInfo).port)
  const caPaths = { caFile: anchor.file, caKeyFile, etcdCaFile: pki.etcdCa && pki.etcdCaFile }
  await writeServerFile(dataDir, { url: urlNow(), localUrl, ...caPaths, etcd: access, peer, policy, kubeconfig })

  if (own !== undefined) void pauseOnForeignPeer(own, dataDir, admission, logger, closing)
  metrics.recordCertificate('ca', anchor.pem)
  watchApiCertificate(startup, pki, app.server, tls)
  const trouble = admission.views.outage()
  return {
    url: urlNow(),
    caFile: anchor.file,
    async createJoinToken () {
      const made = await tokens.create({ role: 'controller', ttlMs: 3_600_000, description: 'printed at the start' })
      return made.ok ? { token: joinToken(made.token) } : made
    },
    hasEtcdCaKey: pki.etcdCa !== undefined,
    etcdDescription: own === undefined ? access.endpoints.join(', ') : `${own.version}, its own member at ${own.clientUrl}`,
    etcdFinding: trouble && unavailableFinding(trouble),
    failed: own?.failed ?? new Promise(() => undefined)
  }
}
