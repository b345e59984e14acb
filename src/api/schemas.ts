/** Schemas of the responses, for the OpenAPI document. A test checks the real responses against them. */
import { Type } from '@fastify/type-provider-typebox'
// Adds OpenAPI's fields to the type FastifySchema.
import type {} from '@fastify/swagger'
import type { FastifySchema } from 'fastify'
import { REASONS } from '../admission/rules/reasons.ts'

const Text = Type.String()
const Whole = Type.Integer({ minimum: 0 })
const Seconds = Type.Number({ description: 'Seconds' })
const Time = Type.String({ description: 'RFC 3339' })
const Id = Type.String({ description: 'An etcd member ID, hexadecimal', examples: ['8e9e05c52164694d'] })
const orNull = <T extends Parameters<typeof Type.Union>[0][number]>(type: T) => Type.Union([type, Type.Null()])
const one = (...values: readonly string[]) => Type.Unsafe<string>({ type: 'string', enum: values })

const Pause = Type.Object({ user: Text, reason: Text, since: Time })

export const MemberSummary = Type.Object({
  id: Id,
  name: Text,
  peerURLs: Type.Array(Text),
  clientURLs: Type.Array(Text),
  role: one('learner', 'voter'),
  started: Type.Boolean(),
  health: one('healthy', 'reachable', 'unreachable', 'unstarted'),
  leader: Type.Boolean(),
  version: orNull(Text),
  dbSize: orNull(Type.Integer({ description: 'Bytes' })),
  raftLag: orNull(Type.Integer({ description: 'Log entries behind the leader' }))
})

export const MembershipStatus = Type.Object({
  members: Type.Array(MemberSummary),
  quorum: Whole,
  tolerance: Type.Integer({ description: 'How many more voters may fail; negative without a quorum' }),
  stale: Type.Boolean({ description: 'There is no quorum, so this is what a single member reports' })
})

export const AdmissionStatus = Type.Object({
  slot: orNull(Type.Object({
    node: Text,
    peerAddress: Text,
    memberId: orNull(Id),
    replica: Text,
    since: Time,
    message: orNull(Text)
  }, { description: 'Who is joining, and why it is not a voter yet' })),
  line: Type.Array(Type.Object({
    position: Whole,
    node: Text,
    peerAddress: Text,
    replica: Text,
    since: Time,
    expected: Seconds
  })),
  pause: orNull(Pause),
  obstacle: orNull(Type.Object({
    reason: Text,
    detail: Text,
    remediation: Text
  }, { description: 'Why a new joiner would not be let in now' })),
  advice: Type.Array(Type.Object({
    level: one('error', 'warning'),
    what: Text,
    remediation: Text
  }), { description: 'Problems, and what to do about them' }),
  policy: Type.Record(Text, Type.Union([Type.Number(), Type.Array(Text)]), {
    description: 'Timeouts in milliseconds; maxMembers and maxLine are numbers, peerCidr is a list of ranges'
  }),
  estimate: Type.Object({ medianJoinSeconds: Seconds, stabilizationSeconds: Seconds, retryAfter: Seconds }),
  replicas: Type.Array(Type.Object({ id: Text, address: Text, version: Text, caFingerprint: Text })),
  stale: Type.Boolean()
})

export const JoinHistory = Type.Object({
  joins: Type.Array(Type.Object({
    memberId: Id,
    node: Text,
    peerAddress: Text,
    origin: one('request', 'adopted'),
    tokenId: Type.Optional(Text),
    verifiedAddresses: Type.Optional(Type.Array(Text)),
    replaces: Type.Optional(Id),
    requestedAt: Type.Optional(Time),
    addedAt: Time,
    startedAt: Type.Optional(Time),
    promotedAt: Type.Optional(Time),
    evictingAt: Type.Optional(Time),
    evictedAt: Type.Optional(Time),
    dataLost: Type.Optional(Type.Boolean()),
    message: Type.Optional(Text),
    durationMs: Type.Optional(Whole)
  }), { description: 'Newest first' })
})

export const Paused = Pause

const Pending = Type.Object({
  node: Text,
  peerAddress: Text,
  memberId: Type.Optional(Id)
}, { description: 'Who is joining' })
const Line = Type.Object({ position: Type.Optional(Whole), length: Whole })
const Missing = Type.Array(Id, { description: 'Missing voters' })

const Base64 = Type.String({ description: 'Base64 of a PEM file' })

