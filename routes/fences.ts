/**
 * GET and POST /v1beta1/fences: the notices with which a restored cluster stops the cluster that it supersedes.
 * The routes take no token, because the two clusters share none. Each notice is signed instead.
 */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { FENCES_PATH } from '../src/api/fences.ts'
import { FenceNotice, FenceNoticeList } from '../src/api/schemas.ts'
import type { AppDeps } from '../src/http/deps.ts'
import { Problem } from '../src/http/problems.ts'
import { describeRoute, ErrorResponse, NoContent } from '../src/http/route-schema.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { fencing }) => {
  app.get(FENCES_PATH, {
    schema: describeRoute('List the notices against superseded clusters', [], { 200: FenceNoticeList })
  }, async (): Promise<FenceNoticeList> => ({ notices: await fencing.listNotices() }))

  app.post(FENCES_PATH, {
    schema: {
      ...describeRoute('Stop this server\'s member permanently, given a notice signed by its cluster\'s CA', [],
        { '204': NoContent, '4xx': ErrorResponse }),
      body: FenceNotice
    }
  }, async (request, reply) => {
    const verdict = await fencing.applyNotice(request.body)
    if (verdict === 'other-cluster') {
      throw new Problem('FenceNotApplicable', 'this server has no member in the cluster that the notice supersedes')
    }
    if (verdict === 'bad-signature') {
      throw new Problem('FenceSignatureInvalid', 'the notice is not signed by the etcd CA')
    }
    return reply.status(204).send()
  })
}

export default routes
