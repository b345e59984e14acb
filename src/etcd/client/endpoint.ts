/**
 * One etcd endpoint, and the only file that touches etcd3's connection handling. etcd3's retries and circuit breakers
 * are off: they repeat writes after ambiguous failures, and take "unhealthy cluster" for a dead host. Every call gets a
 * deadline, and keeps the numeric gRPC code that etcd3 drops. Logging in is done here too, for etcd3 keeps an expired
 * token, and logs in without our connection options.
 */
import { channel } from 'node:diagnostics_channel'
import { Channel, Metadata } from '@grpc/grpc-js'
import type { ClientOptions } from '@grpc/grpc-js'
import { Etcd3 } from 'etcd3'
import type {
  ILeaseGrantRequest, ILeaseGrantResponse,
  ILeaseRevokeRequest, ILeaseRevokeResponse,
  IMemberAddRequest, IMemberAddResponse,
  IMemberListRequest, IMemberListResponse,
  IMemberPromoteRequest, IMemberPromoteResponse,
  IMemberRemoveRequest, IMemberRemoveResponse,
  IMemberUpdateRequest, IMemberUpdateResponse,
  IMoveLeaderRequest, IMoveLeaderResponse,
  IOptions,
  IStatusRequest, IStatusResponse,
  ITxnRequest, ITxnResponse
} from 'etcd3'
import { fail, ok } from '../../admission/ports.ts'
import type { CallOptions, FailureKind, EtcdResult } from '../../admission/ports.ts'
import { urlHost } from '../../lib/net.ts'
import { EtcdChannelCredentials } from './channel-credentials.ts'
import { classifyGrpcError } from './errors.ts'

/** The unary calls in use: request and reply, by service and method as in etcd's rpc.proto. */
export interface UnaryCalls {
  'KV.Txn': [ITxnRequest, ITxnResponse]
  'Lease.LeaseGrant': [ILeaseGrantRequest, ILeaseGrantResponse]
  'Lease.LeaseRevoke': [ILeaseRevokeRequest, ILeaseRevokeResponse]
  'Cluster.MemberAdd': [IMemberAddRequest, IMemberAddResponse]
  'Cluster.MemberRemove': [IMemberRemoveRequest, IMemberRemoveResponse]
  'Cluster.MemberUpdate': [IMemberUpdateRequest, IMemberUpdateResponse]
  'Cluster.MemberList': [IMemberListRequest & { linearizable?: boolean }, IMemberListResponse]
  'Cluster.MemberPromote': [IMemberPromoteRequest, IMemberPromoteResponse]
  'Maintenance.Status': [IStatusRequest, IStatusResponse]
  'Maintenance.MoveLeader': [IMoveLeaderRequest, IMoveLeaderResponse]
}

/** The diagnostics channel (node:diagnostics_channel) that gets an {@link EtcdCall} at the end of every unary call. */
export const ETCD_CALL_CHANNEL = 'lockkeeper:etcd-call'

export interface EtcdCall {
  readonly method: keyof UnaryCalls
  readonly outcome: 'ok' | FailureKind
  readonly durationMs: number
}

type ServiceName = Parameters<Etcd3['pool']['withConnection']>[0]

/** A bidirectional gRPC stream, as far as it is used here. */
export interface DuplexStream<Request, Reply> {
  write: (message: Request) => unknown
  cancel: () => void
  on: ((event: 'data', listener: (reply: Reply) => void) => unknown) &
    ((event: 'error', listener: (error: unknown) => void) => unknown) &
    ((event: 'end', listener: () => void) => unknown)
}

export interface EtcdCredentials {
  /** PEM. Absent for plain http. */
  readonly ca?: Buffer | undefined
  readonly cert?: Buffer | undefined
  readonly key?: Buffer | undefined
  readonly username?: string | undefined
  readonly password?: string | undefined
}

/** gRPC pings. etcd answers more than one in 5 s with GOAWAY (`--grpc-keepalive-min-time`, etcd 3.4 to 3.7). */
const KEEPALIVE_MS = 10_000
/** A connection whose ping is not answered within this time is dead. */
const KEEPALIVE_TIMEOUT_MS = 3_000
/** A host that comes back must be noticed soon; gRPC's default back-off grows to two minutes. */
const RECONNECT_MAX_MS = 1_000
/** Time allowed to exchange the password for a token. */
const AUTHENTICATE_TIMEOUT_MS = 2_000
/** How long a replaced client stays open: longer than any call here takes. */
const OLD_CLIENT_LIVES_MS = 10_000
/** Our own timer fires this long after gRPC's deadline, so that gRPC's more precise error normally wins. */
const DEADLINE_GRACE_MS = 100

const REFUSED_TOKEN: ReadonlySet<string> = new Set([
  'etcdserver: invalid auth token',
  // For a JWT, after etcd's users have changed.
  'etcdserver: revision of auth store is old'
])

/** Said by an etcd that accepts everybody. We go on without a token then, as etcdctl does. */
const NO_USERS = 'etcdserver: authentication is not enabled'

