/** The etcd that a server serves, an existing one or its own, and the connection to it. */
import { requireBothOrNeither } from '../config/etcd-access.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { createIssuerCheck } from '../diagnostics/issuer.ts'
import type { IssuerCheck } from '../diagnostics/issuer.ts'
import { listClientCertificates, readCredentials } from '../etcd/client/credentials.ts'
import type { Credentials } from '../etcd/client/credentials.ts'
import type { KeyFiles } from '../etcd/process/flags.ts'
import { connectEtcd } from '../etcd/connect.ts'
import type { EtcdConnection } from '../etcd/connect.ts'
import { watchRenewals } from '../pki/renewal.ts'
import type { ServerPki } from '../pki/server-pki.ts'
import { systemClock } from '../lib/clock.ts'
import { startEmbeddedMember } from './own-etcd.ts'
import type { EmbeddedMember } from './own-etcd.ts'
import type { StartupContext } from './startup.ts'

export interface ServedEtcd {
  readonly connection: EtcdConnection
  readonly access: EtcdAccess
  /** What is shown to peer ports, where that is something else than to client ports. */
  readonly peer: KeyFiles | undefined
  readonly embedded: EmbeddedMember | undefined
  readonly checkIssuer: IssuerCheck
}

/**
 * @param existing undefined for an etcd of our own
 * @throws Error that says what to do, and UsageError
 */
export async function openEtcd (
  startup: StartupContext, existing: EtcdAccess | undefined, pki: ServerPki
): Promise<ServedEtcd> {
  const { flags, metrics, admissionLogger: journal, closing, onClose } = startup
  const served = existing === undefined ? await startEmbeddedMember(startup, pki) : { access: existing, own: undefined }
  const { access, own } = served
  const peer = requireBothOrNeither(['--etcd-peer-cert', flags.etcdPeerCert], ['--etcd-peer-key', flags.etcdPeerKey])
  const read = async (): Promise<Credentials> => {
    await own?.renewCertificates()
    return readCredentials(access, peer)
  }
  const first = await read()
  const world = connectEtcd({ endpoints: access.endpoints, ...first })
  onClose(world.close)
  metrics.recordCertificate('etcd-client', first.credentials.cert)
  let current = first
  const take = ({ credentials, peerCredentials }: Credentials): void => {
    world.renew(credentials, peerCredentials)
    current = { credentials, peerCredentials }
    metrics.recordCertificate('etcd-client', credentials.cert)
  }
  void watchRenewals({ description: 'the certificate for etcd', read, apply: take }, first, systemClock, journal, closing)
  const checkIssuer = createIssuerCheck({ caFile: pki.etcdCaFile, serverCerts: () => listClientCertificates(current) })
  return { connection: world, access, peer, embedded: own, checkIssuer }
}
