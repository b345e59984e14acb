/**
 * etcd3 without Lockkeeper's own layer: for changing a cluster behind Lockkeeper's back, and for checking its state
 * independently of the code under test. No retries, no circuit breaker: one call, one answer.
 */
import { readFileSync } from 'node:fs'
import { Etcd3 } from 'etcd3'
import type { IMember, IOptions } from 'etcd3'
import type { EtcdTls, Teardown } from './etcd.ts'

export interface RawMember {
  /** Decimal. */
  readonly id: string
  readonly name: string
  readonly peerUrls: readonly string[]
  readonly clientUrls: readonly string[]
  readonly isLearner: boolean
}

export interface RawClient {
  readonly client: Etcd3
  /** What the endpoint believes; on 3.5 and newer `linearizable` asks the quorum. */
  list: (linearizable?: boolean) => Promise<RawMember[]>
  addLearner: (peerUrl: string) => Promise<RawMember>
  addVoter: (peerUrl: string) => Promise<RawMember>
  /** By decimal ID. */
  promote: (id: string) => Promise<void>
  remove: (id: string) => Promise<void>
}

const CALL_TIMEOUT_MS = 10_000
/** So that a returning endpoint is noticed soon: gRPC's own back-off grows to two minutes. */
const RECONNECT_MAX_MS = 1_000

/**
 * A client of one endpoint, closed at teardown.
 *
 * @param endpoint - a client URL
 * @param timeoutMs - of each call
 */
export function createRawClient (t: Teardown, endpoint: string, tls?: EtcdTls, timeoutMs: number = CALL_TIMEOUT_MS): RawClient {
  const once = { execute: <T> (work: (context: never) => T): T => work(undefined as never) }
  const credentials = tls && {
    rootCertificate: readFileSync(tls.ca),
    certChain: readFileSync(tls.cert),
    privateKey: readFileSync(tls.key)
  }
  const options = {
    hosts: [endpoint],
    grpcOptions: {
      // Node 26 does not accept the URL's address as a server name; the tests' certificates name both.
      'grpc.ssl_target_name_override': 'localhost',
      'grpc.initial_reconnect_backoff_ms': 100,
      'grpc.max_reconnect_backoff_ms': RECONNECT_MAX_MS
    },
    faultHandling: { host: () => once, global: once },
    defaultCallOptions: ({ isStream }: { isStream: boolean }) => isStream ? {} : { deadline: Date.now() + timeoutMs },
    ...credentials === undefined ? {} : { credentials }
  } as unknown as IOptions // etcd3 wants cockatiel's policies; `once` has the only method of theirs that it calls.
  const client = new Etcd3(options)
  t.teardown(() => { client.close() })

  const add = async (peerUrl: string, isLearner: boolean): Promise<RawMember> => {
    const { member } = await client.cluster.memberAdd({ peerURLs: [peerUrl], isLearner })
    return bareMember(member)
  }
  return {
    client,
    list: async (linearizable = false) => {
      const { members } = await client.cluster.memberList({ linearizable })
      return members.map(bareMember)
    },
    addLearner: peerUrl => add(peerUrl, true),
    addVoter: peerUrl => add(peerUrl, false),
    promote: async id => { await client.cluster.memberPromote({ ID: id }) },
    remove: async id => { await client.cluster.memberRemove({ ID: id }) }
  }
}

function bareMember ({ ID: id, name, peerURLs: peerUrls, clientURLs: clientUrls, isLearner }: IMember): RawMember {
  return { id, name, peerUrls, clientUrls, isLearner }
}
