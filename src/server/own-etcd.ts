/** The embedded default: an etcd member of the server's own, with certificates from a PKI of its own. */
import { join } from 'node:path'
import type { FastifyBaseLogger } from 'fastify'
import type { AdmissionService } from '../admission/start.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { startEmbeddedEtcd } from '../etcd/process/embedded.ts'
import type { EmbeddedEtcd, EmbeddedFiles } from '../etcd/process/embedded.ts'
import { urlHost, isLoopback } from '../lib/net.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { ensureLeaf, localNames } from '../pki/leaf.ts'
import type { ServerPki } from '../pki/server-pki.ts'
import { systemClock } from '../lib/clock.ts'
import { findJoinedCluster, embeddedClientFiles, requireNoPreviousCluster } from './existing-cluster.ts'
import type { StartupContext } from './startup.ts'

const PAUSE_RETRY_MS = 1_000
/** Closing a server takes two seconds at most. */
const STOP_MS = 800

export interface EmbeddedMember extends EmbeddedEtcd {
  /** Issues them anew when they are about to expire; etcd reads the files for each connection. */
  readonly renewCertificates: () => Promise<void>
}

/** @throws Error that says why it does not run, and what to do */
export async function startEmbeddedMember (
  { flags: { dataDir }, host, logger, signal, onClose }: StartupContext, { etcdCa, etcdCaFile }: ServerPki
): Promise<{ readonly access: EtcdAccess, readonly own: EmbeddedMember }> {
  if (etcdCa === undefined) throw new Error(`${etcdCaFile} is missing`)
  const files = filesIn(dataDir, etcdCaFile)
  const renewCertificates = async (): Promise<void> => issueCertificates(files, etcdCa, host)
  await renewCertificates()
  const log = logger.child({ from: 'etcd' })
  const etcd = await startEmbeddedEtcd({
    dataDir,
    files,
    peerHost: host,
    signal,
    // A joiner may have started at the same time, and only now got somewhere.
    async onBootstrap () {
      if (await findJoinedCluster(dataDir) !== undefined) {
        throw new Error('a member has joined from this host in the meantime: ' +
          'start the server again to serve that member\'s cluster')
      }
      await requireNoPreviousCluster(dataDir, host)
    },
    log: line => { log.debug(line) },
    onDelay: message => { logger.warn({ event: 'etcd-not-ready', message }, 'waiting for the embedded etcd') }
  })
  onClose(async () => etcd.stop(STOP_MS))
  if (!isLoopback(host) && isLoopback(urlHost(etcd.peerUrl))) {
    logger.warn(`the embedded etcd is on loopback (${etcd.peerUrl}), so joiners on other hosts will be refused. ` +
      `To move it to ${host}, take the other members out (\`lockkeeper leave\`), free port 2380, ` +
      'and start the server again.')
  }
  return { access: { endpoints: [etcd.clientUrl], ca: files.ca, ...files.client }, own: { ...etcd, renewCertificates } }
}

function filesIn (dataDir: string, ca: string): EmbeddedFiles {
  const pair = (name: string): { cert: string, key: string } => ({
    cert: join(dataDir, 'certs', `${name}.crt`),
    key: join(dataDir, 'certs', `${name}.key`)
  })
  return { ca, server: pair('etcd-server'), peer: pair('etcd-peer'), client: embeddedClientFiles(dataDir) }
}

async function issueCertificates (files: EmbeddedFiles, ca: CertifiedKey, host: string): Promise<void> {
  // With all addresses of this host: the other members check from which one it calls them.
  const names = localNames([host])
  // etcd's gRPC gateway is a client of its own server.
  await ensureLeaf(files.server, ca, { commonName: 'etcd-server', names, usages: ['server', 'client'] })
  await ensureLeaf(files.peer, ca, { commonName: 'etcd-peer', names, usages: ['server', 'client'] })
  await ensureLeaf(files.client, ca, { commonName: 'lockkeeper', names: [], usages: ['client'] })
}

/**
 * Lets nobody in once a member of another cluster takes this host for one of its own. That cluster was down when this
 * one was begun.
 * @param over aborts when the server ends
 */
export async function pauseOnForeignPeer (
  { foreignPeer: stranger }: EmbeddedMember, dataDir: string, { views, setPause }: AdmissionService, logger: FastifyBaseLogger, over: AbortSignal
): Promise<void> {
  const why = `${await stranger}, a member of another cluster, expects this host in that cluster`
  for (let isTold = false; !over.aborted; isTold = true) {
    const view = await views.refresh()
    // Also after a write whose answer was lost.
    if (view !== undefined && (view.members.length > 1 || view.pause !== undefined)) return
    if (!isTold) {
      logger.error(`${why}, so nobody is let in here. To return to that cluster, stop this server, move ` +
        `${join(dataDir, 'etcd')} and ${join(dataDir, 'etcd.json')} away, and start it: it prints what to do next. ` +
        'To keep this cluster instead, stop that member, then run `lockkeeper resume`.')
    }
    if (view !== undefined) await setPause({ user: 'lockkeeper serve', reason: why, since: systemClock.date() })
    await systemClock.sleep(PAUSE_RETRY_MS, over)
  }
}
