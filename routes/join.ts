/** The join endpoint and its dry run. The join implements the k0s wire contract, plus optional extensions. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import type { FastifySchema } from 'fastify'
import { handleDryRun } from '../src/api/join/dry-run.ts'
import { handleJoin, recordOutcome } from '../src/api/join/join.ts'
import { findDryRunTarget, findJoinTarget, identifyJoiner } from '../src/api/join/request.ts'
import { limitOutboundProbes } from '../src/api/plugins/rate-limit.ts'
import { DRY_RUN_EXAMPLES, JOIN_EXAMPLES } from '../src/api/schemas/examples.ts'
import {
  DocumentedJoinRequestBody, DryRunResponse, HoldHeaders, JoinRequestBody, JoinResponse
} from '../src/api/schemas/schemas.ts'
import { listReasons } from '../src/lib/reasons.ts'

const JOIN_REASONS = [
  'BadRequest', 'BadPeerAddress', 'WrongNode', 'TokenExhausted', 'AlreadyMember', 'PeerURLInUse', 'NameInUse',
  'ClusterFull', 'PayloadTooLarge', ...listReasons(503).filter(reason => reason !== 'MaintenanceInProgress')
] as const

const JOIN_SCHEMA = {
  operationId: 'joinCluster',
  tags: ['Joining'],
  summary: 'Join the cluster',
  description: 'Adds the caller as a learner, once the previous joiner is a voter. Call it only if etcd has no WAL. ' +
    'The request is idempotent: repeat it after a 408, 429, 502, 503, 504 or a lost response, and stop at any other ' +
    'error. After a 200, start etcd with `initialCluster` and `--initial-cluster-state=existing`. ' +
    'The server promotes it.',
  body: JoinRequestBody,
  documentedBody: DocumentedJoinRequestBody,
  headers: HoldHeaders,
  response: { 200: JoinResponse },
  reasons: JOIN_REASONS,
  examples: JOIN_EXAMPLES
} satisfies FastifySchema

const DRY_RUN_SCHEMA = {
  operationId: 'dryRunJoin',
  tags: ['Joining'],
  summary: 'Check a join without adding a member',
  description: 'Takes the body of a join, and returns what the join would do now. It does not enter the queue, and ' +
    'is not held. The status is 200 even if the joiner would have to wait.',
  body: JoinRequestBody,
  documentedBody: DocumentedJoinRequestBody,
  response: { 200: DryRunResponse },
  reasons: JOIN_REASONS,
  examples: DRY_RUN_EXAMPLES
} satisfies FastifySchema

const routes: FastifyPluginAsyncTypebox = async app => {
  app.post('/v1beta1/etcd/members', {
    config: { roles: ['controller'], rateLimit: limitOutboundProbes(findJoinTarget) },
    schema: JOIN_SCHEMA,
    onResponse: recordOutcome
  }, async (request, reply) => {
    const joiner = identifyJoiner(request, { intendsToJoin: true })
    return handleJoin(joiner, reply)
  })

  app.post('/v1beta1/etcd/members/dry-run', {
    config: { roles: ['controller'], rateLimit: limitOutboundProbes(findDryRunTarget) },
    schema: DRY_RUN_SCHEMA
  }, async request => {
    const joiner = identifyJoiner(request, { intendsToJoin: request.body.waiting === true })
    return handleDryRun(joiner, request)
  })
}

export default routes