export interface Endpoint {
  readonly url: string
  unary: <C extends keyof UnaryCalls>(
    call: C,
    request: UnaryCalls[C][0],
    options: CallOptions
  ) => Promise<EtcdResult<UnaryCalls[C][1]>>
  /** Opens a stream, whose errors come as events. It ends after `deadlineMs`, or stays open when that is undefined. */
  stream: <Request, Reply>(
    service: 'Watch' | 'Lease',
    method: string,
    deadlineMs?: number
  ) => Promise<EtcdResult<DuplexStream<Request, Reply>>>
  /**
   * Uses these credentials from now on; running calls may finish with the old ones.
   * @throws Error when a certificate or key is invalid; the old credentials stay in use then
   */
  renew: (credentials: EtcdCredentials) => void
  close: () => void
}

/** Gives access to the services that etcd3 has built from etcd's rpc.proto: `pool` is protected. */
class RawEtcd3 extends Etcd3 {
  get connections (): Etcd3['pool'] { return this.pool }
}

const calls = channel(ETCD_CALL_CHANNEL)

type UnaryMethod = (
  request: unknown,
  metadata: unknown,
  options: { deadline: number },
  done: (error: unknown, reply: unknown) => void
) => { cancel: () => void }
type StreamMethod = (metadata: unknown, options: { deadline?: number }) => unknown

/** etcd3 runs everything through fault-handling policies; this one adds nothing. */
type Policies = NonNullable<IOptions['faultHandling']>
const straightThrough = { execute: async (run: () => unknown) => run() } as unknown as NonNullable<Policies['global']>

function connect (url: string, credentials: EtcdCredentials): RawEtcd3 {
  const grpcOptions: ClientOptions = {
    'grpc.keepalive_time_ms': KEEPALIVE_MS,
    'grpc.keepalive_timeout_ms': KEEPALIVE_TIMEOUT_MS,
    'grpc.initial_reconnect_backoff_ms': 100,
    'grpc.max_reconnect_backoff_ms': RECONNECT_MAX_MS,
    // A history of 10,000 members and records stays far below this; etcd's own limit is on requests (1.5 MiB).
    'grpc.max_receive_message_length': 32 * 1024 * 1024,
    // Otherwise two clients of one address would share a connection.
    'grpc.use_local_subchannel_pool': 1,
    // An https_proxy in the shell is meant for the internet; etcd is nearby, often on loopback.
    'grpc.enable_http_proxy': 0
  }
  if (url.startsWith('https:')) {
    const secure = new EtcdChannelCredentials(urlHost(url), credentials)
    grpcOptions.channelFactoryOverride = (address, _credentials, options) => new Channel(address, secure, options)
  }
  const faultHandling = { global: straightThrough, host: () => straightThrough }
  return new RawEtcd3({ hosts: url, faultHandling, grpcOptions })
}

function statusOf (error: unknown): { code: number; details: string } {
  const status = (error ?? {}) as { code?: unknown; details?: unknown }
  const code = typeof status.code === 'number' ? status.code : 2 // UNKNOWN
  if (typeof status.details === 'string') return { code, details: status.details }
  return { code, details: error instanceof Error ? error.message : String(error) }
}

/** What all calls to one endpoint share. */
interface Session {
  readonly url: string
  credentials: EtcdCredentials
  client: RawEtcd3
  /** The metadata that identifies us to etcd, with a token where a password is used. Undefined until needed. */
  identity: Promise<EtcdResult<Metadata>> | undefined
  closed: boolean
}

/**
 * A client of one endpoint.
 * @param url `http://host:port` or `https://host:port`
 * @throws Error when the certificate or key is invalid (gRPC reads them at once)
 */
export function createEndpoint (url: string, credentials: EtcdCredentials): Endpoint {
  const session: Session = { url, credentials, client: connect(url, credentials), identity: undefined, closed: false }
  return {
    url,
    async unary (call, request, options) {
      const first = await callOnce(session, call, request, options)
      if (first.ok || session.credentials.username === undefined || session.closed) return first
      // With a refused token nothing was done: the one case in which even a write may be sent again.
      if (!REFUSED_TOKEN.has(first.failure.message)) return first
      session.identity = undefined
      return callOnce(session, call, request, options)
    },
    stream: (service, method, deadlineMs) => openStream(session, service, method, deadlineMs),
    renew (renewed) {
      const old = session.client
      session.client = connect(url, renewed)
      session.credentials = renewed
      session.identity = undefined
      setTimeout(() => { old.close() }, OLD_CLIENT_LIVES_MS).unref()
    },
    close () {
      session.closed = true
      session.client.close()
    }
  }
}

async function stubOf ({ client }: Session, service: ServiceName): Promise<unknown> {
  return client.connections.withConnection(service, ({ client: stub }) => stub)
}

/** Logs in once for all calls, until etcd refuses the token. */
async function identify (session: Session): Promise<EtcdResult<Metadata>> {
  session.identity ??= login(session).then(result => {
    if (!result.ok) session.identity = undefined
    return result
  })
  return session.identity
}

