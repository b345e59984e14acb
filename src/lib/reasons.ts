/** The catalog of API error reasons. `npm run docs` generates the table in docs/reference.md from it. */

export interface Reason {
  readonly status: number
  /** The RFC 9457 problem title, which is the same for every occurrence. */
  readonly title: string
  /** An explanation for the status page and the documentation. */
  readonly meaning: string
  readonly remediation: string
  /** Seconds, or `computed` if the delay depends on the request. Absent if the error is not retryable. */
  readonly retryAfter?: number | 'computed'
}

/** Retryable reasons, returned as 503 with Retry-After. */
export type RetryableReason =
  | 'JoinInProgress' | 'Queued' | 'JoinerUnreachable' | 'Stabilizing' | 'MemberDown' | 'NoQuorum' | 'Alarm'
  | 'EtcdUnreachable' | 'EtcdPermissionDenied' | 'EtcdBusy' | 'Paused' | 'QueueFull' | 'TokenStoreUnavailable'
  | 'ReplacementDelayed' | 'Defragmenting' | 'QuorumUnknown' | 'ClusterUnconfirmed' | 'ExternalLearner'
  | 'EndpointsDisagree' | 'EtcdVersionUnsupported' | 'UnsafePeerURL' | 'LeaderCertificateExpired' | 'CaRotating'
  | 'MaintenanceInProgress'

/** Makes the compiler check that every wait reason has a Retry-After. */
type RetryableReasons = Readonly<Record<RetryableReason, Required<Reason>>>

/** The Retry-After of a joiner in the queue, whatever it waits for. Its turn can come at any moment. */
export const QUEUED_RETRY_AFTER_SECONDS = 1

const RETRIED_AUTOMATICALLY = 'No action is needed. Joiners retry automatically.'

