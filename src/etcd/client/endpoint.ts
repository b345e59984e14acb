/**
 * A client for a single etcd endpoint. No other module uses etcd3's connection handling.
 *
 * etcd3's retries and circuit breakers are disabled, because they repeat writes after ambiguous failures and treat
 * "unhealthy cluster" as a dead host. Every call has a deadline and preserves the numeric gRPC code, which etcd3 drops.
 * Authentication is also implemented here, because etcd3 reuses expired tokens and ignores our connection options when
 * it logs in.
 */
import { channel } from 'node:diagnostics_channel'
import { finished } from 'node:stream'
import { connectivityState, Metadata } from '@grpc/grpc-js'
import type { Client, ClientDuplexStream, ClientOptions, ClientReadableStream } from '@grpc/grpc-js'
import { Etcd3 } from 'etcd3'
import type {
  IAlarmRequest, IAlarmResponse,
  IAuthUserGrantRoleRequest,
  ICompactionRequest, ICompactionResponse,
  IDefragmentResponse,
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
import { formatSeconds } from '../../lib/duration.ts'
import { errorMessage } from '../../lib/errors.ts'
import { fail, ok } from '../../lib/etcd.ts'
import type { CallOptions, EtcdResult, FailureKind } from '../../lib/etcd.ts'
import { isTlsUrl, parseSocketUrl, urlHost } from '../../lib/net.ts'
import { createChannelCredentials } from './channel-credentials.ts'
import { classifyGrpcError } from './errors.ts'
import { callStatus } from './status-quota.ts'
import type { StatusQuota } from './status-quota.ts'
import { adoptStub, ownChannels } from './stubs.ts'

/** The request and response type of each unary call, keyed by its service and method in etcd's rpc.proto. */
export interface UnaryCalls {
  'Auth.AuthDisable': [Record<string, never>, unknown]
  'Auth.AuthEnable': [Record<string, never>, unknown]
  'Auth.Authenticate': [{ name: string, password: string }, unknown]
  'Auth.RoleList': [Record<string, never>, { roles: string[] }]
  'Auth.UserAdd': [{ name: string, password?: string, options: { no_password: boolean } }, unknown]
  'Auth.UserChangePassword': [{ name: string, password: string }, unknown]
  'Auth.UserGrantRole': [IAuthUserGrantRoleRequest, unknown]
  'Auth.UserList': [Record<string, never>, { users: string[] }]
  'KV.Compact': [ICompactionRequest, ICompactionResponse]
  'KV.Txn': [ITxnRequest, ITxnResponse]
  'Lease.LeaseGrant': [ILeaseGrantRequest, ILeaseGrantResponse]
  'Lease.LeaseRevoke': [ILeaseRevokeRequest, ILeaseRevokeResponse]
  'Cluster.MemberAdd': [IMemberAddRequest, IMemberAddResponse]
  'Cluster.MemberRemove': [IMemberRemoveRequest, IMemberRemoveResponse]
  'Cluster.MemberUpdate': [IMemberUpdateRequest, IMemberUpdateResponse]
  'Cluster.MemberList': [IMemberListRequest & { linearizable?: boolean }, IMemberListResponse]
  'Cluster.MemberPromote': [IMemberPromoteRequest, IMemberPromoteResponse]
  'Maintenance.Alarm': [IAlarmRequest, IAlarmResponse]
  'Maintenance.Defragment': [Record<string, never>, IDefragmentResponse]
  'Maintenance.Status': [IStatusRequest, IStatusResponse & StatusQuota]
  'Maintenance.MoveLeader': [IMoveLeaderRequest, IMoveLeaderResponse]
}

/** The node:diagnostics_channel on which every completed unary call is published as an {@link EtcdCall}. */
export const ETCD_CALL_CHANNEL = 'lockkeeper:etcd-call'

export interface EtcdCall {
  readonly method: keyof UnaryCalls
  readonly outcome: 'ok' | FailureKind
  readonly durationMs: number
}

type ServiceName = Parameters<Etcd3['pool']['withConnection']>[0]

/** The subset of a bidirectional gRPC stream that Lockkeeper uses. */
export interface DuplexStream<Request, Reply> {
  write: (message: Request) => unknown
  /** Closes the sending side only. Replies still arrive. */
  end: () => unknown
  cancel: () => void
  on: ((event: 'data', listener: (reply: Reply) => void) => unknown) &
    ((event: 'error', listener: (error: unknown) => void) => unknown) &
    ((event: 'end', listener: () => void) => unknown)
}

export interface EtcdCredentials {
  /** `ca`, `cert` and `key` are PEM. They are absent for plain HTTP. */
  readonly ca?: Buffer | undefined
  readonly cert?: Buffer | undefined
  readonly key?: Buffer | undefined
  readonly username?: string | undefined
  readonly password?: string | undefined
}

/** etcd sends GOAWAY if it is pinged more than once every 5 s (`--grpc-keepalive-min-time`, etcd 3.4 to 3.7). */
const KEEPALIVE_INTERVAL_MS = 10_000
const KEEPALIVE_TIMEOUT_MS = 3_000
/** gRPC's default backoff grows to two minutes, which is too slow to notice that a host has recovered. */
const MAX_RECONNECT_BACKOFF_MS = 1_000
/** A login hashes a password and commits an entry. It outlives its call, so that a slow one still serves the next. */
const AUTHENTICATE_TIMEOUT_MS = 8_000
/** A replaced client stays open long enough for its in-flight calls to finish. */
const DRAIN_TIMEOUT_MS = 10_000
/** Our own timer fires this long after gRPC's deadline, so that gRPC's more precise error normally wins. */
const DEADLINE_GRACE_MS = 100

const STALE_TOKEN_ERRORS: ReadonlySet<string> = new Set([
  'etcdserver: invalid auth token',
  // Returned for a JWT that was issued before etcd's users changed.
  'etcdserver: revision of auth store is old'
])

/** The response to a login while authentication is disabled. Calls then proceed without a token, as in etcdctl. */
export const AUTH_DISABLED_ERROR = 'etcdserver: authentication is not enabled'

export interface Endpoint {
  readonly url: string
  /** Makes a unary call. Failures are returned, not thrown. */
  unary: <C extends keyof UnaryCalls>(
    call: C,
    request: UnaryCalls[C][0],
    options: CallOptions
  ) => Promise<EtcdResult<UnaryCalls[C][1]>>
  /** Opens a stream, which reports errors as events. Without `timeoutMs`, it lasts until etcd starts to stop. */
  stream: <Request, Reply>(
    service: 'Watch' | 'Lease',
    method: string,
    timeoutMs?: number
  ) => Promise<EtcdResult<DuplexStream<Request, Reply>>>
  /** Opens a server stream for a call without arguments. It has no deadline, and does not require a leader. */
  download: (service: ServiceName, method: string) => Promise<EtcdResult<ClientReadableStream<unknown>>>
  /**
   * Switches to new credentials. In-flight calls may finish with the old ones.
   * @throws Error if a certificate or key is invalid, in which case the old credentials stay in use
   */
  renew: (credentials: EtcdCredentials) => void
  close: () => void
}

const callChannel = channel(ETCD_CALL_CHANNEL)

type UnaryMethod = (
  request: unknown,
  metadata: unknown,
  options: { deadline: number },
  done: (error: unknown, reply: unknown) => void
) => { cancel: () => void }
type GrpcStream = ClientDuplexStream<unknown, unknown>
type StreamMethod = (metadata: unknown, options: { deadline?: number }) => GrpcStream
type DownloadMethod = (request: object, metadata: unknown) => ClientReadableStream<unknown>

type Policies = NonNullable<IOptions['faultHandling']>
/** etcd3 runs every call through a fault-handling policy. This policy is a no-op. */
const noopPolicy = { execute: async (run: () => unknown) => run() } as unknown as NonNullable<Policies['global']>

function connect (url: string, credentials: EtcdCredentials): Etcd3 {
  const socket = parseSocketUrl(url)
  const tls = isTlsUrl(url) ? createChannelCredentials(socket?.host ?? urlHost(url), credentials) : undefined
  const grpcOptions: ClientOptions = {
    ...ownChannels(tls),
    'grpc.keepalive_time_ms': KEEPALIVE_INTERVAL_MS,
    'grpc.keepalive_timeout_ms': KEEPALIVE_TIMEOUT_MS,
    'grpc.initial_reconnect_backoff_ms': 100,
    'grpc.max_reconnect_backoff_ms': MAX_RECONNECT_BACKOFF_MS,
    // Ample for a history of 10,000 members and join records. etcd itself only limits requests (1.5 MiB).
    'grpc.max_receive_message_length': 32 * 1024 * 1024,
    // Node's 64 KiB starve a snapshot. Much more would delay the keepalive's response on a slow link.
    'grpc-node.flow_control_window': 256 * 1024,
    // By default, clients of the same address share a connection.
    'grpc.use_local_subchannel_pool': 1,
    // Ignore https_proxy, which is meant for internet traffic. etcd is on the local network or on loopback.
    'grpc.enable_http_proxy': 0
  }
  const faultHandling = { global: noopPolicy, host: () => noopPolicy }
  // Given an HTTPS URL, etcd3 would load the system's CAs for credentials that the channel above does not use.
  const hosts = socket === undefined ? url.replace(/^https:/, 'http:') : `unix:${socket.path}`
  return new Etcd3({ hosts, faultHandling, grpcOptions })
}

function toGrpcStatus (error: unknown): { code: number; details: string } {
  const status = (error ?? {}) as { code?: unknown; details?: unknown }
  const code = typeof status.code === 'number' ? status.code : 2 // UNKNOWN
  if (typeof status.details === 'string') return { code, details: status.details }
  return { code, details: errorMessage(error) }
}

/** State shared by all calls to one endpoint. */
interface Session {
  readonly url: string
  credentials: EtcdCredentials
  client: Etcd3
  /** Cached request metadata, which carries the auth token if a password is configured. Created on first use. */
  authMetadata: Promise<EtcdResult<Metadata>> | undefined
  /** Set once a login has found authentication disabled, so that calls carry no token. */
  isAuthDisabled: boolean
  isReplacingToken: boolean
  closed: boolean
}

/**
 * Creates a client for one etcd endpoint.
 * @param url `http://host:port`, `https://host:port` or `unixs:///path`
 * @throws Error if the certificate or key is invalid
 */
export function createEndpoint (url: string, credentials: EtcdCredentials): Endpoint {
  const session: Session = {
    url,
    credentials,
    client: connect(url, credentials),
    authMetadata: undefined,
    isAuthDisabled: false,
    isReplacingToken: false,
    closed: false
  }
  return {
    url,
    async unary (call, request, options) {
      const deadlineMs = performance.now() + options.timeoutMs
      const wasAuthDisabled = session.isAuthDisabled
      const result = await callOnce(session, call, request, options)
      if (result.ok || session.credentials.username === undefined || session.closed) return result
      const hasTimedOut = result.failure.kind === 'ambiguous' && options.signal?.aborted !== true
      if (hasTimedOut) void replaceToken(session)
      // etcd's error for a missing token varies: it takes any client certificate's common name for the user.
      const isAuthNewlyEnabled = wasAuthDisabled && result.failure.kind === 'auth'
      // A call with a rejected or missing token had no effect, so even a write is safe to retry.
      if (!STALE_TOKEN_ERRORS.has(result.failure.message) && !isAuthNewlyEnabled) return result
      session.authMetadata = undefined
      session.isAuthDisabled = false
      // The retry shares the original deadline, because a membership call must not outlive the join lock.
      const timeoutMs = Math.floor(deadlineMs - performance.now())
      if (timeoutMs <= 0) return fail('never-sent', 'timed out before the auth token could be renewed')
      return callOnce(session, call, request, { ...options, timeoutMs })
    },
    stream: (service, method, timeoutMs) => openStream(session, service, method, timeoutMs),
    download: (service, method) => openDownload(session, service, method),
    renew (newCredentials) {
      const oldClient = session.client
      session.client = connect(url, newCredentials)
      session.credentials = newCredentials
      session.authMetadata = undefined
      setTimeout(() => { oldClient.close() }, DRAIN_TIMEOUT_MS).unref()
    },
    close () {
      session.closed = true
      session.client.close()
    }
  }
}

async function getStub ({ client }: Session, service: ServiceName): Promise<unknown> {
  // etcd3's protected connection pool holds the service stubs generated from rpc.proto.
  return client['pool'].withConnection(service, ({ client: stub }) => adoptStub(stub))
}

/** Returns the request metadata. All calls share one login until etcd rejects its token. */
async function getAuthMetadata (session: Session): Promise<EtcdResult<Metadata>> {
  session.authMetadata ??= login(session).then(result => {
    if (!result.ok) session.authMetadata = undefined
    return result
  })
  return session.authMetadata
}

/**
 * Logs in again, and keeps the current token unless that succeeds. A simple token names a Raft index, and etcd holds a
 * call until it has applied that index (`isValidSimpleToken`, 3.4 to 3.7). After a restore, that may never happen.
 */
async function replaceToken (session: Session): Promise<void> {
  if (session.isReplacingToken) return
  session.isReplacingToken = true
  const { credentials } = session
  // etcd3 throws when its client is closed.
  const result = await login(session).catch(() => undefined)
  session.isReplacingToken = false
  if (result?.ok === true && session.credentials === credentials) session.authMetadata = Promise.resolve(result)
}

async function login (session: Session): Promise<EtcdResult<Metadata>> {
  const { username, password } = session.credentials
  const metadata = new Metadata()
  if (username === undefined || password === undefined) return ok(metadata)
  const auth = await getStub(session, 'Auth') as { Authenticate: UnaryMethod }
  const deadline = Date.now() + AUTHENTICATE_TIMEOUT_MS
  return new Promise(resolve => {
    auth.Authenticate({ name: username, password }, new Metadata(), { deadline }, (error, reply) => {
      if (error === null || error === undefined) {
        metadata.set('token', (reply as { token: string }).token)
        resolve(ok(metadata))
        return
      }
      const { code, details } = toGrpcStatus(error)
      if (details === AUTH_DISABLED_ERROR) {
        session.isAuthDisabled = true
        resolve(ok(metadata))
        return
      }
      // Even if the login's outcome is ambiguous, the call that needed it was never sent.
      const isDenied = classifyGrpcError(code, details).kind === 'auth'
      resolve(fail(isDenied ? 'auth' : 'never-sent', details))
    })
  })
}

function requireLeader (base: Metadata): Metadata {
  const metadata = base.clone()
  metadata.set('hasleader', 'true')
  return metadata
}

async function callOnce<C extends keyof UnaryCalls> (
  session: Session,
  call: C,
  request: UnaryCalls[C][0],
  { timeoutMs, signal, requiresLeader = false }: CallOptions
): Promise<EtcdResult<UnaryCalls[C][1]>> {
  if (session.closed) return fail('never-sent', 'the client is closed')
  if (signal?.aborted === true) return fail('never-sent', 'request canceled before it was sent')
  const [service, method] = call.split('.') as [ServiceName, string]
  const startedAtMs = performance.now()
  return new Promise(resolve => {
    let activeCall: { cancel: () => void } | undefined
    let sent = false
    let settled = false
    const settle = (result: EtcdResult<UnaryCalls[C][1]>): void => {
      // gRPC still invokes the callback of a call that we canceled.
      if (settled) return
      settled = true
      clearTimeout(timer)
      signal?.removeEventListener('abort', onAbort)
      const outcome = result.ok ? 'ok' : result.failure.kind
      callChannel.publish({ method: call, outcome, durationMs: performance.now() - startedAtMs } satisfies EtcdCall)
      resolve(result)
    }
    const abandon = (message: string): void => {
      activeCall?.cancel()
      settle(fail(sent ? 'ambiguous' : 'never-sent', message))
    }
    const onAbort = (): void => abandon('request canceled while waiting for the response')
    const onTimeout = (): void => abandon(`no response from ${session.url} within ${formatSeconds(timeoutMs)}`)
    const timer = setTimeout(onTimeout, timeoutMs + DEADLINE_GRACE_MS)
    signal?.addEventListener('abort', onAbort, { once: true })
    const send = async (): Promise<void> => {
      const authMetadata = await getAuthMetadata(session)
      const stub = await getStub(session, service) as Record<string, UnaryMethod | undefined>
      // A call that was abandoned during login has been reported as never sent, so it must not be sent now.
      if (settled) return
      if (!authMetadata.ok) { settle(authMetadata); return }
      const rpc = call === 'Maintenance.Status' ? callStatus : stub[method]
      if (rpc === undefined) { settle(fail('invalid', `etcd3 does not implement ${call}`)); return }
      sent = true
      const deadline = Date.now() + timeoutMs
      const metadata = requiresLeader ? requireLeader(authMetadata.value) : authMetadata.value
      activeCall = rpc.call(stub, request, metadata, { deadline }, (error, reply) => {
        if (error === null || error === undefined) { settle(validateReply(call, reply)); return }
        const { code, details } = toGrpcStatus(error)
        settle({ ok: false, failure: classifyGrpcError(code, details) })
      })
    }
    // etcd3 throws when its client is closed.
    send().catch((error: unknown) => { settle(fail('never-sent', toGrpcStatus(error).details)) })
  })
}

/**
 * Rejects a Status response without a header. Status is also requested from untrusted URLs that members advertise, and
 * protobuf decodes an omitted header as null.
 */
function validateReply<C extends keyof UnaryCalls> (call: C, reply: unknown): EtcdResult<UnaryCalls[C][1]> {
  const isMalformed = call === 'Maintenance.Status' && (reply as { header: unknown }).header === null
  return isMalformed ? fail('invalid', 'the Status response has no header') : ok(reply as UnaryCalls[C][1])
}

/** Returns the decimal cluster ID of a response. Some, such as that to MoveLeader, have no header or an empty one. */
export function readClusterId (reply: unknown): string | undefined {
  const clusterId = (reply as { readonly header?: { readonly cluster_id?: string } | null }).header?.cluster_id
  return clusterId === '0' ? undefined : clusterId
}

async function openDownload (session: Session, service: ServiceName, method: string): ReturnType<Endpoint['download']> {
  if (session.closed) return fail('never-sent', 'the client is closed')
  const authMetadata = await getAuthMetadata(session)
  if (!authMetadata.ok) return authMetadata
  const stub = await getStub(session, service) as Record<string, DownloadMethod | undefined>
  const stream = stub[method]?.({}, authMetadata.value)
  return stream === undefined ? fail('invalid', `etcd3 does not implement ${service}.${method}`) : ok(stream)
}

async function openStream<Request, Reply> (
  session: Session,
  service: 'Watch' | 'Lease',
  method: string,
  timeoutMs: number | undefined
): Promise<EtcdResult<DuplexStream<Request, Reply>>> {
  if (session.closed) return fail('never-sent', 'the client is closed')
  const authMetadata = await getAuthMetadata(session)
  if (!authMetadata.ok) return authMetadata
  // Otherwise a partitioned member keeps the stream open, and a watch hangs indefinitely.
  const metadata = requireLeader(authMetadata.value)
  try {
    const stub = await getStub(session, service) as Client & Record<string, StreamMethod | undefined>
    const options = timeoutMs === undefined ? {} : { deadline: Date.now() + timeoutMs }
    const stream = stub[method]?.(metadata, options)
    if (stream === undefined) return fail('invalid', `etcd3 does not implement ${service}.${method}`)
    if (timeoutMs === undefined) stream.once('data', () => { cancelOnGoAway(stream, stub) })
    return ok(stream as DuplexStream<Request, Reply>)
  } catch (error) {
    const { code, details } = toGrpcStatus(error)
    return { ok: false, failure: classifyGrpcError(code, details) }
  }
}

/**
 * Cancels an established stream when etcd announces its shutdown with GOAWAY, which takes the channel out of READY.
 *
 * etcd waits 7 s for open streams, and only then transfers leadership (`embed.Etcd.Close`, 3.5 and 3.6). k0s waits 5 s
 * for etcd. It then exits, and leaves etcd running after `systemctl stop` has returned (k0s 1.36).
 */
function cancelOnGoAway (stream: GrpcStream, stub: Client): void {
  const isReady = stub.getChannel().getConnectivityState(false) === connectivityState.READY
  if (!isReady) { stream.cancel(); return }
  const streams = streamsToCancel.get(stub) ?? watchForGoAway(stub)
  streams.add(stream)
  finished(stream, { writable: false }, () => { streams.delete(stream) })
}

/**
 * The open streams of each stub, which share one callback. grpc-js cannot remove a connectivity callback, so one per
 * stream would leak for as long as etcd rejects the watch.
 */
const streamsToCancel = new WeakMap<Client, Set<GrpcStream>>()

/** Returns a new set, whose streams are cancelled when the stub's channel leaves READY. */
function watchForGoAway (stub: Client): Set<GrpcStream> {
  const streams = new Set<GrpcStream>()
  streamsToCancel.set(stub, streams)
  stub.getChannel().watchConnectivityState(connectivityState.READY, Infinity, () => {
    streamsToCancel.delete(stub)
    for (const stream of streams) stream.cancel()
  })
  return streams
}
