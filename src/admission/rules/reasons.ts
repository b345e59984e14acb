/** Every reason for not doing what a request asks for. `npm run docs` makes the table in docs/reference.md of them. */
import type { WaitReason } from './types.ts'

export interface Reason {
  readonly status: number
  /** The problem's title (RFC 9457): the same for every occurrence. */
  readonly title: string
  /** What it means, for the page and the documentation. */
  readonly meaning: string
  /** What to do about it. */
  readonly remediation: string
  /** Whole seconds, or `estimate` if it depends on the joins before. Absent if asking again does not help. */
  readonly retryAfter?: number | 'estimate'
}

/** Every wait is answered with a Retry-After. */
type Waits = Readonly<Record<WaitReason, Required<Reason>>>

const AGAIN = 'Nothing. Joiners ask again by themselves after Retry-After.'

export const REASONS = {
  BadRequest: {
    status: 400,
    title: 'The request cannot be understood',
    meaning: 'The body is not a JSON object with `node` and `peerAddress`, or a parameter has the wrong type.',
    remediation: 'Send what the detail asks for.'
  },
  BadPeerAddress: {
    status: 400,
    title: 'The peer address cannot be used',
    meaning: 'The peer URL is not of the form `http(s)://host:port`, its scheme differs from the cluster\'s, ' +
      'the other members cannot reach it, or it leads to an address that may not join (`--peer-cidr`).',
    remediation: 'Use a peer URL that every member can reach, with the cluster\'s scheme.'
  },
  Unauthorized: {
    status: 401,
    title: 'A valid token is needed',
    meaning: 'The bearer token is missing, wrong, expired or revoked.',
    remediation: 'Create a new one: `lockkeeper token create`.'
  },
  WrongRole: {
    status: 403,
    title: 'The token has another role',
    meaning: 'Controller tokens join, viewer tokens read, admin tokens make changes.',
    remediation: 'Create a token with the role that the detail names.'
  },
  NoCaKeys: {
    status: 403,
    title: 'The token hands out no CA keys',
    meaning: 'Only k0s controllers, and hosts that run another server, need the keys of the CAs.',
    remediation: 'For those, create a token with `lockkeeper token create --with-ca-keys`.'
  },
  CertificateDenied: {
    status: 403,
    title: 'The certificate cannot be issued',
    meaning: 'The member\'s peer URL names another host or is outside `--peer-cidr`, or etcd\'s CA cannot sign for it.',
    remediation: 'Correct the peer URL, `--peer-cidr` or the CA, as the message describes.'
  },
  WrongNode: {
    status: 403,
    title: 'The token is bound to another node',
    meaning: 'The token was created with `--node` for another node.',
    remediation: 'Use it on that node, or create another one.'
  },
  TokenExhausted: {
    status: 403,
    title: 'The token has been used up',
    meaning: 'The token was created with `--uses`, and that many members have joined with it; ' +
      'or it was revoked while the joiner waited.',
    remediation: 'Create a new one: `lockkeeper token create`.'
  },
  NotFound: {
    status: 404,
    title: 'Not found',
    meaning: 'There is no such route or member.',
    remediation: 'See the routes at `/docs`, or `lockkeeper member list`.'
  },
  MethodNotAllowed: {
    status: 405,
    title: 'Method not allowed',
    meaning: 'The route exists, but not for this method.',
    remediation: 'Use one of the methods in the Allow header.'
  },
  AlreadyMember: {
    status: 409,
    title: 'This node is a member already',
    meaning: 'A running voter has this name and peer URL.',
    remediation: 'If it is the same node, nothing. If its data is lost, stop its old process and join again.'
  },
  PeerURLInUse: {
    status: 409,
    title: 'The peer URL belongs to another member',
    meaning: 'Another member has this peer URL.',
    remediation: 'Give the joiner another peer URL, or remove the other member with the command in the detail.'
  },
  NameInUse: {
    status: 409,
    title: 'The name belongs to another member',
    meaning: 'A member at another peer URL has this name.',
    remediation: 'Give the joiner another name, or remove the other member with the command in the detail.'
  },
  ClusterFull: {
    status: 409,
    title: 'The cluster is full',
    meaning: 'The cluster has `--max-members` members.',
    remediation: 'Remove a member, or raise `--max-members` (etcd\'s documentation advises against more than 7).'
  },
  LastVoter: {
    status: 409,
    title: 'This is the last voter',
    meaning: 'Without its last voter, the cluster would be gone.',
    remediation: 'Let another member join first. To end the cluster, stop etcd and delete its data.'
  },
  PayloadTooLarge: {
    status: 413,
    title: 'The body is too large',
    meaning: 'A join request has only a few hundred bytes.',
    remediation: 'Send only the documented fields.'
  },
  UnsupportedMediaType: {
    status: 415,
    title: 'The body cannot be decoded',
    meaning: 'The body has a Content-Encoding.',
    remediation: 'Send it uncompressed.'
  },
  TooManyRequests: {
    status: 429,
    title: 'Too many requests',
    meaning: 'This address has sent too many wrong tokens (valid ones still work), or a token has too many live ' +
      'streams open.',
    retryAfter: 'estimate',
    remediation: 'Check the token, or close some streams. Then try again after Retry-After.'
  },
  JoinInProgress: {
    status: 503,
    title: 'Another controller is joining',
    meaning: 'Controllers join one at a time, and the previous one is not a voter yet.',
    retryAfter: 'estimate',
    remediation: AGAIN
  },
  Queued: {
    status: 503,
    title: 'Others are first',
    meaning: 'Another joiner has waited longer.',
    retryAfter: 'estimate',
    remediation: AGAIN
  },
  JoinerUnreachable: {
    status: 503,
    title: 'The joiner cannot be reached',
    meaning: 'The server does not find the joiner at its peer URL, so the members would not find it either. ' +
      'Others are let in meanwhile.',
    retryAfter: 5,
    remediation: 'Open the port in the firewalls between them, or give the joiner a `--peer-url` that leads to its host.'
  },
  Stabilizing: {
    status: 503,
    title: 'etcd is settling',
    meaning: 'etcd accepts a new member only when its voters have been connected for 5 s.',
    retryAfter: 'estimate',
    remediation: AGAIN
  },
  MemberDown: {
    status: 503,
    title: 'A member is down',
    meaning: 'Too few voters can be reached for a quorum with one more member; ' +
      'or a voter is down, and this etcd then accepts no new member (up to 3.5.29 and 3.6.10); ' +
      'or the member to be replaced may still be alive.',
    retryAfter: 10,
    remediation: 'Start the member that the detail names, or remove it.'
  },
  NoQuorum: {
    status: 503,
    title: 'etcd has no quorum',
    meaning: 'Too many voters are down or cannot reach each other.',
    retryAfter: 5,
    remediation: 'Start the members that are down. More than half of the voters must run and reach each other.'
  },
  Alarm: {
    status: 503,
    title: 'etcd has raised an alarm',
    meaning: 'NOSPACE: the database is full. CORRUPT: the members\' data differs.',
    retryAfter: 60,
    remediation: 'NOSPACE: compact and defragment the database, then run `etcdctl alarm disarm`. ' +
      'CORRUPT: see etcd\'s documentation on data corruption.'
  },
  EtcdUnreachable: {
    status: 503,
    title: 'etcd cannot be reached',
    meaning: 'No endpoint answers, or the only one is a learner or was removed.',
    retryAfter: 5,
    remediation: 'Check that etcd runs, and that the server has the right endpoints.'
  },
  EtcdPermissionDenied: {
    status: 503,
    title: 'etcd denies the server access',
    meaning: 'etcd has authentication enabled, and the server has no user with enough rights.',
    retryAfter: 30,
    remediation: 'Give the server `--etcd-username` and `--etcd-password-file` of a user with the role `root`.'
  },
  EtcdBusy: {
    status: 503,
    title: 'etcd is overloaded',
    meaning: 'etcd did not make a change in time, or answered "too many requests".',
    retryAfter: 5,
    remediation: 'Wait. If it lasts, check the members\' disks, and which client writes so much.'
  },
  Paused: {
    status: 503,
    title: 'Admission is paused',
    meaning: 'Usually somebody ran `lockkeeper pause`; the detail says why.',
    retryAfter: 30,
    remediation: 'Wait, or run `lockkeeper resume`.'
  },
  QueueFull: {
    status: 503,
    title: 'The line is full',
    meaning: '64 joiners are waiting already, or 32 with the same token.',
    retryAfter: 60,
    remediation: AGAIN
  },
  TokenStoreUnavailable: {
    status: 503,
    title: 'The token cannot be checked',
    meaning: 'The token store does not answer, so the token may be valid.',
    retryAfter: 5,
    remediation: 'Check etcd at the server, or Kubernetes if the tokens are kept there.'
  },
  InternalError: {
    status: 500,
    title: 'Internal error',
    meaning: 'The server has a bug. Its log has the details under the request ID.',
    remediation: 'Report it with the log.'
  }
} as const satisfies Record<string, Reason> & Waits

export type ReasonCode = keyof typeof REASONS
