/**
 * The wire format of the HTTP API. These schemas validate requests, filter responses, generate the OpenAPI document,
 * and provide the types that the routes and the client share.
 *
 * Every object in a body has a `title`. It becomes the name of a type in generated clients, so it must not change.
 */
import * as Type from 'typebox'
import type { Static, TArrayOptions, TSchema, TSchemaOptions } from 'typebox'
import { MAX_NODE_LENGTH } from '../../admission/rules/peer-url.ts'
import type { Policy } from '../../admission/rules/policy.ts'
import { QUORUM_STATES } from '../../admission/rules/quorum.ts'
import { HEALTH_STATES } from '../../admission/rules/types.ts'
import { ACTIONS } from '../../admission/state/history.ts'
import { MAX_NOTE_LENGTH } from '../../config/parse.ts'
import { TERMS } from '../../etcd/client-terms.ts'
import type { ReasonCode } from '../../lib/reasons.ts'
import { FINDING_CODES } from './finding-codes.ts'

/** Unlike a union, a list of types does not make Fastify validate the value in order to serialize it. */
const nullable = <T extends TSchema & { type: string }>(schema: T) =>
  Type.Unsafe<Static<T> | null>({ ...schema, type: [schema.type, 'null'] })
/** Like Type.Optional, but the static type also accepts an explicit undefined, which JSON.stringify omits. */
const optional = <T extends TSchema>(schema: T) => Type.Optional(Type.Unsafe<Static<T> | undefined>(schema))
export const readonlyArray = <T extends TSchema>(items: T, options: TArrayOptions = {}) =>
  Type.Unsafe<ReadonlyArray<Static<T>>>(Type.Array(items, options))
const stringEnum = <const T extends string>(values: readonly T[], options: TSchemaOptions = {}) =>
  Type.Unsafe<T>(Type.String({ ...options, enum: values }))

export const HEX_ID_PATTERN = '^[0-9a-fA-F]{1,16}$'

const Text = Type.String()
const Unsigned = Type.Integer({ minimum: 0 })
const Seconds = Type.Number({ description: 'A duration in seconds' })
export const Timestamp = Type.String({ description: 'An RFC 3339 timestamp', examples: ['2027-01-01T12:00:00Z'] })
const HexId = Type.String({ description: 'An etcd member or cluster ID, in hex', examples: ['8e9e05c52164694d'] })
const Base64Pem = Type.String({ description: 'A base64-encoded PEM file' })
const MemberRole = stringEnum(['learner', 'voter'])
/** Not an enum, because each operation lists its own reasons. */
const Reason = Type.Unsafe<ReasonCode>(Type.String({ description: 'A stable code', examples: ['JoinInProgress'] }))
const TextByName = (description: string) =>
  Type.Unsafe<Readonly<Record<string, string>>>(Type.Object({}, { additionalProperties: Text, description }))
const Stale = Type.Boolean({ description: 'True if etcd did not confirm its quorum, so the data may be outdated' })

export const NoContent = { description: 'Success', type: 'null' }

/** Returns the schema of a plain text response. */
export function plainText (description: string, example: string) {
  return { description, content: { 'text/plain': { schema: Text, example } } }
}

// Joining

export const JoinRequestBody = Type.Object({
  node: Type.String({
    description: 'The etcd member name: up to 255 characters, without `=`, `,` or control characters',
    examples: ['m2']
  }),
  peerAddress: Type.String({
    description: "The peer URL, with the scheme of the cluster's peer URLs, a port and no path",
    examples: ['https://10.0.0.2:2380']
  }),
  dataLost: optional(Type.String({
    pattern: HEX_ID_PATTERN,
    description: "The joiner's previous member ID, if it has lost that member's data"
  })),
  memberSecret: optional(Type.String({
    pattern: '^[a-z0-9]{32}$',
    description: 'A random secret of 32 lowercase letters or digits, which proves that the joiner owns the ' +
      'membership. Store it before the first request. The member authenticates with `<memberId>.<memberSecret>`'
  })),
  challenge: optional(Type.String({
    maxLength: 128,
    description: 'A random key for the reachability challenge. If set, the server sends ' +
      '`GET http://HOST:PORT/lockkeeper/joiner?nonce=NONCE` to the peer address, and admits the joiner only if the ' +
      'response is a 200 with the hex-encoded HMAC-SHA-256 of NONCE under this key'
  })),
  waiting: optional(Type.Boolean({
    description: 'True if the joiner will retry until it is admitted. `lockkeeper status` then reports the joiner ' +
      'while it is unreachable or refused, even if its requests are dry runs'
  }))
}, { title: 'JoinRequest' })
export type JoinRequestBody = Static<typeof JoinRequestBody>

