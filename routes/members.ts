/** /v1beta1/etcd/members: the cluster's members and their health, and how to remove one. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { retryAfterSeconds } from '../src/admission/rules/estimate.ts'
import { hexId, isPending, memberIdFromHex } from '../src/admission/rules/types.ts'
import type { ClusterView, ObservedMember } from '../src/admission/rules/types.ts'
import { requireRole, requireToken } from '../src/http/auth.ts'
import type { AppDeps } from '../src/http/deps.ts'
import { parsePreferWait } from '../src/http/prefer.ts'
import { Problem, requireView } from '../src/http/problems.ts'
import { MemberSummary, MembershipStatus, MemberParams } from '../src/api/schemas.ts'
import { describeRoute, NoContent } from '../src/http/route-schema.ts'
import type { TokenInfo } from '../src/tokens/store.ts'
import { reportMember, reportMembers } from '../src/diagnostics/status-report.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { views, removeMember, holdMs }) => {
  const readers = ['viewer', 'admin'] as const
  const onRequest = requireRole(...readers)

  app.get('/v1beta1/etcd/members', {
    onRequest,
    schema: describeRoute('The members and their health', readers, { 200: MembershipStatus })
  }, async () => reportMembers(await requireView(views)))

  app.get('/v1beta1/etcd/members/:id', {
    onRequest,
    schema: { ...describeRoute('One member', readers, { 200: MemberSummary }), params: MemberParams }
  }, async ({ params }) => {
    const view = await requireView(views)
    return reportMember(view, memberIn(view, params.id))
  })

  const removers = ['admin', 'member', 'controller'] as const
  app.delete('/v1beta1/etcd/members/:id', {
    onRequest: requireRole(...removers),
    schema: {
      ...describeRoute('Remove a member, if the others keep the quorum', removers, { 204: NoContent }),
      params: MemberParams
    }
  }, async (request, reply) => {
    const token = requireToken(request)
    const view = await requireView(views)
    const member = memberIn(view, request.params.id)
    if (token.role !== 'admin' && !isPending(member)) {
      throw new Problem('WrongRole', `${request.params.id} is a voter: use an admin's token, ` +
        'or run `lockkeeper leave` on its host')
    }
    if (token.role !== 'admin' && !isOwn(token, view, member)) {
      throw new Problem('WrongRole', `${token.id} can remove only its own member; for others, use an admin's token`)
    }
    const waitS = parsePreferWait(request.headers['prefer'])
    if (waitS !== undefined) void reply.header('preference-applied', `wait=${waitS}`)
    const patienceMs = waitS === undefined ? holdMs : waitS * 1_000
    const why = `requested with token ${token.id}`
    const obstacle = await removeMember(member.id, why, patienceMs)
    if (obstacle?.kind === 'refuse') throw new Problem(obstacle.reason, obstacle.detail)
    if (obstacle?.kind === 'wait') {
      const retryAfterS = retryAfterSeconds(obstacle.reason, views.latest(), 0)
      throw new Problem(obstacle.reason, obstacle.detail, { retryAfterSeconds: retryAfterS })
    }
    return reply.status(204).send()
  })
}

/** A joiner that ends before it is a voter may give back its own membership, and no other. */
function isOwn ({ id, role }: TokenInfo, { records }: ClusterView, member: ObservedMember): boolean {
  if (role === 'member') return id === hexId(member.id)
  const record = records.get(member.id)
  // Older joiners have no secret.
  return record?.tokenId === id && record.secretHash === undefined
}

function memberIn (view: ClusterView, hex: string): ObservedMember {
  const member = view.members.find(({ id }) => id === memberIdFromHex(hex))
  if (member === undefined) throw new Problem('NotFound', `there is no member ${hex}`)
  return member
}

export default routes
