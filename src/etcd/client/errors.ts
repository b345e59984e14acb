/**
 * What the errors of gRPC and etcd mean for us. etcd's have to be told apart by their text: several share a code, and
 * two have code 2 although etcd's own table says 9 (etcd 3.4 to 3.7, `toGRPCError`). Whole messages are compared, for
 * one is the beginning of another ("can only promote a learner member").
 */
import type { EtcdFailure, FailureKind } from '../../admission/ports.ts'

/** gRPC status codes that mean something here. */
const CANCELLED = 1
const INVALID_ARGUMENT = 3
const DEADLINE_EXCEEDED = 4
const PERMISSION_DENIED = 7
const UNIMPLEMENTED = 12
const UNAUTHENTICATED = 16

const MESSAGES: ReadonlyMap<string, FailureKind> = new Map<string, FailureKind>([
  ['etcdserver: unhealthy cluster', 'unhealthy'],
  ['etcdserver: re-configuration failed due to not enough started members', 'not-enough-started'],
  ['etcdserver: too many requests', 'overloaded'],
  ['etcdserver: Peer URLs already exists', 'peer-url-exists'],
  ['etcdserver: member ID already exist', 'member-id-exists'],
  ['etcdserver: too many learner members in cluster', 'too-many-learners'],
  ['membership: too many learner members in cluster', 'too-many-learners'],
  ['etcdserver: can only promote a learner member', 'not-learner'],
  ['etcdserver: can only promote a learner member which is in sync with leader', 'not-in-sync'],
  ['etcdserver: member not found', 'member-not-found'],
  ['etcdserver: given member URLs are invalid', 'invalid'],
  ['etcdserver: rpc not supported for learner', 'learner-endpoint'],
  ['etcdserver: requested lease not found', 'lease-not-found'],
  ['etcdserver: mvcc: database space exceeded', 'no-space'],
  ['etcdserver: corrupt cluster', 'corrupt'],
  ['etcdserver: mvcc: required revision has been compacted', 'compacted'],
  ['etcdserver: permission denied', 'auth'],
  ['etcdserver: invalid auth token', 'auth'],
  ['etcdserver: revision of auth store is old', 'auth'],
  ['etcdserver: user name is empty', 'auth'],
  ['etcdserver: authentication failed, invalid user ID or password', 'auth'],
  // The cluster has only just formed, and has not decided on its version yet.
  ['etcdserver: not capable', 'no-quorum'],
  ['etcdserver: no leader', 'no-quorum'],
  ['etcdserver: leader changed', 'no-quorum'],
  ['etcdserver: server stopped', 'no-quorum'],
  ['etcdserver: request timed out', 'no-quorum'],
  ['etcdserver: request timed out, possibly due to previous leader failure', 'no-quorum'],
  ['etcdserver: request timed out, possibly due to connection lost', 'no-quorum'],
  ['etcdserver: request timed out, waiting for the applied index took too long', 'no-quorum']
])

/**
 * What a gRPC status means.
 * @param code numeric gRPC status code
 * @param details the status text, without gRPC's own "14 UNAVAILABLE:" before it
 */
export function classifyGrpcError (code: number, details: string): EtcdFailure {
  return { kind: kindOf(code, details), message: plainWords(details.slice(0, MAX_DETAILS_LENGTH)) }
}

/** The status text is untrusted: it comes from any server at a URL that a member advertises. */
const MAX_DETAILS_LENGTH = 2_000
const NO_CONNECTION = /^No connection established\. Last error: (?:Error: )?(.*?)\.? Resolution note:/s
const TIMESTAMP = /\([^()]*Z\)$/

/** The messages of grpc-js 1.14 are long, and do not say what to do. */
function plainWords (details: string): string {
  if (/alert (certificate required|bad certificate|unknown ca)/.test(details)) {
    return 'etcd wants a client certificate that it trusts (--etcd-cert, --etcd-key)'
  }
  const lastError = NO_CONNECTION.exec(details)?.[1]?.replace(TIMESTAMP, '').trim().replace(/\.$/, '')
  if (lastError === 'Failed to connect') return 'no connection: check whether etcd uses https, not http'
  if (lastError !== undefined) return `no connection: ${lastError}`
  const seconds = /^Deadline exceeded after ([\d.]+)s/.exec(details)?.[1]
  return seconds === undefined ? details : `no answer within ${seconds} s`
}

function kindOf (code: number, details: string): FailureKind {
  const known = MESSAGES.get(details)
  if (known !== undefined) return known
  // grpc-js 1.14: there was no connection to send it on, or the name did not resolve.
  if (/^(No connection established|Name resolution failed)/.test(details)) return 'never-sent'
  // grpc-js 1.14: the deadline passed while the call still waited for a connection.
  if (code === DEADLINE_EXCEEDED && details.includes('Waiting for LB pick')) return 'never-sent'
  if (code === CANCELLED) return 'canceled'
  if (code === UNAUTHENTICATED || code === PERMISSION_DENIED) return 'auth'
  if (code === INVALID_ARGUMENT || code === UNIMPLEMENTED) return 'invalid'
  return 'ambiguous'
}
