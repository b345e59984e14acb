/** /v1beta1/etcd/members/:id/maintenance: gives a member its turn to be down, and ends that turn. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { describeSelf } from '../src/admission/maintenance.ts'
import { DEFAULT_REASON } from '../src/admission/state/pause.ts'
import { requireAccessToMember } from '../src/api/plugins/auth.ts'
import { createDisconnectSignal } from '../src/api/plugins/hold.ts'
import { Problem, requireMember, requireView } from '../src/api/plugins/problems.ts'
import {
  EndMaintenanceQuery, HoldHeaders, MaintenanceRequestBody, MaintenanceStatus, MemberParams, NoContent
} from '../src/api/schemas/schemas.ts'
import { reportMaintenance } from '../src/api/status/maintenance.ts'
import type { TokenInfo } from '../src/api/tokens/store.ts'

const routes: FastifyPluginAsyncTypebox = async app => {
  const { views, beginMaintenance, endMaintenance } = app.joinServices.admission

  app.put('/v1beta1/etcd/members/:id/maintenance', {
    config: { roles: ['admin', 'member'], rateLimit: false },
    schema: {
      operationId: 'beginMaintenance',
      tags: ['Members'],
      summary: 'Give a member its turn to be down',
      description: 'After a 200, the member may be stopped: the other voters have proven that they keep the quorum, ' +
        'and no other member gets a turn until this one ends. After a 503, repeat the request. A member secret ' +
        'can request only its own member\'s turn, and cannot accept an outage.',
      params: MemberParams,
      headers: HoldHeaders,
      body: MaintenanceRequestBody,
      response: { 200: MaintenanceStatus },
      examples: { request: { 'With a reason': { reason: 'kernel update' } } }
    }
  }, async (request, reply) => {
    const token = requireAccessToMember(request, request.params.id)
    const { reason = DEFAULT_REASON, allowOutage = false } = request.body ?? {}
    if (allowOutage) requireAdmin(token, 'accept an outage')
    const member = requireMember(await requireView(views), request.params.id)
    const user = findSelf(token) ?? `token ${token.id}`
    const options = { timeoutMs: reply.negotiateHoldMs(), signal: createDisconnectSignal(reply) }
    const result = await beginMaintenance({ memberId: member.id, user, reason, allowOutage }, options)
    if (result.kind !== 'begun') throw new Problem(result.reason, result.detail)
    return reportMaintenance(result.maintenance)
  })

  app.delete('/v1beta1/etcd/members/:id/maintenance', {
    config: { roles: ['admin', 'member'], rateLimit: false },
    schema: {
      operationId: 'endMaintenance',
      tags: ['Members'],
      summary: 'End a member\'s turn, once it has caught up',
      description: 'Also succeeds if the member is not in maintenance. After a 503, repeat the request. A member ' +
        'secret can end only the turn that it has begun, and cannot use `force`.',
      params: MemberParams,
      querystring: EndMaintenanceQuery,
      headers: HoldHeaders,
      response: { 204: NoContent }
    }
  }, async (request, reply) => {
    const token = requireAccessToMember(request, request.params.id)
    const force = request.query.force === 'true'
    if (force) requireAdmin(token, 'end a turn by force')
    const member = requireMember(await requireView(views), request.params.id)
    const options = { timeoutMs: reply.negotiateHoldMs(), signal: createDisconnectSignal(reply) }
    const holder = findSelf(token)
    const user = holder ?? `token ${token.id}`
    const result = await endMaintenance({ memberId: member.id, force, holder, user }, options)
    if (result.kind !== 'ended') throw new Problem(result.reason, result.detail)
    return reply.status(204).send()
  })
}

/** Returns the name under which a member holds its own turn, or undefined if the caller is no member. */
function findSelf ({ role, id, node = id }: TokenInfo): string | undefined {
  return role === 'member' ? describeSelf(node) : undefined
}

function requireAdmin ({ role }: TokenInfo, action: string): void {
  if (role !== 'admin') throw new Problem('WrongRole', `a member cannot ${action}. Use an admin token`)
}

export default routes