/** The join's body as published. The route checks the name itself, to word the error as k0s does and to report it. */
export const DocumentedJoinRequestBody = {
  ...JoinRequestBody,
  properties: {
    ...JoinRequestBody.properties,
    node: { ...JoinRequestBody.properties.node, minLength: 1, maxLength: MAX_NODE_LENGTH },
    peerAddress: { ...JoinRequestBody.properties.peerAddress, minLength: 1 }
  }
}

export const EncodedClusterCa = Type.Object({ key: Base64Pem, cert: Base64Pem, saKey: Base64Pem, saPub: Base64Pem }, {
  title: 'ClusterCa',
  description: 'The cluster CA and service account keys. Requires a token that grants the CA keys'
})
export type EncodedClusterCa = Static<typeof EncodedClusterCa>

export const JoinResponse = Type.Object({
  ca: Type.Object({
    key: nullable(Base64Pem),
    cert: nullable(Base64Pem),
    saKey: nullable(Text),
    saPub: nullable(Text)
  }, {
    title: 'EtcdCa',
    description: 'The etcd CA. `key` is null unless the token grants the CA keys. `cert` is null too if the server ' +
      'has no etcd CA. `saKey` and `saPub` are always null, and exist only for k0s'
  }),
  clusterCa: optional(EncodedClusterCa),
  initialCluster: readonlyArray(Text, {
    description: "Joined with commas, the value of etcd's `--initial-cluster`. " +
      'Use it with `--initial-cluster-state=existing`',
    examples: [['m1=https://10.0.0.1:2380', 'm2=https://10.0.0.2:2380']]
  }),
  etcdFlags: optional(TextByName('The etcd flags that must match on all members, by name. Pass each to etcd. ' +
    'A flag that is missing has its default, or could not be read')),
  memberId: HexId,
  clusterId: HexId,
  role: MemberRole
}, { title: 'Membership', description: 'The membership granted to the joiner' })
export type JoinResponse = Static<typeof JoinResponse>

const EstimatedWait = Type.Integer({
  description: 'The expected time until admission, in seconds. Unknown if admission is blocked, if the current join ' +
    'is overdue, if the cluster will be full first, or if only the joiner\'s next request is missing. To schedule a ' +
    'retry, use Retry-After instead'
})

export const QueuePosition = Type.Object({
  position: optional(Type.Integer({ minimum: 0, description: 'Zero-based. Only a queued join has it' })),
  length: Unsigned,
  estimatedWaitSeconds: optional(EstimatedWait)
}, { title: 'QueuePosition' })

/** The admission state reported to a joiner, in both dry runs and error responses. */
export const EncodedJoinStatus = Type.Object({
  clusterId: optional(HexId),
  pending: optional(Type.Object({
    node: Text,
    peerAddress: Text,
    memberId: optional(HexId)
  }, { title: 'PendingJoin', description: 'The join in progress' })),
  queue: QueuePosition,
  missingVoters: optional(readonlyArray(HexId, { description: 'The voters that are not ready' }))
})
export type EncodedJoinStatus = Static<typeof EncodedJoinStatus>

const ClientTerms = Type.Object({
  network: stringEnum(['https', 'http', 'none']),
  loopback: stringEnum(['https', 'http']),
  requiresCertificate: Type.Boolean(),
  servesV2: Type.Boolean(),
  unobserved: readonlyArray(stringEnum(TERMS), { description: 'The terms that the server cannot observe' }),
  disputed: readonlyArray(stringEnum(TERMS), { description: 'The terms in which the members differ' }),
  networkUrls: readonlyArray(Text, { description: 'The URLs at which a joiner can confirm that it may connect' })
}, {
  title: 'ClientTerms',
  description: 'How an attached cluster serves its clients. A term that is in doubt has the more closed value'
})

const MemberAccessFlags = Type.Object({
  member: Text,
  flags: TextByName('A flag that is missing could not be read'),
  isRecorded: Type.Boolean({ description: 'True if some flags come from etcd, where any client can change them' }),
  isCurrent: Type.Boolean({ description: 'False if the member may have restarted since its flags were recorded' })
}, { title: 'MemberAccessFlags' })

