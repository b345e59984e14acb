/**
 * GET and POST /v1beta1/fences: the notices with which a restored cluster stops the cluster that it supersedes.
 * The routes take no token, because the two clusters share none. Each notice is signed instead.
 */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { REASONS } from '../../admission/rules/reasons.ts'
import { FENCES_PATH, NOTICE_REASONS } from './client.ts'
import { FenceNotice, FenceReport } from '../../api/schemas.ts'
import type { AppDeps } from '../../plugins/services.ts'
import { Problem } from '../../plugins/problems.ts'
import { describeRoute, ErrorResponse, NoContent } from '../../plugins/route-schema.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { fencing }) => {
  app.get(FENCES_PATH, {
    schema: describeRoute('List the notices against superseded clusters', [], { 200: FenceReport })
  }, async (): Promise<FenceReport> => fencing.report())

  app.post(FENCES_PATH, {
    schema: {
      ...describeRoute('Stop this server\'s member, given a notice signed by its cluster\'s CA', [],
        { '204': NoContent, '4xx': ErrorResponse }),
      body: FenceNotice
    }
  }, async (request, reply) => {
    const outcome = await fencing.receiveNotice(request.body)
    if (outcome === 'fenced') return reply.status(204).send()
    const reason = NOTICE_REASONS[outcome]
    throw new Problem(reason, REASONS[reason].meaning)
  })
}

export default routes
