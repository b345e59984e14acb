/** Implements what the admission core needs of etcd, on real endpoints. */
import type { Membership, Prober, Store } from '../admission/ports.ts'
import { systemClock } from '../lib/clock.ts'
import { createClusterClient } from './client/cluster-client.ts'
import type { Credentials } from './client/credentials.ts'
import { createEndpoint } from './client/endpoint.ts'
import type { EtcdCredentials } from './client/endpoint.ts'
import { createMemberClients } from './probe/member-clients.ts'
import { createMembership } from './client/membership.ts'
import { createEtcdHttpClient } from './probe/peer-port.ts'
import type { PeerCredentials } from './probe/peer-port.ts'
import { createProber } from './probe/prober.ts'
import { createStore } from './client/store.ts'

export interface EtcdOptions extends Credentials {
  /** `http://host:port` or `https://host:port`, at least one. */
  readonly endpoints: readonly string[]
}

export interface EtcdConnection {
  readonly store: Store
  readonly membership: Membership
  readonly prober: Prober
  /**
   * Uses renewed certificates from now on.
   * @throws Error when a certificate or key is invalid
   */
  renew: (credentials: EtcdCredentials, peerCredentials: PeerCredentials) => void
  /** Closes watches and connections. Leases have to be revoked before. */
  close: () => void
}

/** @throws Error when a certificate or key is invalid */
export function connectEtcd ({ endpoints, credentials, peerCredentials }: EtcdOptions): EtcdConnection {
  const client = createClusterClient(endpoints.map(url => createEndpoint(url, credentials)), systemClock)
  const members = createMemberClients(client, credentials)
  const peerPorts = createEtcdHttpClient(peerCredentials)
  const store = createStore(client, systemClock)
  return {
    store,
    membership: createMembership(client, members, systemClock),
    prober: createProber(members, peerPorts),
    renew (renewed, renewedForPeers) {
      peerPorts.renew(renewedForPeers)
      members.renew(renewed)
      client.renew(renewed)
    },
    close () {
      store.close()
      peerPorts.close()
      members.close()
      client.close()
    }
  }
}