const ReachableMember = Type.Object({ peerURLs: readonlyArray(Text) }, { title: 'ReachableMember' })

export const EtcdCompatibility = Type.Object({
  versions: readonlyArray(Text, { description: 'The etcd versions that the members run' }),
  dbSize: Type.Integer({ minimum: 0, description: 'The size of the largest database, in bytes' }),
  flags: TextByName('The etcd flags that must match on all members, as read from a running member'),
  unknownFlags: readonlyArray(Text, { description: 'The flags that the member does not expose' })
}, { title: 'EtcdCompatibility', description: "The cluster's etcd versions and flags, for compatibility checks" })

/** A generated client validates every field that it knows. So an unstable one is optional, and a change renames it. */
export const DryRunResponse = Type.Object({
  verdict: stringEnum(['admit', 'resume', 'replace', 'wait'], {
    description: 'A join would now add a member, return the existing one, replace a dead voter, or get a 503'
  }),
  reason: optional(Reason),
  detail: optional(Text),
  retryAfter: optional(Type.Integer({ description: 'The Retry-After that a join would receive, in seconds' })),
  ...EncodedJoinStatus.properties,
  queue: optional(QueuePosition),
  memberIds: optional(readonlyArray(HexId, { description: 'All members, including those that are down' })),
  reachableMembers: optional(readonlyArray(ReachableMember, {
    description: 'The members that this server can reach. The joiner must reach each of them at one of its URLs'
  })),
  etcd: optional(EtcdCompatibility),
  clientTerms: optional(ClientTerms),
  accessFlags: optional(readonlyArray(MemberAccessFlags, {
    description: 'The etcd flags that decide who can use the original voters of an attached cluster'
  })),
  standalone: optional(Type.Boolean({ description: 'True if Lockkeeper bootstrapped the cluster' })),
  settings: optional(TextByName('The cluster settings that are stored in etcd')),
  servers: optional(readonlyArray(Text, { description: 'The URLs of the running servers' })),
  caKeys: optional(Type.Boolean({ description: 'True if the token grants access to the CA keys' })),
  canObtainCertificate: Type.Boolean({ description: 'True if the joiner can get a certificate from the etcd CA' }),
  certificateError: optional(Type.String({
    description: 'Present if a certificate signed by the etcd CA would not work. Gives the cause and the fix'
  }))
}, {
  title: 'DryRunResult',
  description: 'The result of a dry run. Only `verdict`, `reason`, `detail`, `retryAfter` and `canObtainCertificate` ' +
    'are stable. The other fields are unstable, and may change until 1.0'
})
export type DryRunResponse = Static<typeof DryRunResponse>

// Errors

export const ProblemDetails = Type.Object({
  type: Text,
  title: Text,
  status: Unsigned,
  detail: Type.String({ description: 'The cause, for people. Its wording may change' }),
  reason: Reason,
  retryAfter: optional(Type.Integer({ description: 'The value of the Retry-After header, in seconds' })),
  ...EncodedJoinStatus.properties,
  queue: optional(QueuePosition)
}, { title: 'ProblemDetails', description: 'An error response (RFC 9457)' })
export type ProblemDetails = Static<typeof ProblemDetails>

// Certificates

export const CertificateRequestBody = Type.Object({
  request: Type.String({ description: 'A PEM-encoded certificate signing request (PKCS #10)' }),
  port: Type.Optional(stringEnum(['peer', 'client'], { description: 'The etcd port to serve. Defaults to `peer`' }))
}, { title: 'CertificateRequest' })
export type CertificateRequestBody = Static<typeof CertificateRequestBody>

export const CertificateResponse = Type.Object({
  certificate: Type.String({ description: 'The signed certificate, PEM-encoded' }),
  ca: Type.String({ description: 'The etcd CA certificate, PEM-encoded' })
}, { title: 'IssuedCertificate', description: 'The issued certificate' })
export type CertificateResponse = Static<typeof CertificateResponse>

// Members

export const MemberParams = Type.Object({
  id: Type.String({ pattern: HEX_ID_PATTERN, description: 'The member ID, in hex' })
})

export const HoldHeaders = Type.Object({
  prefer: optional(Type.String({
    description: '`wait=N` lets the server hold the request for up to N seconds, from 0 to 60 (RFC 7240)',
    examples: ['wait=30']
  }))
})

export const RemovalQuery = Type.Object({
  leave: optional(stringEnum(['true'], {
    description: 'Lets a voter remove itself with its member secret, unless Lockkeeper created the cluster'
  }))
})

