/**
 * The errors of `join` and `leave`. Codes are stable and appear in `join --json`; messages may change.
 *
 * In addition to the codes below, a RefusedError has the server's reason, or `Refused` if the response has none.
 * Unreadable etcd data yields `DataCorrupt` or `DataUnavailable`, other usage errors yield `InvalidUsage`, and
 * unclassified errors yield `Failed`.
 */
import { LockkeeperError, UsageError } from '../lib/errors.ts'

/** The options are invalid, or conflict with the state of this host. The CLI exits with status 2. */
export type MemberUsageCode =
  | 'TokenMissing' // A join token is required, but none was given.
  | 'MultipleTokens' // There is more than one token argument or token source.
  | 'TokenMalformed' // The token cannot be decoded, or is not a join token.
  | 'EtcdFlagForbidden' // An extra etcd flag is unsafe, or is managed by the joiner.
  | 'EtcdFlagInvalid' // etcd rejects the extra flags.
  | 'FileUnreadable' // An etcd flag refers to a file that cannot be read.
  | 'CertificateInvalid' // The peer certificate is malformed, has expired, or is not valid for the peer URL.
  | 'CertificateRequired' // The adopted member uses peer TLS, but no certificate was given.
  | 'PortInUse' // Another process is listening on one of etcd's ports.
  | 'ListenFailed' // A listen URL cannot be bound for any other reason.
  | 'PeerURLRequired' // There is no route to the server from which to derive a default peer URL.
  | 'IdentityMismatch' // --name or --peer-url differs from the member in the data directory.
  | 'MemberRemoved' // The member left its cluster or was removed from it.
  | 'MemberRunning' // An etcd is running on data that would be moved aside or adopted.
  | 'MemberHealthy' // --rejoin was used on a voter whose cluster is working.
  | 'MemberAmbiguous' // `leave` found several members on this host.
  | 'DataExists' // --check was run on a data directory that already holds a member.
  | 'DataUnidentified' // The etcd data does not identify its member.
  | 'DataForeign' // The etcd data belongs to a different cluster than the token.
  | 'DataCloned' // The etcd data is a copy of a member that is running on another host.
  | 'ClusterUnconfirmed' // The etcd data is from a single-member cluster whose ID no server has confirmed.

/** A transient condition. `join` reports it in `waiting` events and retries; `join --check` fails with it. */
export type TransientCode =
  | 'ServerUnreachable' // The join server did not respond.
  | 'UnexpectedResponse' // The response, such as a proxy's error page, is unusable and has no reason code.
  | 'JoinerUnreachable' // The server cannot reach this host at its peer URL.
  | 'PeerUnreachable' // This host cannot connect to a member.
  | 'LatencyTooHigh' // A member is too far away for the cluster's election timeout.
  | 'PeerUnresolvable' // This host cannot resolve a member's host name.
  | 'InsufficientDiskSpace' // The data directory has no room for the WAL and the database.
  | 'AddressMissing' // This host does not have the address that etcd must listen on.

/** Any other failure that the joiner detects. The CLI exits with status 1. */
export type JoinErrorCode =
  | TransientCode
  | 'Timeout' // The joiner was not admitted within --timeout, or one of etcd's programs did not respond.
  | 'Interrupted' // The join was aborted before it completed.
  | 'DataDirLocked' // Another joiner is using the data directory.
  | 'EtcdNotFound' // No supported etcd binary is installed.
  | 'ServerUntrusted' // The server's certificate does not match the token.
  | 'ServerRedirected' // The server responded with a redirect.
  | 'ServerUnavailable' // The server could not evaluate the dry run of --check.
  | 'ClockSkew' // The clocks of this host and the server differ too much.
  | 'VersionMismatch' // The local etcd version cannot join the cluster.
  | 'SettingMismatch' // An extra etcd flag conflicts with the cluster's quota or Raft timing.
  | 'CaKeyUnavailable' // The server does not have the etcd CA key, so it cannot issue certificates.
  | 'CaUnusable' // The server reports that a certificate from its etcd CA would not work.
  | 'CertificateRenewalFailed' // The member has no valid certificate and cannot obtain one.
  | 'CertificateRejected' // The other members reject this member's certificate.
  | 'PeerUntrusted' // The other members' certificates fail verification.
  | 'ClusterIdMismatch' // The local etcd is not in the cluster that admitted it.
  | 'ClusterSuperseded' // A restore fenced the member.
  | 'RestoreIncomplete' // `restore` was interrupted after its commit.
  | 'MemberNotFound' // `leave` or `member sync` found no member that was started from the data directory.

/** A usage error of `join` or `leave`. */
export class MemberUsageError extends UsageError {
  declare readonly code: MemberUsageCode

  constructor (code: MemberUsageCode, message: string, options?: ErrorOptions) {
    super(message, { ...options, code })
  }
}

/** A failure other than a usage error, a refusal or an etcd exit. */
export class JoinError extends LockkeeperError {
  override readonly name = 'JoinError'
  declare readonly code: JoinErrorCode

  constructor (code: JoinErrorCode, message: string, options?: ErrorOptions) {
    super(message, { ...options, code })
  }
}

/** The abort reason for a member that a restore is waiting for. It stops without handing over leadership. */
export class UrgentStop extends Error {
  override readonly name = 'UrgentStop'

  constructor () {
    super('`lockkeeper restore` has stopped the member')
  }
}