export const EncodedClusterCa = Type.Object({ key: Base64, cert: Base64, saKey: Base64, saPub: Base64 }, {
  description: 'The cluster\'s CA and service account keys. Only for tokens made with `--with-ca-keys`'
})

export const JoinResponse = Type.Object({
  ca: Type.Object({
    key: orNull(Base64),
    cert: orNull(Base64),
    saKey: Type.Null(),
    saPub: Type.Null()
  }, { description: 'etcd\'s CA' }),
  clusterCa: Type.Optional(EncodedClusterCa),
  initialCluster: Type.Array(Text, {
    description: 'For etcd\'s --initial-cluster, with --initial-cluster-state=existing',
    examples: [['m1=https://10.0.0.1:2380', 'm2=https://10.0.0.2:2380']]
  }),
  memberId: Id,
  clusterId: Text,
  role: one('learner', 'voter')
})

/** The answer to a dry run. */
export const DryRunResponse = Type.Object({
  verdict: one('admit', 'resume', 'replace', 'wait'),
  reason: Type.Optional(Text),
  detail: Type.Optional(Text),
  retryAfter: Type.Optional(Seconds),
  clusterId: Type.Optional(Id),
  pending: Type.Optional(Pending),
  line: Line,
  members: Type.Optional(Missing),
  peerUrls: Type.Array(Type.Array(Text), {
    description: 'Of each member that answers this server: the joiner must reach it too, at one of them'
  }),
  etcd: Type.Object({
    versions: Type.Array(Text, { description: 'Of the members' }),
    databaseBytes: Whole,
    quotaBytes: Type.Optional(Whole),
    heartbeatMs: Type.Optional(Whole),
    electionMs: Type.Optional(Whole)
  }, { description: 'What the joiner\'s etcd has to get along with, as far as known' }),
  ca: Type.Boolean({ description: 'Whether the joiner can have a certificate of etcd\'s CA' }),
  certificateError: Type.Optional(Type.String({ description: 'Why such a certificate would not work, and the fix' }))
}, { description: 'With `dryRun`: what the answer would be' })

export const ProblemDetails = Type.Object({
  type: Text,
  title: Text,
  status: Whole,
  detail: Text,
  reason: one(...Object.keys(REASONS)),
  retryAfter: Type.Optional(Type.Integer({ description: 'Seconds; the Retry-After header says the same' })),
  clusterId: Type.Optional(Id),
  pending: Type.Optional(Pending),
  line: Type.Optional(Line),
  members: Type.Optional(Missing)
}, { description: 'Why the request failed (RFC 9457)' })

export const CertificateResponse = Type.Object({
  certificate: Type.String({ description: 'PEM' }),
  ca: Type.String({ description: 'etcd\'s CA, PEM' })
})

const token = {
  id: Text,
  role: one('controller', 'viewer', 'admin', 'worker'),
  node: Type.Optional(Text),
  uses: Type.Optional(Whole),
  used: Type.Optional(Whole),
  caKeys: Type.Boolean({ description: 'Whether its joiners get the keys of the CAs' }),
  expiresAt: Type.Optional(Time),
  createdAt: Time,
  description: Type.Optional(Text)
}

export const TokenList = Type.Object({ tokens: Type.Array(Type.Object(token)) })

export const CreateTokenResponse = Type.Object({
  ...token,
  token: Type.String({ description: 'For the Authorization header; shown only once' }),
  joinToken: Type.Optional(Type.String({ description: 'For `lockkeeper join` and `k0s controller`' }))
})

export const NoContent = { description: 'Done', type: 'null' }
export const PlainText = { description: 'Text', content: { 'text/plain': { schema: Text } } }
export const EventStream = {
  description: 'Server-sent events, sent at each change. `members`, `admission` and `history` have the content ' +
    'of the GET routes of those names. `trouble` says why they may be outdated.',
  content: { 'text/event-stream': { schema: Text } }
}

/**
 * The documentation that all routes have in common.
 * @param roles whose tokens are accepted; empty for a route that needs no token
 * @param success the responses of successful requests, by status
 */
export function describeRoute (summary: string, roles: readonly string[], success: object): FastifySchema {
  if (roles.length === 0) return { summary, response: success }
  return {
    summary,
    description: `Needs a token with the role ${roles.join(' or ')}.`,
    security: [{ token: [] }],
    response: { ...success, '4xx': problem, '5xx': problem }
  }
}

const problem = { description: 'Refused, or not now', content: { 'application/problem+json': { schema: ProblemDetails } } }
