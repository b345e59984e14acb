/** Implements the admission core's etcd interfaces (src/admission/ports.ts) for a real cluster. */
import type { Defragmenter } from '../defrag/ports.ts'
import type { MembershipApi, Prober, Store } from '../admission/ports.ts'
import { systemClock } from '../lib/clock.ts'
import { createClusterClient } from './client/cluster-client.ts'
import type { Credentials } from './client/credentials.ts'
import { createDefragmenter } from '../defrag/defragmenter.ts'
import { createEndpoint } from './client/endpoint.ts'
import type { EtcdCredentials } from './client/endpoint.ts'
import { createMembershipApi } from './client/membership.ts'
import { createStore } from './client/store.ts'
import { createMemberClients } from './probe/member-clients.ts'
import { createEtcdHttpClient } from './probe/http-client.ts'
import type { PeerCredentials } from './probe/http-client.ts'
import { createProber } from './probe/prober.ts'

export interface EtcdOptions extends Credentials {
  /** One or more client URLs: `http://host:port` or `https://host:port`. */
  readonly endpoints: readonly string[]
}

export interface EtcdConnection {
  readonly store: Store
  readonly membership: MembershipApi
  readonly prober: Prober
  readonly defragmenter: Defragmenter
  /**
   * Switches to renewed credentials.
   * @throws Error if a certificate or key is invalid
   */
  renew: (credentials: EtcdCredentials, peerCredentials: PeerCredentials) => void
  /** Closes all watches and connections. Revoke leases before calling this. */
  close: () => void
}

/**
 * Creates the store, membership API and prober for an etcd cluster, without waiting for a connection.
 * @throws Error if a certificate or key is invalid
 */
export function connectEtcd ({ endpoints, credentials, peerCredentials }: EtcdOptions): EtcdConnection {
  const client = createClusterClient(endpoints.map(url => createEndpoint(url, credentials)), systemClock)
  const memberClients = createMemberClients(client, credentials)
  const peerClient = createEtcdHttpClient(peerCredentials)
  const store = createStore(client, systemClock)
  return {
    store,
    membership: createMembershipApi(client, memberClients, systemClock),
    prober: createProber(memberClients, peerClient),
    defragmenter: createDefragmenter(client, memberClients),
    renew (newCredentials, newPeerCredentials) {
      peerClient.renew(newPeerCredentials)
      memberClients.renew(newCredentials)
      client.renew(newCredentials)
    },
    close () {
      store.close()
      peerClient.close()
      memberClients.close()
      client.close()
    }
  }
}
