/** The embedded etcd member that a server runs by default, with certificates from the server's PKI. */
import { join } from 'node:path'
import type { FastifyBaseLogger } from 'fastify'
import type { AdmissionService } from '../admission/start.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { startEmbeddedEtcd } from '../etcd/process/embedded.ts'
import type { EmbeddedEtcd, EmbeddedFiles } from '../etcd/process/embedded.ts'
import { systemClock } from '../lib/clock.ts'
import { LockkeeperError } from '../lib/errors.ts'
import { isLoopback, urlHost } from '../lib/net.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { ensureLeaf, localNames } from '../pki/leaf.ts'
import type { ServerPki } from '../pki/server-pki.ts'
import type { StartupContext } from './context.ts'
import { embeddedClientFiles, findJoinedCluster, requireNoPreviousCluster } from './existing-cluster.ts'

const PAUSE_RETRY_MS = 1_000
/** Must fit within the server's two-second shutdown timeout. */
const STOP_TIMEOUT_MS = 800

export interface EmbeddedMember extends EmbeddedEtcd {
  /** Reissues certificates that are about to expire. etcd rereads the files for each connection. */
  readonly renewCertificates: () => Promise<void>
}

/**
 * Issues the embedded member's certificates and starts it, bootstrapping a cluster on the first start.
 * @throws if etcd fails to start, or if bootstrapping could create a second cluster
 */
export async function startEmbeddedMember (
  { flags: { dataDir }, host, logger, startupSignal, onClose }: StartupContext, { etcdCa, etcdCaFile }: ServerPki
): Promise<{ readonly access: EtcdAccess, readonly embedded: EmbeddedMember }> {
  if (etcdCa === undefined) throw new LockkeeperError(`cannot start the embedded etcd: ${etcdCaFile} is missing`)
  const files = certificatePaths(dataDir, etcdCaFile)
  const renewCertificates = async (): Promise<void> => issueCertificates(files, etcdCa, host)
  await renewCertificates()
  const etcdLogger = logger.child({ from: 'etcd' })
  const etcd = await startEmbeddedEtcd({
    dataDir,
    files,
    peerHost: host,
    signal: startupSignal,
    // Check again, because a local joiner may have made progress since the server started.
    async onBootstrap () {
      if (await findJoinedCluster(dataDir) !== undefined) {
        throw new LockkeeperError('refusing to bootstrap: a local member joined an existing cluster during startup. ' +
          'Restart the server to serve that cluster')
      }
      await requireNoPreviousCluster(dataDir, host)
    },
    log: line => { etcdLogger.debug(line) },
    onDelay: detail => { logger.warn({ event: 'etcd-not-ready', detail }, 'waiting for the embedded etcd') }
  })
  onClose(async () => etcd.stop(STOP_TIMEOUT_MS))
  if (!isLoopback(host) && isLoopback(urlHost(etcd.peerUrl))) {
    logger.warn({ event: 'etcd-on-loopback' },
      `the embedded etcd listens on loopback (${etcd.peerUrl}), so joiners on other hosts will be refused. ` +
      `To move it to ${host}, remove the other members (\`lockkeeper leave\`), free port 2380, ` +
      'and restart the server.')
  }
  const access = { endpoints: [etcd.clientUrl], ca: files.ca, ...files.client }
  return { access, embedded: { ...etcd, renewCertificates } }
}

function certificatePaths (dataDir: string, ca: string): EmbeddedFiles {
  const pair = (name: string): { cert: string, key: string } => ({
    cert: join(dataDir, 'certs', `${name}.crt`),
    key: join(dataDir, 'certs', `${name}.key`)
  })
  return { ca, server: pair('etcd-server'), peer: pair('etcd-peer'), client: embeddedClientFiles(dataDir) }
}

async function issueCertificates (files: EmbeddedFiles, ca: CertifiedKey, host: string): Promise<void> {
  // Include every local address, because peers check a connection's source address against the certificate.
  const names = localNames([host])
  // etcd's gRPC gateway also uses the server certificate as a client certificate.
  await ensureLeaf(files.server, ca, { commonName: 'etcd-server', names, usages: ['server', 'client'] })
  await ensureLeaf(files.peer, ca, { commonName: 'etcd-peer', names, usages: ['server', 'client'] })
  await ensureLeaf(files.client, ca, { commonName: 'lockkeeper', names: [], usages: ['client'] })
}

/**
 * Pauses admission if a member of another cluster contacts this host as its peer. This happens if the host's previous
 * cluster was down while the server bootstrapped a new one.
 * @param signal aborts when the server shuts down
 */
export async function pauseOnForeignPeer (
  { foreignPeer }: EmbeddedMember,
  dataDir: string,
  { views, setPause }: AdmissionService,
  logger: FastifyBaseLogger,
  signal: AbortSignal
): Promise<void> {
  const reason = `${await foreignPeer} belongs to another cluster that lists this host as a member`
  for (let attempt = 0; !signal.aborted; attempt++) {
    const view = await views.refresh()
    // Rely on the view rather than the result of setPause, whose response may have been lost.
    if (view !== undefined && (view.members.length > 1 || view.pause !== undefined)) return
    if (attempt === 0) {
      logger.error({ event: 'foreign-peer' },
        `pausing admission: ${reason}. To rejoin the existing cluster, stop this server, move ` +
        `${join(dataDir, 'etcd')} and ${join(dataDir, 'etcd.json')} aside, and restart it for further instructions. ` +
        'To keep the new cluster instead, stop the foreign member and run `lockkeeper resume`.')
    }
    if (view !== undefined) await setPause({ user: 'lockkeeper serve', reason, since: systemClock.date() })
    await systemClock.sleep(PAUSE_RETRY_MS, signal)
  }
}