/** Null represents a request without a body. */
export const MaintenanceRequestBody = nullable(Type.Object({
  reason: optional(Type.String({ maxLength: MAX_NOTE_LENGTH, description: 'The reason, shown in the status' })),
  allowOutage: optional(Type.Boolean({
    description: 'Accepts that a cluster of one or two voters has no quorum while the member is down'
  }))
}, { title: 'MaintenanceRequest', additionalProperties: false }))

export const EndMaintenanceQuery = Type.Object({
  force: optional(stringEnum(['true'], { description: 'Ends the maintenance although the member is down or behind' }))
})

export const MaintenanceStatus = Type.Object({
  user: Text,
  reason: Text,
  since: Timestamp,
  restart: Type.Boolean({ description: 'Whether a restart or a reboot has taken the turn, which then ends by itself' })
}, { title: 'Maintenance', description: 'A member\'s turn to be down' })
export type MaintenanceStatus = Static<typeof MaintenanceStatus>

export const MemberSummary = Type.Object({
  id: HexId,
  name: Text,
  peerURLs: readonlyArray(Text),
  clientURLs: readonlyArray(Text),
  role: MemberRole,
  started: Type.Boolean(),
  health: stringEnum(HEALTH_STATES),
  leader: Type.Boolean(),
  version: nullable(Text),
  dbSize: nullable(Type.Integer({ description: 'The database size in bytes' })),
  dbSizeInUse: nullable(Type.Integer({ description: 'The part of `dbSize` that a defragmentation would keep' })),
  dbSizeQuota: nullable(Type.Integer({ description: 'The quota for `dbSize`. Null if it is unknown or disabled' })),
  raftLag: nullable(Type.Integer({ description: 'The number of log entries by which the member trails the leader' })),
  certificateExpiresAt: nullable(Type.String({ description: 'When the peer certificate expires, in RFC 3339 format' })),
  maintenance: optional(MaintenanceStatus)
}, { title: 'Member', description: 'A member and its health' })
export type MemberSummary = Static<typeof MemberSummary>

export const MembershipStatus = Type.Object({
  members: readonlyArray(MemberSummary),
  quorum: Unsigned,
  failureTolerance: Type.Integer({
    description: 'The number of voters that can fail without loss of quorum. Negative if too few are ready. A voter ' +
      'in maintenance counts as failed'
  }),
  quorumState: stringEnum(QUORUM_STATES, {
    description: '`isolated`: the voters that respond have no leader, and the others may be serving. ' +
      '`unknown`: etcd timed out, and nothing shows that its quorum is lost'
  }),
  stale: Stale
}, { title: 'MemberList', description: 'The members and the state of the quorum' })
export type MembershipStatus = Static<typeof MembershipStatus>

// Admission

/** Null represents a request without a body. */
export const PauseRequestBody = nullable(Type.Object({
  reason: optional(Type.String({
    maxLength: MAX_NOTE_LENGTH, description: 'The reason for the pause, shown to joiners'
  }))
}, { title: 'PauseRequest', additionalProperties: false }))

export const PauseStatus = Type.Object({ user: Text, reason: Text, since: Timestamp }, {
  title: 'Pause',
  description: 'The pause'
})
export type PauseStatus = Static<typeof PauseStatus>

const ReplacementStatus = Type.Object({
  node: Text,
  memberId: HexId,
  verified: Type.Boolean({ description: 'Whether the joiner proved that it owns the voter or runs on its host' }),
  remainingSeconds: Seconds
}, { title: 'Replacement' })
export type ReplacementStatus = Static<typeof ReplacementStatus>

const CleanupStatus = Type.Object({
  node: Text,
  memberId: HexId,
  remainingSeconds: nullable(Type.Number({ description: 'Null if no server is counting down' })),
  needsSuccessor: Type.Boolean({ description: 'True if --min-voters delays the removal until a joiner is waiting' }),
  blocker: nullable(Type.String({ description: 'Any other condition that prevents the removal' }))
}, { title: 'Cleanup' })
export type CleanupStatus = Static<typeof CleanupStatus>

export const PROTECTION_STATES = ['protected', 'unprotected', 'unverified'] as const
export type ProtectionState = typeof PROTECTION_STATES[number]