export const REASONS = {
  BadRequest: {
    status: 400,
    title: 'Malformed request',
    meaning: 'The body is not a JSON object, or a field or parameter is missing, invalid or unknown.',
    remediation: 'Correct the request as described in the error detail.'
  },
  BadPeerAddress: {
    status: 400,
    title: 'Invalid peer address',
    meaning: 'The peer URL is not of the form `http(s)://host:port`, uses a different scheme than the cluster, is ' +
      'unreachable from the other members, or resolves to a disallowed address (see `--peer-cidr`).',
    remediation: 'Use a peer URL that has the cluster\'s scheme and that every member can reach.'
  },
  Unauthorized: {
    status: 401,
    title: 'A valid token is required',
    meaning: 'The bearer token is missing, invalid, expired or revoked.',
    remediation: 'Create a new token with `lockkeeper token create`.'
  },
  WrongRole: {
    status: 403,
    title: 'The token has the wrong role',
    meaning: 'Controller tokens can join, viewer tokens can read, and admin tokens can make changes. ' +
      'Only a member secret can request a certificate.',
    remediation: 'Create a token with the role named in the error detail.'
  },
  NoCaKeys: {
    status: 403,
    title: 'The token does not grant access to the CA keys',
    meaning: 'Only k0s controllers and hosts that run another server replica need the CA keys.',
    remediation: 'For such hosts, create a token with `lockkeeper token create --with-ca-keys`.'
  },
  CertificateDenied: {
    status: 403,
    title: 'The certificate cannot be issued',
    meaning: 'The member\'s peer URL points to another host or is outside `--peer-cidr`, or the etcd CA cannot sign ' +
      'a certificate for it.',
    remediation: 'Correct the peer URL, `--peer-cidr` or the CA, as described in the error detail.'
  },
  WrongNode: {
    status: 403,
    title: 'The token is bound to another node',
    meaning: 'The token was created with `--node` for a different node.',
    remediation: 'Use the token on that node, or create a new token.'
  },
  TokenExhausted: {
    status: 403,
    title: 'The token is exhausted',
    meaning: 'The token reached its `--uses` limit, or was revoked while the joiner was waiting.',
    remediation: 'Create a new token with `lockkeeper token create`.'
  },
  FenceSignatureInvalid: {
    status: 403,
    title: 'The fence notice has an invalid signature',
    meaning: 'Only a notice that was signed with the key of the cluster\'s etcd CA can stop a member.',
    remediation: 'Use `lockkeeper restore`, which signs and delivers the notice.'
  },
  FenceNotApplicable: {
    status: 409,
    title: 'The fence notice is for another cluster',
    meaning: 'The server\'s member is not in the superseded cluster, for example because it has already rejoined.',
    remediation: 'No action is needed.'
  },
  FenceRefused: {
    status: 409,
    title: 'The cluster is serving',
    meaning: 'The server\'s cluster refuses the fence notice, because it has served clients since.',
    remediation: 'Run `lockkeeper doctor`, and then `lockkeeper fence` on the cluster that you keep.'
  },
  FenceUndecided: {
    status: 409,
    title: 'The fence notice is undecided',
    meaning: 'The server\'s member may not be stopped yet, or the nonce of an order has lapsed.',
    remediation: 'No action is needed. The notice is sent again.'
  },
  NotFound: {
    status: 404,
    title: 'Not found',
    meaning: 'The route or member does not exist.',
    remediation: 'See `/docs` for the routes, or run `lockkeeper member list` for the members.'
  },
  MethodNotAllowed: {
    status: 405,
    title: 'Method not allowed',
    meaning: 'The route does not support this method.',
    remediation: 'Use one of the methods in the Allow header.'
  },
  AlreadyMember: {
    status: 409,
    title: 'The node is already a member',
    meaning: 'A running voter has this name and peer URL.',
    remediation: 'No action is needed if it is the same node. If the node lost its data, stop its old etcd process ' +
      'and join again.'
  },
  PeerURLInUse: {
    status: 409,
    title: 'The peer URL is in use',
    meaning: 'Another member has this peer URL.',
    remediation: 'Use a different peer URL, or remove the other member with the command in the error detail.'
  },
  NameInUse: {
    status: 409,
    title: 'The name is in use',
    meaning: 'A member with a different peer URL has this name.',
    remediation: 'Use a different name (`--name`, or the host name on k0s), or remove the other member with the ' +
      'command in the error detail.'
  },
  ClusterFull: {
    status: 409,
    title: 'The cluster is full',
    meaning: 'The cluster has reached the `--max-members` limit.',
    remediation: 'Remove a member, or run `lockkeeper settings set max-members=N` (etcd recommends at most 7). ' +
      'A server\'s own `--max-members` overrides that setting.'
  },
  LastVoter: {
    status: 409,
    title: 'The last voter cannot be removed',
    meaning: 'Removing the last voter would destroy the cluster.',
    remediation: 'Add another member first. To destroy the cluster, stop etcd and delete its data.'
  },
  OutageNotAccepted: {
    status: 409,
    title: 'The maintenance would stop the cluster',
    meaning: 'A cluster of one or two voters has no quorum while one of them is down.',
    remediation: 'Grow the cluster to three voters first, or accept the outage with `--yes` or `allowOutage`.'
  },
  TurnNotOwned: {
    status: 409,
    title: 'The turn is not this request\'s to end',
    meaning: 'The turn was taken or repeated after the request to end it had started, or it has another holder.',
    remediation: 'Leave the turn to its holder, whom `lockkeeper status` names.'
  },
  ServerOutdated: {
    status: 409,
    title: 'A server does not know of maintenance',
    meaning: 'A server older than 0.2.0 would count on a member in maintenance, or remove it as dead.',
    remediation: 'Upgrade every server. `lockkeeper status` names those that differ.'
  },
  PayloadTooLarge: {
    status: 413,
    title: 'The request body is too large',
    meaning: 'The request is too large, or has too many chunks. A join request needs only a few hundred bytes.',
    remediation: 'Send only the documented fields.'
  },
  TooManyRequests: {
    status: 429,
    title: 'Too many requests',
    meaning: 'The token, or the address of a client without a valid one, has exceeded a rate limit or has too many ' +
      'open event streams.',
    retryAfter: 'computed',
    remediation: 'Retry after the Retry-After delay. The error detail names the limit.'
  },
  JoinInProgress: {
    status: 503,
    title: 'Another controller is joining',
    meaning: 'Controllers join one at a time, and the previous joiner is not a voter yet.',
    retryAfter: QUEUED_RETRY_AFTER_SECONDS,
    remediation: RETRIED_AUTOMATICALLY
  },
  Queued: {
    status: 503,
    title: 'The joiner is queued',
    meaning: 'Another joiner is ahead in the queue.',
    retryAfter: QUEUED_RETRY_AFTER_SECONDS,
    remediation: RETRIED_AUTOMATICALLY
  },
  ExternalLearner: {
    status: 503,
    title: 'The cluster has a learner that Lockkeeper did not admit',
    meaning: 'Another tool or an operator has added a learner, for example as a standby. Lockkeeper neither promotes ' +
      'nor evicts it, and admits no second learner.',
    retryAfter: 10,
    remediation: 'If the learner is a standby and no host has to join, no action is needed. Otherwise promote or ' +
      'remove it.'
  },
  UnsafePeerURL: {
    status: 503,
    title: 'A member has an unsafe peer URL',
    meaning: 'A member\'s peer URL has a query, an IPv6 zone, or another character that could change a joiner\'s ' +
      'configuration. Any etcd client can set such a URL.',
    retryAfter: 10,
    remediation: '`lockkeeper member list` shows the URL. Correct a voter\'s with `etcdctl member update`, or ' +
      'remove the member. To set up etcdctl, see docs/clients.md. If no operator has set the URL, a member or a ' +
      'client may be compromised, so see "Removed members" in docs/security.md.'
  },
  LeaderCertificateExpired: {
    status: 503,
    title: 'The leader\'s peer certificate has expired',
    meaning: 'By the server\'s clock, the leader\'s peer certificate has expired. A joiner could not connect to it.',
    retryAfter: 10,
    remediation: 'Renew the certificate. etcd reloads it without a restart. If Lockkeeper issued it, run ' +
      '`lockkeeper member sync` on that host.'
  },
  JoinerUnreachable: {
    status: 503,
    title: 'The joiner is unreachable',
    meaning: 'The server cannot reach the joiner at its peer URL, so the members could not reach it either. This ' +
      'does not block other joiners.',
    retryAfter: 5,
    remediation: 'Check the routes and firewalls between the joiner and the cluster, or set `--peer-url` to a ' +
      'reachable address of the joining host.'
  },
  Stabilizing: {
    status: 503,
    title: 'The cluster is stabilizing',
    meaning: 'etcd accepts a new member only after its voters have been connected for 5 s.',
    retryAfter: QUEUED_RETRY_AFTER_SECONDS,
    remediation: RETRIED_AUTOMATICALLY
  },
  MemberDown: {
    status: 503,
    title: 'A member is unavailable',
    meaning: 'Too few voters are ready to keep quorum after the change, a voter is down and this etcd version ' +
      'requires all voters (up to 3.5.29 and 3.6.10), or the member being replaced is still alive.',
    retryAfter: 10,
    remediation: 'Run `lockkeeper status`, which shows whether the member is down, slow or unreachable, and what to ' +
      'do. With `--dead-member-timeout`, it also shows when a dead voter will be removed.'
  },
  ReplacementDelayed: {
    status: 503,
    title: 'The joiner is waiting to replace a voter',
    meaning: 'A voter with this name or peer URL is down, but might be restarting. A joiner with both waits for at ' +
      'most `--replace-after`, and one with only one of them for `--dead-member-timeout`.',
    retryAfter: 5,
    remediation: 'Wait, or remove the voter with the command in the error detail if it is permanently lost.'
  },
  NoQuorum: {
    status: 503,
    title: 'etcd has no quorum',
    meaning: 'Too many voters are down or cannot reach each other.',
    retryAfter: 5,
    remediation: 'Start the members that are down. A majority of the voters must be running and connected.'
  },
  QuorumUnknown: {
    status: 503,
    title: 'etcd timed out',
    meaning: 'etcd did not confirm its quorum in time, and nothing shows that the quorum is lost. The members may be ' +
      'overloaded, or in an election.',
    retryAfter: 5,
    remediation: 'If this persists, run `lockkeeper doctor`, which measures the members\' disks and network.'
  },
  Alarm: {
    status: 503,
    title: 'etcd has an active alarm',
    meaning: 'The database is full (NOSPACE), or the data is inconsistent between members (CORRUPT).',
    retryAfter: 60,
    remediation: 'On a member, `lockkeeper status` names the next step.'
  },
  Defragmenting: {
    status: 503,
    title: 'The members are being defragmented',
    meaning: '`lockkeeper defrag` holds the join lock. If it was killed or timed out, the lock expires by itself, by ' +
      'default within 5 minutes.',
    retryAfter: 5,
    remediation: RETRIED_AUTOMATICALLY
  },
  MaintenanceInProgress: {
    status: 503,
    title: 'It is another member\'s turn to be down',
    meaning: 'Another member is in maintenance or is restarting, or another user has this member\'s turn.',
    retryAfter: 5,
    remediation: 'Wait. If that maintenance was forgotten, end it with the command in the error detail.'
  },
  EtcdUnreachable: {
    status: 503,
    title: 'etcd is unreachable',
    meaning: 'No endpoint responds, or the only endpoint is a learner or a removed member.',
    retryAfter: 5,
    remediation: 'Check that etcd is running and that the server has the correct endpoints. A timeout can ' +
      'also mean that the host is overloaded. After a start, etcd serves no clients until a majority of the voters ' +
      'is up, so check the other hosts too.'
  },
  EndpointsDisagree: {
    status: 503,
    title: 'The etcd endpoints belong to different clusters',
    meaning: 'The endpoints report different cluster IDs, or different leaders and members. That happens if ' +
      'a host is reinstalled and bootstraps a cluster of its own. Lockkeeper cannot tell which is the right one, and ' +
      'uses neither.',
    retryAfter: 10,
    remediation: 'Run `etcdctl member list` against each endpoint, and decide which cluster to keep. Remove the ' +
      'other\'s URLs from `--etcd-endpoints`, and restart the server. Clients with the same endpoints may have ' +
      'written to both.'
  },
  EtcdVersionUnsupported: {
    status: 503,
    title: 'etcd is not known to support learners',
    meaning: 'A voter runs etcd 3.3 or older, which would add the joiner as a voter. Or a voter hides its version ' +
      'from the server, and none is seen to run 3.5 or later.',
    retryAfter: 60,
    remediation: 'Upgrade every member to etcd 3.4 or later, one minor version at a time. If the version is unknown, ' +
      'let this host reach the member\'s client URL, or give the server `--etcd-peer-cert`, and the peers\' CA in ' +
      '`--etcd-ca`.'
  },
  EtcdPermissionDenied: {
    status: 503,
    title: 'etcd denied access to the server',
    meaning: 'etcd has authentication enabled, and the server lacks credentials with sufficient permissions.',
    retryAfter: 30,
    remediation: 'As etcd\'s root user, run `etcdctl user add --no-password lockkeeper-member` and ' +
      '`etcdctl user grant-role lockkeeper-member root`. With `--etcd-endpoints`, set `--etcd-username` and ' +
      '`--etcd-password-file` to a user with the `root` role instead.'
  },
  EtcdBusy: {
    status: 503,
    title: 'etcd is overloaded',
    meaning: 'etcd timed out applying a change, or returned "too many requests".',
    retryAfter: 5,
    remediation: 'Retry later. If the problem persists, check the members\' disks and look for write-heavy clients.'
  },
  Paused: {
    status: 503,
    title: 'Admission is paused',
    meaning: 'Admission was paused, usually with `lockkeeper pause`. The error detail gives the reason.',
    retryAfter: 30,
    remediation: 'Wait, or run `lockkeeper resume`.'
  },
  CaRotating: {
    status: 503,
    title: 'The CAs are being rotated',
    meaning: 'Nothing is issued or changed on the strength of a token until every member has finished the rotation.',
    retryAfter: 30,
    remediation: 'Complete the rotation, as `lockkeeper status` describes. Then create a new token.'
  },
  ClusterUnconfirmed: {
    status: 503,
    title: 'The server may be in a second cluster',
    meaning: 'The server\'s k0s controller has left its cluster and bootstrapped a new one, or Kubernetes did not ' +
      'respond, so that cannot be ruled out.',
    // k0s gives up on `GET /v1beta1/ca` after ten seconds, and then reports a timeout instead of the reason.
    retryAfter: 2,
    remediation: 'Run `lockkeeper doctor` on that controller.'
  },
  QueueFull: {
    status: 503,
    title: 'The queue is full',
    meaning: 'The queue already holds 64 joiners, or 32 joiners with the same token.',
    retryAfter: 60,
    remediation: RETRIED_AUTOMATICALLY
  },
  CaFilesUnavailable: {
    status: 503,
    title: 'The CA files cannot be read',
    meaning: 'A CA file on this server is missing or unusable, or its file system did not respond in time. Another ' +
      'server may have the files.',
    retryAfter: 5,
    remediation: 'If this persists, read the server\'s log, and check its `--pki-dir` and the disk that holds it.'
  },
  TokenStoreUnavailable: {
    status: 503,
    title: 'The token cannot be verified',
    meaning: 'The token store is unavailable. The token itself may be valid.',
    retryAfter: 5,
    remediation: 'Check the server\'s connection to etcd, or to Kubernetes if tokens are stored there. With the ' +
      'plugin, look for an error of `authenticate` in the log.'
  },
  InternalError: {
    status: 500,
    title: 'Internal error',
    meaning: 'The server hit a bug. Search its log for the request ID to find the details.',
    remediation: 'Report the bug and attach the log.'
  }
} as const satisfies Record<string, Reason> & RetryableReasons

export type ReasonCode = keyof typeof REASONS

export const REASON_CODES = Object.keys(REASONS) as readonly ReasonCode[]

/** Returns the reasons that are sent with an HTTP status. */
export function listReasons (status: number): ReasonCode[] {
  return REASON_CODES.filter(reason => REASONS[reason].status === status)
}
