/** The etcd that a server serves, an existing one or its own, and the connection to it. */
import { bothOrNone } from '../config/etcd-access.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { createIssuerCheck } from '../diagnostics/issuer.ts'
import type { IssuerCheck } from '../diagnostics/issuer.ts'
import { certificatesOf, readCredentials } from '../etcd/client/credentials.ts'
import type { Credentials } from '../etcd/client/credentials.ts'
import type { KeyFiles } from '../etcd/process/flags.ts'
import { connectEtcd } from '../etcd/connect.ts'
import type { EtcdWorld } from '../etcd/connect.ts'
import { followRenewals } from '../pki/renewal.ts'
import type { ServerPki } from '../pki/server-pki.ts'
import { systemClock } from '../lib/clock.ts'
import { startOwnEtcd } from './own-etcd.ts'
import type { OwnEtcd } from './own-etcd.ts'
import type { Startup } from './startup.ts'

export interface ServedEtcd {
  readonly world: EtcdWorld
  readonly access: EtcdAccess
  /** What is shown to peer ports, where that is something else than to client ports. */
  readonly peer: KeyFiles | undefined
  readonly own: OwnEtcd | undefined
  readonly checkIssuer: IssuerCheck
}

/**
 * @param existing undefined for an etcd of our own
 * @throws Error that says what to do, and UsageError
 */
export async function openEtcd (
  startup: Startup, existing: EtcdAccess | undefined, pki: ServerPki
): Promise<ServedEtcd> {
  const { flags, metrics, journal, closing, onClose } = startup
  const served = existing === undefined ? await startOwnEtcd(startup, pki) : { access: existing, own: undefined }
  const { access, own } = served
  const peer = bothOrNone(['--etcd-peer-cert', flags.etcdPeerCert], ['--etcd-peer-key', flags.etcdPeerKey])
  const read = async (): Promise<Credentials> => {
    await own?.renewCertificates()
    return readCredentials(access, peer)
  }
  const first = await read()
  const world = connectEtcd({ endpoints: access.endpoints, ...first })
  onClose(world.close)
  metrics.certificate('etcd-client', first.credentials.cert)
  let current = first
  const take = ({ credentials, peerCredentials }: Credentials): void => {
    world.renew(credentials, peerCredentials)
    current = { credentials, peerCredentials }
    metrics.certificate('etcd-client', credentials.cert)
  }
  void followRenewals({ what: 'the certificate for etcd', read, take }, first, systemClock, journal, closing)
  const checkIssuer = createIssuerCheck({ caFile: pki.etcdCaFile, serverCerts: () => certificatesOf(current) })
  return { world, access, peer, own, checkIssuer }
}
