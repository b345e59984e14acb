/**
 * A plain etcd3 client with no retries and no circuit breaker. Tests use it to change and inspect a cluster
 * independently of the code under test.
 */
import { readFileSync } from 'node:fs'
import { Etcd3 } from 'etcd3'
import type { IMember, IOptions } from 'etcd3'
import type { EtcdTls, Teardown } from './etcd.ts'

export interface RawMember {
  /** The member ID in decimal. */
  readonly id: string
  readonly name: string
  readonly peerUrls: readonly string[]
  readonly clientUrls: readonly string[]
  readonly isLearner: boolean
}

export interface RawClient {
  readonly client: Etcd3
  /** Returns the endpoint's local member list. On etcd 3.5 and later, `linearizable` requests a quorum read. */
  list: (linearizable?: boolean) => Promise<RawMember[]>
  addLearner: (peerUrl: string) => Promise<RawMember>
  addVoter: (peerUrl: string) => Promise<RawMember>
  /** `promote` and `remove` take a decimal member ID. */
  promote: (id: string) => Promise<void>
  remove: (id: string) => Promise<void>
}

const CALL_TIMEOUT_MS = 10_000
/** gRPC's default backoff grows to two minutes, which is too slow to notice that an endpoint has recovered. */
const MAX_RECONNECT_BACKOFF_MS = 1_000

/**
 * Creates a client for a single endpoint and closes it at teardown.
 *
 * @param endpoint a client URL
 * @param timeoutMs the timeout of each unary call
 */
export function createRawClient (t: Teardown, endpoint: string, tls?: EtcdTls, timeoutMs = CALL_TIMEOUT_MS): RawClient {
  const noRetryPolicy = { execute: <T> (call: (context: never) => T): T => call(undefined as never) }
  const credentials = tls && {
    rootCertificate: readFileSync(tls.ca),
    certChain: readFileSync(tls.cert),
    privateKey: readFileSync(tls.key)
  }
  const options = {
    hosts: [endpoint],
    grpcOptions: {
      // Node 26 does not accept an IP address as the TLS server name. The test certificates also cover localhost.
      'grpc.ssl_target_name_override': 'localhost',
      'grpc.initial_reconnect_backoff_ms': 100,
      'grpc.max_reconnect_backoff_ms': MAX_RECONNECT_BACKOFF_MS
    },
    faultHandling: { host: () => noRetryPolicy, global: noRetryPolicy },
    defaultCallOptions: ({ isStream }: { isStream: boolean }) => isStream ? {} : { deadline: Date.now() + timeoutMs },
    ...credentials === undefined ? {} : { credentials }
  } as unknown as IOptions // etcd3 expects cockatiel policies, but only calls their `execute` method.
  const client = new Etcd3(options)
  t.teardown(() => { client.close() })

  const add = async (peerUrl: string, isLearner: boolean): Promise<RawMember> => {
    const { member } = await client.cluster.memberAdd({ peerURLs: [peerUrl], isLearner })
    return toRawMember(member)
  }
  return {
    client,
    list: async (linearizable = false) => {
      const { members } = await client.cluster.memberList({ linearizable })
      return members.map(toRawMember)
    },
    addLearner: peerUrl => add(peerUrl, true),
    addVoter: peerUrl => add(peerUrl, false),
    promote: async id => { await client.cluster.memberPromote({ ID: id }) },
    remove: async id => { await client.cluster.memberRemove({ ID: id }) }
  }
}

function toRawMember ({ ID: id, name, peerURLs: peerUrls, clientURLs: clientUrls, isLearner }: IMember): RawMember {
  return { id, name, peerUrls, clientUrls, isLearner }
}