/** Most urgent first. See "Verify the protection" in docs/k0s.md. */
export const PROTECTION_REASONS = [
  'Rebootstrapped', 'CaMismatch', 'NewClusterForced', 'BuiltInApiServing', 'BuiltInApiEnabled', 'UnitFlagMissing',
  'GuardMissing', 'ServerDown', 'ListenMismatch', 'ConfigUnknown', 'K0sStatusUnknown', 'VoterUnrecorded',
  'ClusterUnconfirmed', 'NoJoinApi', 'Verified'
] as const
export type ProtectionReason = typeof PROTECTION_REASONS[number]

export const ControllerProtection = Type.Object({
  id: nullable(HexId),
  name: Text,
  state: stringEnum(PROTECTION_STATES),
  reason: stringEnum(PROTECTION_REASONS)
}, { title: 'ControllerProtection' })
export type ControllerProtection = Static<typeof ControllerProtection>

export const ProtectionStatus = Type.Object({
  controllers: readonlyArray(ControllerProtection, { description: 'The local controller comes first' })
}, {
  title: 'ProtectionStatus',
  description: 'Whether each k0s controller is protected from a split brain. Requires --k0s'
})
export type ProtectionStatus = Static<typeof ProtectionStatus>

export const AdmissionStatus = Type.Object({
  lock: nullable(Type.Object({
    node: Text,
    peerAddress: Text,
    memberId: nullable(HexId),
    replica: Text,
    since: Timestamp,
    message: nullable(Type.String({ description: 'Explains why the member is still pending' }))
  }, { title: 'JoinLock', description: 'The join in progress' })),
  queue: readonlyArray(Type.Object({
    position: Type.Integer({ minimum: 0, description: 'Zero-based' }),
    node: Text,
    peerAddress: Text,
    replica: Text,
    since: Timestamp,
    estimatedWaitSeconds: nullable(EstimatedWait)
  }, { title: 'QueueEntry' }), {
    description: 'The waiting joiners, in admission order. Excludes the join in progress'
  }),
  replacements: readonlyArray(ReplacementStatus, { description: 'The joiners waiting to replace a dead voter' }),
  cleanups: readonlyArray(CleanupStatus, { description: 'The dead voters, if --dead-member-timeout is set' }),
  pause: nullable(PauseStatus),
  blocker: nullable(Type.Object({
    reason: Reason,
    detail: Text,
    remediation: Text
  }, { title: 'Blocker', description: 'The condition that currently blocks new joiners' })),
  findings: readonlyArray(Type.Object({
    code: stringEnum(FINDING_CODES),
    severity: stringEnum(['error', 'warning']),
    message: Text,
    remediation: Text
  }, { title: 'Finding' }), { description: 'Problems detected in the cluster' }),
  protection: optional(ProtectionStatus),
  policy: Type.Object({
    lockTtlMs: Type.Number(),
    startTimeoutMs: Type.Number(),
    stallTimeoutMs: Type.Number(),
    catchUpTimeoutMs: Type.Number(),
    replaceAfterMs: Type.Number(),
    deadMemberTimeoutMs: Type.Number({ description: '0 if dead-member cleanup is disabled' }),
    minVoters: Unsigned,
    turnTimeoutMs: Type.Number({ description: '0 if restarts and reboots take no turns' }),
    maxMembers: Unsigned,
    peerCidr: readonlyArray(Text, { description: 'The address ranges allowed to join. If empty, all are allowed' }),
    maxQueueLength: Unsigned,
    queueTtlMs: Type.Number()
  } satisfies Record<keyof Policy, TSchema>, {
    title: 'AdmissionPolicy',
    description: "This server's admission policy"
  }),
  estimate: Type.Object({
    medianJoinSeconds: Type.Number({ description: 'The typical time from admission to promotion, in seconds' }),
    stabilizationSeconds: Seconds,
    retryAfter: Type.Integer({ description: 'The Retry-After that a new joiner would receive, in seconds' })
  }, { title: 'JoinEstimate' }),
  replicas: readonlyArray(Type.Object({
    id: Text,
    address: Text,
    version: Text,
    caFingerprint: Text
  }, { title: 'Replica' })),
  stale: Stale
}, { title: 'AdmissionStatus', description: 'The join in progress, the queue, and anything that blocks them' })
export type AdmissionStatus = Static<typeof AdmissionStatus>