async function login (session: Session): Promise<EtcdResult<Metadata>> {
  const { username, password } = session.credentials
  const metadata = new Metadata()
  if (username === undefined || password === undefined) return ok(metadata)
  const auth = await stubOf(session, 'Auth') as { Authenticate: UnaryMethod }
  const deadline = Date.now() + AUTHENTICATE_TIMEOUT_MS
  return new Promise(resolve => {
    auth.Authenticate({ name: username, password }, new Metadata(), { deadline }, (error, reply) => {
      if (error === null || error === undefined) {
        metadata.set('token', (reply as { token: string }).token)
        resolve(ok(metadata))
        return
      }
      const { code, details } = statusOf(error)
      if (details === NO_USERS) {
        resolve(ok(metadata))
        return
      }
      // Whatever became of the login, the call that needed it was never sent.
      const isRefused = classifyGrpcError(code, details).kind === 'auth'
      resolve(fail(isRefused ? 'auth' : 'never-sent', details))
    })
  })
}

async function callOnce<C extends keyof UnaryCalls> (
  session: Session,
  call: C,
  request: UnaryCalls[C][0],
  { timeoutMs, signal }: CallOptions
): Promise<EtcdResult<UnaryCalls[C][1]>> {
  if (session.closed) return fail('never-sent', 'the client is closed')
  if (signal?.aborted === true) return fail('never-sent', 'given up before it was sent')
  const [service, method] = call.split('.') as [ServiceName, string]
  const beganAtMs = performance.now()
  return new Promise(resolve => {
    let running: { cancel: () => void } | undefined
    let sent = false
    let settled = false
    const settle = (result: EtcdResult<UnaryCalls[C][1]>): void => {
      // gRPC reports a call that was cancelled here once more.
      if (settled) return
      settled = true
      clearTimeout(timer)
      signal?.removeEventListener('abort', onAbort)
      const outcome = result.ok ? 'ok' : result.failure.kind
      calls.publish({ method: call, outcome, durationMs: performance.now() - beganAtMs } satisfies EtcdCall)
      resolve(result)
    }
    const giveUp = (message: string): void => {
      running?.cancel()
      settle(fail(sent ? 'ambiguous' : 'never-sent', message))
    }
    const onAbort = (): void => giveUp('given up while the answer was outstanding')
    const onTimeout = (): void => giveUp(`no answer from ${session.url} within ${timeoutMs} ms`)
    const timer = setTimeout(onTimeout, timeoutMs + DEADLINE_GRACE_MS)
    signal?.addEventListener('abort', onAbort, { once: true })
    const send = async (): Promise<void> => {
      const identity = await identify(session)
      const stub = await stubOf(session, service) as Record<string, UnaryMethod | undefined>
      // Given up during the login, and reported as never sent: it must not be sent now.
      if (settled) return
      if (!identity.ok) { settle(identity); return }
      const run = stub[method]
      if (run === undefined) { settle(fail('invalid', `etcd3 has no ${call}`)); return }
      sent = true
      running = run.call(stub, request, identity.value, { deadline: Date.now() + timeoutMs }, (error, reply) => {
        if (error === null || error === undefined) { settle(validateReply(call, reply)); return }
        const { code, details } = statusOf(error)
        settle({ ok: false, failure: classifyGrpcError(code, details) })
      })
    }
    // etcd3 throws when its client is closed.
    send().catch((error: unknown) => { settle(fail('never-sent', statusOf(error).details)) })
  })
}

/** Status is requested at URLs that members advertise, and protobuf decodes an omitted header as null. */
function validateReply<C extends keyof UnaryCalls> (call: C, reply: unknown): EtcdResult<UnaryCalls[C][1]> {
  const isMalformed = call === 'Maintenance.Status' && (reply as { header: unknown }).header === null
  return isMalformed ? fail('invalid', 'the Status response has no header') : ok(reply as UnaryCalls[C][1])
}

async function openStream<Request, Reply> (
  session: Session,
  service: 'Watch' | 'Lease',
  method: string,
  deadlineMs: number | undefined
): Promise<EtcdResult<DuplexStream<Request, Reply>>> {
  if (session.closed) return fail('never-sent', 'the client is closed')
  const identity = await identify(session)
  if (!identity.ok) return identity
  // Without this, a member that is cut off from the others keeps the stream open, and a watch stays silent for ever.
  const metadata = identity.value.clone()
  metadata.set('hasleader', 'true')
  try {
    const stub = await stubOf(session, service) as Record<string, StreamMethod | undefined>
    const options = deadlineMs === undefined ? {} : { deadline: Date.now() + deadlineMs }
    const opened = stub[method]?.(metadata, options)
    if (opened === undefined) return fail('invalid', `etcd3 has no ${service}.${method}`)
    return ok(opened as DuplexStream<Request, Reply>)
  } catch (error) {
    const { code, details } = statusOf(error)
    return { ok: false, failure: classifyGrpcError(code, details) }
  }
}
