import { requireBothOrNeither } from '../config/etcd-access.ts'
import { listClientCertificates, readCredentials } from '../etcd/client/credentials.ts'
import type { Credentials } from '../etcd/client/credentials.ts'
import { connectEtcd } from '../etcd/connect.ts'
import type { EtcdConnection } from '../etcd/connect.ts'
import { createAccessReader } from '../etcd/probe/access.ts'
import type { AccessReader } from '../etcd/probe/access.ts'
import { systemClock } from '../lib/clock.ts'
import { findIssuer } from '../pki/authority.ts'
import type { KeyPairPaths } from '../pki/files.ts'
import { watchRenewals } from '../pki/renewal.ts'
import type { ServerPki } from '../pki/server-pki.ts'
import { createIssuerCheck } from '../status/issuer.ts'
import type { IssuerCheck } from '../status/issuer.ts'
import type { Backend } from './backend.ts'
import { bindConnection } from './binding.ts'
import type { StartupContext } from './context.ts'

export interface ServerEtcd {
  readonly connection: EtcdConnection
  /** The key pair for peer ports, if it differs from the key pair for client ports. */
  readonly peer: KeyPairPaths | undefined
  /** The PEM CA bundle that verified etcd at startup. */
  readonly etcdCa: string | undefined
  readonly checkIssuer: IssuerCheck
  readonly readAccess: AccessReader
  /** Returns the current credentials for client ports. */
  readonly getCredentials: () => Credentials['credentials']
}

/**
 * Connects to etcd, and reloads the client credentials whenever they change.
 * @throws UsageError if the credentials cannot be read, or --pki-dir belongs to another cluster
 */
export async function openEtcd (context: StartupContext, backend: Backend): Promise<ServerEtcd> {
  const { access, pki, isStandalone } = backend
  const { flags, metrics, logger, shutdownSignal, onClose } = context
  const peer = requireBothOrNeither(['--etcd-peer-cert', flags.etcdPeerCert], ['--etcd-peer-key', flags.etcdPeerKey])
  const loadCredentials = async (): Promise<Credentials> => readCredentials(access, peer)
  let current = await loadCredentials()
  const { endpoints } = access
  const unbound = connectEtcd({ endpoints, ...current })
  onClose(unbound.close)
  // A member's state identifies its cluster, and so does the record of a k0s controller.
  const connection = backend.member === undefined && backend.k0s === undefined
    ? await bindConnection(unbound, flags.dataDir, { endpoints, cas: await listSharedCas(pki) }, logger)
    : unbound
  metrics.recordCertificate('etcd-client', current.credentials.cert)
  // Recorded only once, because etcd does not reload its CA either, and restarts together with its server.
  const { ca, cert } = current.credentials
  if (ca !== undefined && cert !== undefined) metrics.recordCertificate('etcd-ca', findIssuer(String(cert), String(ca)))
  void watchRenewals({
    description: 'the etcd client certificate',
    read: loadCredentials,
    certificateOf: ({ credentials }) => credentials.cert,
    apply (renewed) {
      connection.renew(renewed.credentials, renewed.peerCredentials)
      current = renewed
      metrics.recordCertificate('etcd-client', renewed.credentials.cert)
    }
  }, current, systemClock, logger.child({ certificate: 'etcd-client' }), shutdownSignal)
  const checkIssuer = createIssuerCheck({
    caFile: pki.etcdCaFile,
    serverCerts: () => listClientCertificates(current),
    clientCredentials: isStandalone ? undefined : () => current.credentials
  })
  const getCredentials = (): Credentials['credentials'] => current.credentials
  const readAccess = createAccessReader(connection.store, getCredentials)
  return { connection, peer, etcdCa: current.credentials.ca?.toString(), checkIssuer, readAccess, getCredentials }
}

/** Lists the certificates of the CAs that joiners can get. A CA that is unreadable is reported when one needs it. */
async function listSharedCas ({ etcdCa, caFiles }: ServerPki): Promise<string[]> {
  const clusterCa = await caFiles.readClusterCa().catch(() => undefined)
  return [etcdCa, clusterCa].flatMap(ca => ca?.cert ?? [])
}
