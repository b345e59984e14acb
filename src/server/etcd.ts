import { createIssuerCheck } from '../api/status/issuer.ts'
import type { IssuerCheck } from '../api/status/issuer.ts'
import { listClientCertificates } from '../etcd/client/credentials.ts'
import type { Credentials } from '../etcd/client/credentials.ts'
import { connectEtcd } from '../etcd/connect.ts'
import type { EtcdConnection } from '../etcd/connect.ts'
import { createAccessReader } from '../etcd/probe/access.ts'
import type { AccessReader } from '../etcd/probe/access.ts'
import { systemClock } from '../lib/clock.ts'
import { findIssuer } from '../pki/authority.ts'
import { watchRenewals } from '../pki/renewal.ts'
import type { SharedPki } from '../pki/trust/server-pki.ts'
import type { Backend } from './backend.ts'
import { bindConnection } from './binding.ts'
import type { ServiceContext } from './context.ts'

/** How the services reach their cluster. */
export interface EtcdSource extends Pick<Backend, 'isStandalone' | 'member' | 'k0s'> {
  readonly endpoints: readonly string[]
  /** Is called again periodically, to find renewed certificates. */
  readonly loadCredentials: () => Promise<Credentials>
  readonly pki: SharedPki
}

export interface ServerEtcd {
  readonly connection: EtcdConnection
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
export async function openEtcd (context: ServiceContext, source: EtcdSource): Promise<ServerEtcd> {
  const { endpoints, loadCredentials, pki, isStandalone } = source
  const { dataDir, metrics, logger, shutdownSignal, onClose } = context
  let current = await loadCredentials()
  const opened = connectEtcd({ endpoints, expected: source.member ?? 'attached', ...current })
  onClose(opened.close)
  // A member's state identifies its cluster, and so does the record of a k0s controller.
  const connection = source.member === undefined && source.k0s === undefined
    ? await bindConnection(opened, dataDir, { endpoints, cas: await listSharedCas(pki) }, logger)
    : opened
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
  return { connection, etcdCa: current.credentials.ca?.toString(), checkIssuer, readAccess, getCredentials }
}

/** Lists the certificates of the CAs that joiners can get. A CA that is unreadable is reported when one needs it. */
async function listSharedCas ({ etcdCa, caFiles }: SharedPki): Promise<string[]> {
  const clusterCa = await caFiles.readClusterCa().catch(() => undefined)
  return [etcdCa, clusterCa].flatMap(ca => ca?.cert ?? [])
}
