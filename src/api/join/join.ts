/** Passes a join to the gatekeeper, and turns its decision into a response. */
import type { FastifyReply, FastifyRequest } from 'fastify'
import { mustWait, refuse } from '../../admission/rules/types.ts'
import type { JoinRequest, Refusal, Wait } from '../../admission/rules/types.ts'
import { pickEtcdSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import { confirmCaller, requireToken } from '../plugins/auth.ts'
import { createDisconnectSignal } from '../plugins/hold.ts'
import { Problem } from '../plugins/problems.ts'
import type { Services } from '../plugins/services.ts'
import type { JoinResponse } from '../schemas/schemas.ts'
import { deliverCas, readCas } from './cas.ts'
import type { Cas } from './cas.ts'

/**
 * Holds the request until the gatekeeper has decided, and returns the new membership.
 * @throws Problem if the joiner is refused, or must wait and ask again
 */
export async function handleJoin (joiner: JoinRequest, reply: FastifyReply): Promise<JoinResponse | FastifyReply> {
  const { request, server: app } = reply
  const services = app.joinServices
  const result = await services.admission.gatekeeper.join(joiner, {
    holdMs: reply.negotiateHoldMs(),
    signal: createDisconnectSignal(reply),
    async prepare () {
      await app.confirmCluster?.()
      // Read the files before adding the member. k0s reads them afterward, and orphans the member if the read fails.
      return prepareResponse(request, joiner)
    },
    confirmToken: async () => confirmToken(request)
  })
  switch (result.kind) {
    case 'disconnected':
      // No response is sent, so the onResponse hook records nothing.
      services.metrics.recordJoinRequest('disconnected', reply.elapsedTime)
      request.log.info({ durationMs: Math.round(reply.elapsedTime) }, 'joiner disconnected')
      return reply.hijack()
    case 'refuse':
      throw new Problem(result.reason, result.detail, { joinStatus: result.joinStatus })
    case 'wait':
      throw new Problem(result.reason, result.detail, {
        retryAfterSeconds: result.retryAfterSeconds,
        joinStatus: result.joinStatus
      })
    case 'member': {
      const { cas, runningFlags } = result.prepared ?? await prepareResponse(request, joiner)
      // The cluster settings outrank what a member happens to run with.
      const etcdFlags = pickEtcdSettings({ ...await runningFlags, ...services.cluster.settings() })
      // Do this last, because the token may have been revoked while the request was held.
      const encodedCas = await deliverCas(request, joiner, cas)
      return {
        ...encodedCas,
        initialCluster: result.initialCluster,
        etcdFlags,
        memberId: hexId(result.memberId),
        clusterId: hexId(memberId(result.clusterId)),
        role: result.role
      }
    }
  }
}

interface PreparedResponse {
  readonly cas: Cas
  /** Is read during the admission, so that the new member's start does not wait for it. Never rejects. */
  readonly runningFlags: Promise<Settings>
}

async function prepareResponse (request: FastifyRequest, joiner: JoinRequest): Promise<PreparedResponse> {
  const cas = await readCas(request, joiner)
  return { cas, runningFlags: readRunningFlags(request.server.joinServices) }
}

/** Returns the shared flags of a member of an attached cluster. */
async function readRunningFlags ({ admission, cluster }: Services): Promise<Settings> {
  if (cluster.isStandalone) return {}
  const exposed = await admission.readEtcdSettings()
  const running = await cluster.completeEtcdSettings?.(exposed, admission.views.latest()) ?? exposed
  return running.flags
}

async function confirmToken (request: FastifyRequest): Promise<Wait | Refusal | undefined> {
  const confirmation = await confirmCaller(request)
  if (confirmation.kind === 'valid') return undefined
  if (confirmation.kind === 'unavailable') return mustWait('TokenStoreUnavailable', confirmation.message)
  return refuse('TokenExhausted', `token ${requireToken(request).id} has expired, or was revoked`)
}

/** Counts a finished join request in the metrics. */
export async function recordOutcome (request: FastifyRequest, reply: FastifyReply): Promise<void> {
  const outcome = findOutcome(request, reply)
  if (outcome !== undefined) request.server.joinServices.metrics.recordJoinRequest(outcome, reply.elapsedTime)
}

/** Returns undefined if another application has responded, or none has: in HTTP/2, a disconnect finishes a reply. */
function findOutcome ({ joinProblem }: FastifyRequest, { raw, statusCode }: FastifyReply): string | undefined {
  if (joinProblem !== undefined) return joinProblem.reason
  return raw.writableEnded && statusCode === 200 ? 'admitted' : undefined
}
