/** Implements the admission core's etcd interfaces (src/admission/ports.ts) for a real cluster. */
import { NOOP_LOGGER } from '../admission/ports.ts'
import type { AdmissionDeps, MembershipApi, Prober } from '../admission/ports.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import { systemClock } from '../lib/clock.ts'
import { resolveHost } from '../lib/dns.ts'
import type { Store } from '../lib/etcd.ts'
import type { KeyPairPaths } from '../pki/files.ts'
import { bindEndpoint } from './client/bound-endpoint.ts'
import type { ExpectedCluster } from './client/bound-endpoint.ts'
import { createClusterClient } from './client/cluster-client.ts'
import type { ClusterClient } from './client/cluster-client.ts'
import { readCredentials } from './client/credentials.ts'
import type { Credentials } from './client/credentials.ts'
import { createEndpoint } from './client/endpoint.ts'
import type { Endpoint, EtcdCredentials } from './client/endpoint.ts'
import { createMembershipApi } from './client/membership.ts'
import { createStore } from './client/store.ts'
import { createEtcdHttpClient } from './probe/http-client.ts'
import type { PeerCredentials } from './probe/http-client.ts'
import { createMemberClients } from './probe/member-clients.ts'
import type { MemberClients } from './probe/member-clients.ts'
import { createProber } from './probe/prober.ts'

/**
 * Why a connection is not bound to a member's cluster:
 * - attached: the endpoints are the operator's, and a restore may change their cluster's ID. See server/binding.ts.
 * - probe: the caller is finding out which cluster responds, or accepts only what a CA has signed.
 * - private: the caller has started this etcd itself.
 */
type Unbound = 'attached' | 'probe' | 'private'

export interface EtcdOptions extends Credentials {
  /** One or more client URLs: `http://host:port`, `https://host:port` or `unixs:///path`. */
  readonly endpoints: readonly string[]
  /** Every call to an endpoint in another cluster than this fails, and changes nothing there. */
  readonly expected: ExpectedCluster | Unbound
}

export interface EtcdConnection {
  readonly store: Store
  readonly membership: MembershipApi
  readonly prober: Prober
  /** For the calls that the interfaces above do not cover. */
  readonly client: ClusterClient
  readonly memberClients: MemberClients
  /** Describes the other cluster, once a call has failed because of `expected`. */
  readonly mismatch: () => string | undefined
  /**
   * Switches to renewed credentials.
   * @throws Error if a certificate or key is invalid
   */
  renew: (credentials: EtcdCredentials, peerCredentials: PeerCredentials) => void
  /** Closes all watches and connections. Revoke leases before calling this. */
  close: () => void
}

/**
 * Reads the credentials for a connection to etcd.
 * @param peer the key pair for peer ports; defaults to the client key pair
 * @throws UsageError if a file is unreadable, or a key pair is invalid
 */
export async function loadEtcdOptions (
  access: EtcdAccess, expected: EtcdOptions['expected'], peer?: KeyPairPaths
): Promise<EtcdOptions> {
  return { endpoints: access.endpoints, expected, ...await readCredentials(access, peer) }
}

/**
 * Connects to etcd, runs `action`, and closes the connection.
 * @throws Error if a certificate or key is invalid
 */
export async function withEtcd<T> (options: EtcdOptions, action: (etcd: EtcdConnection) => Promise<T>): Promise<T> {
  const etcd = connectEtcd(options)
  try {
    return await action(etcd)
  } finally {
    etcd.close()
  }
}

/** Returns the dependencies with which the admission core runs on a connection. */
export function toAdmissionDeps ({ store, membership, prober }: EtcdConnection, logger = NOOP_LOGGER): AdmissionDeps {
  return { store, membership, prober, clock: systemClock, resolveHost, logger }
}

/**
 * Creates the store, membership API and prober for an etcd cluster, without waiting for a connection.
 * @throws Error if a certificate or key is invalid
 */
export function connectEtcd ({ endpoints, expected, credentials, peerCredentials }: EtcdOptions): EtcdConnection {
  let mismatch: string | undefined
  const bind = (endpoint: Endpoint): Endpoint => typeof expected === 'string'
    ? endpoint
    : bindEndpoint(endpoint, expected, systemClock, message => { mismatch = message })
  const client = createClusterClient(endpoints.map(url => bind(createEndpoint(url, credentials))), systemClock)
  const memberClients = createMemberClients(client, credentials)
  const peerClient = createEtcdHttpClient(peerCredentials)
  const store = createStore(client, systemClock)
  return {
    store,
    membership: createMembershipApi(client, memberClients, systemClock),
    prober: createProber(memberClients, peerClient),
    client,
    memberClients,
    mismatch: () => mismatch,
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
