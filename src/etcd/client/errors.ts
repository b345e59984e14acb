/**
 * Classifies gRPC and etcd errors.
 *
 * etcd errors must be matched by message: several share a code, and two arrive with code 2 although etcd's own table
 * lists 9 (`toGRPCError`, etcd 3.4 to 3.7). Matches are exact, because "can only promote a learner member" is a prefix
 * of another message.
 */
import { status } from '@grpc/grpc-js'
import { formatSeconds } from '../../lib/duration.ts'
import type { EtcdFailure, FailureKind } from '../../lib/etcd.ts'

const CODES: Readonly<Record<keyof typeof status, number>> = status
const KIND_BY_MESSAGE: ReadonlyMap<string, FailureKind> = new Map<string, FailureKind>([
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
  ['etcdserver: user name not found', 'auth'],
  ['etcdserver: authentication failed, invalid user ID or password', 'auth'],
  // A newly bootstrapped cluster has not agreed on its version yet.
  ['etcdserver: not capable', 'no-quorum'],
  ['etcdserver: no leader', 'no-quorum'],
  ['etcdserver: leader changed', 'timed-out'],
  ['etcdserver: server stopped', 'no-quorum'],
  ['etcdserver: request timed out', 'timed-out'],
  ['etcdserver: request timed out, possibly due to previous leader failure', 'timed-out'],
  ['etcdserver: request timed out, possibly due to connection lost', 'timed-out'],
  ['etcdserver: request timed out, waiting for the applied index took too long', 'timed-out']
])

/**
 * Converts a gRPC status into a failure kind and a readable message.
 * @param details the status text, without a prefix such as "14 UNAVAILABLE:"
 */
export function classifyGrpcError (code: number, details: string): EtcdFailure {
  return { kind: classify(code, details), message: simplifyMessage(details.slice(0, MAX_DETAILS_LENGTH)) }
}

/** The status text is untrusted, because a member can advertise the URL of any server. */
const MAX_DETAILS_LENGTH = 2_000
const NO_CONNECTION = /^No connection established\. Last error: (?:Error: )?(.*?)\.? Resolution note:/s
const TIMESTAMP = /\([^()]*Z\)$/
const CLIENT_PORT_HINT = 'Check that the endpoint is etcd\'s client port (usually 2379), not its peer port (2380)'

/** Shortens the verbose messages of grpc-js 1.14 and adds a hint for common misconfigurations. */
function simplifyMessage (details: string): string {
  if (/alert (certificate required|bad certificate|unknown ca)/.test(details)) {
    return 'etcd requires a trusted client certificate. For an attached cluster, check --etcd-cert and --etcd-key'
  }
  const lastError = NO_CONNECTION.exec(details)?.[1]?.replace(TIMESTAMP, '').trim().replace(/\.$/, '')
  // A peer port with TLS causes the first error on etcd 3.5, and the second on 3.6.
  if (lastError === 'Failed to connect') {
    return `cannot connect. Check whether etcd uses https rather than http. ${CLIENT_PORT_HINT}`
  }
  if (lastError === 'Protocol error') return `cannot connect: the endpoint does not serve gRPC. ${CLIENT_PORT_HINT}`
  if (lastError !== undefined) return `cannot connect: ${lastError}`
  const seconds = /^Deadline exceeded after ([\d.]+)s/.exec(details)?.[1]
  return seconds === undefined ? details : `no response within ${formatSeconds(Number(seconds) * 1_000)}`
}

function classify (code: number, details: string): FailureKind {
  const kind = KIND_BY_MESSAGE.get(details)
  if (kind !== undefined) return kind
  // grpc-js 1.14 reports these errors before it sends the request.
  if (/^(No connection established|Name resolution failed)/.test(details)) return 'never-sent'
  // In grpc-js 1.14, this means that the call timed out while waiting for a connection.
  if (code === CODES.DEADLINE_EXCEEDED && details.includes('Waiting for LB pick')) return 'never-sent'
  if (code === CODES.CANCELLED) return 'canceled'
  if (code === CODES.UNAUTHENTICATED || code === CODES.PERMISSION_DENIED) return 'auth'
  if (code === CODES.INVALID_ARGUMENT || code === CODES.UNIMPLEMENTED) return 'invalid'
  return 'ambiguous'
}