export const JoinHistoryEntry = Type.Object({
  memberId: HexId,
  node: Text,
  peerAddress: Text,
  origin: stringEnum(['request', 'adopted']),
  tokenId: optional(Text),
  verifiedAddresses: optional(readonlyArray(Text)),
  replaces: optional(HexId),
  requestedAt: optional(Timestamp),
  addedAt: Timestamp,
  startedAt: optional(Timestamp),
  promotedAt: optional(Timestamp),
  evictingAt: optional(Timestamp),
  evictedAt: optional(Timestamp),
  removedAt: optional(Type.String({ description: 'When the voter was removed, in RFC 3339 format' })),
  removedBy: optional(Type.String({ description: 'Who asked for the removal. Absent if a server decided on it' })),
  dataLossReported: optional(Type.Boolean()),
  removalRequested: optional(Type.Boolean()),
  message: optional(Type.String({ description: 'The cause of the removal or eviction' })),
  durationMs: optional(Type.Number())
}, { title: 'JoinRecord' })
export type JoinHistoryEntry = Static<typeof JoinHistoryEntry>

export const JoinHistory = Type.Object({
  joins: readonlyArray(JoinHistoryEntry, { description: 'The join records, newest first' }),
  events: readonlyArray(Type.Object({
    at: Timestamp,
    actor: Type.String({ description: 'A user and host, a token, a member, or the policy that acted' }),
    action: Type.String({ description: `A stable code. More may be added to these: ${ACTIONS.join(', ')}` }),
    subject: Type.String({ description: 'What the action applied to. Empty for the whole cluster' }),
    reason: optional(Text),
    message: Type.String({ description: 'The action, its subject and its reason in words' })
  }, { title: 'HistoryEvent' }), { description: 'The last 100 events of each action, newest first' })
}, { title: 'JoinHistory', description: 'Who has changed the cluster, and the past joins and removals' })
export type JoinHistory = Static<typeof JoinHistory>

// Tokens

export const TokenParams = Type.Object({
  id: Type.String({ description: 'The token ID, which is the part of the token before the dot' })
})

export const CreateTokenRequestBody = Type.Object({
  role: Type.Optional(stringEnum(['controller', 'viewer', 'admin'], { default: 'controller' })),
  ttl: Type.Optional(Type.String({
    description: 'The lifetime, such as 30m or 12h, or the string "0" for a token that never expires',
    examples: ['30m'],
    default: '1h'
  })),
  uses: Type.Optional(Type.Integer({ description: 'How many members can join with the token, from 1 to 999999' })),
  node: Type.Optional(Type.String({ description: 'Restricts the token to this node' })),
  caKeys: Type.Optional(Type.Boolean({
    description: 'Grants the CA keys, which are needed to run a k0s controller or the join API. In a standalone ' +
      'cluster, defaults to true for a controller token if the caller\'s token also grants them'
  })),
  description: Type.Optional(Type.String({ maxLength: MAX_NOTE_LENGTH }))
  // A misspelt restriction would otherwise yield a token without it.
}, { title: 'TokenRequest', additionalProperties: false })

const TokenSummary = Type.Object({
  id: Text,
  role: stringEnum(['controller', 'viewer', 'admin', 'worker', 'member']),
  node: optional(Text),
  uses: optional(Unsigned),
  used: optional(Unsigned),
  caKeys: Type.Boolean({ description: 'True if the token grants access to the CA keys' }),
  caKeyDeliveries: optional(Type.Object({
    count: Unsigned,
    last: optional(Type.Object({ at: Timestamp, address: Text, node: optional(Text) }, { title: 'KeyDelivery' }))
  }, {
    title: 'KeyDeliveries',
    description: 'How often the token has given out the CA keys. Only listed for tokens that are stored in etcd'
  })),
  expiresAt: optional(Timestamp),
  createdAt: Timestamp,
  description: optional(Text)
}, { title: 'Token' })

export const TokenList = Type.Object({ tokens: readonlyArray(TokenSummary) }, {
  title: 'TokenList',
  description: 'The tokens'
})
export type TokenList = Static<typeof TokenList>

export const CreateTokenResponse = Type.Object({
  ...TokenSummary.properties,
  token: Type.String({ description: 'The bearer token. It cannot be retrieved again' }),
  joinToken: optional(Type.String({ description: 'The token encoded for `lockkeeper join` and `k0s controller`' }))
}, { title: 'CreatedToken', description: 'The new token' })
export type CreateTokenResponse = Static<typeof CreateTokenResponse>

// Health

export const HealthQuery = Type.Object({
  verbose: optional(Type.String({ description: 'If present, the response lists the individual checks' }))
})
