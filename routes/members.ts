/** /v1beta1/etcd/members: lists, inspects and removes members. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { describeSelf } from '../src/admission/maintenance.ts'
import type { ClusterView, ObservedMember } from '../src/admission/rules/types.ts'
import { requireAccessToMember, requireToken } from '../src/api/plugins/auth.ts'
import { Problem, requireMember, requireView, throwIfBlocked } from '../src/api/plugins/problems.ts'
import {
  HoldHeaders, MemberParams, MembershipStatus, MemberSummary, NoContent, RemovalQuery
} from '../src/api/schemas/schemas.ts'
import { reportMember, reportMembers } from '../src/api/status/report.ts'
import type { TokenInfo } from '../src/api/tokens/store.ts'
import { hexId, isPending } from '../src/lib/etcd.ts'

const routes: FastifyPluginAsyncTypebox = async app => {
  const { admission: { views, removeMember }, cluster } = app.joinServices

  app.get('/v1beta1/etcd/members', {
    config: { roles: ['viewer', 'admin'], rateLimit: false },
    schema: {
      operationId: 'listMembers',
      tags: ['Members'],
      summary: 'List members and their health',
      response: { 200: MembershipStatus }
    }
  }, async () => reportMembers(await requireView(views)))

  app.get('/v1beta1/etcd/members/:id', {
    config: { roles: ['viewer', 'admin', 'member'], rateLimit: false },
    schema: {
      operationId: 'getMember',
      tags: ['Members'],
      summary: 'Get a member',
      description: 'A member secret can read only its own member.',
      params: MemberParams,
      response: { 200: MemberSummary }
    }
  }, async request => {
    requireAccessToMember(request, request.params.id)
    const view = await requireView(views)
    return reportMember(view, requireMember(view, request.params.id))
  })

  app.delete('/v1beta1/etcd/members/:id', {
    config: { roles: ['admin', 'member', 'controller'], rateLimit: false },
    schema: {
      operationId: 'removeMember',
      tags: ['Members'],
      summary: 'Remove a member, provided that quorum is preserved',
      description: 'A joiner that gives up can remove its own member until it is a voter. Once the member is gone, ' +
        'a repeated request gets 404, or 401 if it uses the member secret. After a 503, the member may have been ' +
        'removed nonetheless, so repeat the request.',
      params: MemberParams,
      querystring: RemovalQuery,
      headers: HoldHeaders,
      response: { 204: NoContent }
    }
  }, async (request, reply) => {
    const token = requireToken(request)
    const view = await requireView(views)
    const member = requireMember(view, request.params.id)
    // The rollback of a join must never remove a voter, because the caller may be a copy of an early disk image.
    const isLeaving = token.role === 'member' && request.query.leave === 'true' && !cluster.isStandalone
    if (token.role !== 'admin' && !isPending(member) && !isLeaving) {
      throw new Problem('WrongRole', `member ${request.params.id} is a voter. Use an admin token to remove it, ` +
        `or run \`lockkeeper member remove ${hexId(member.id)}\` on a server`)
    }
    if (token.role !== 'admin' && !ownsMember(token, view, member)) {
      throw new Problem('WrongRole', `token ${token.id} can remove only its own member. Use an admin token`)
    }
    const isSelf = token.role === 'member'
    const message = isSelf ? 'requested by the member itself' : `requested with token ${token.id}`
    const requester = { user: isSelf ? describeSelf(token.node ?? token.id) : `token ${token.id}`, tokenId: token.id }
    throwIfBlocked(await removeMember(member.id, message, reply.negotiateHoldMs(), requester))
    return reply.status(204).send()
  })
}

/** Reports whether the caller owns `member`. A joiner that exits before promotion may roll back its own membership. */
function ownsMember ({ id, role }: TokenInfo, { records }: ClusterView, member: ObservedMember): boolean {
  if (role === 'member') return id === hexId(member.id)
  const record = records.get(member.id)
  // Tokens can be shared, so a token proves ownership only if the joiner sent no member secret.
  return record?.tokenId === id && record.secretHash === undefined
}

export default routes
