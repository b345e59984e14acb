/** /v1beta1/tokens: remote token management for administrators. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { readKeyAccess, recordKeyDelivery, requireToken } from '../src/api/plugins/auth.ts'
import { Problem } from '../src/api/plugins/problems.ts'
import { SIGNING_LIMIT } from '../src/api/plugins/rate-limit.ts'
import {
  CreateTokenRequestBody, CreateTokenResponse, NoContent, TokenList, TokenParams
} from '../src/api/schemas/schemas.ts'
import { isEntitledToCaKeys } from '../src/api/tokens/key-grant.ts'
import { parseTokenRequest } from '../src/api/tokens/spec.ts'

const CREATE_SCHEMA = {
  operationId: 'createToken',
  tags: ['Tokens'],
  summary: 'Create a token',
  body: CreateTokenRequestBody,
  response: { 201: CreateTokenResponse },
  examples: { request: { 'For one controller': { role: 'controller', ttl: '30m', node: 'm2', uses: 1 } } }
}

const routes: FastifyPluginAsyncTypebox = async app => {
  const { joinServices: { tokens, cluster: { isStandalone } }, toJoinToken } = app

  app.post('/v1beta1/tokens', {
    config: { roles: ['admin'], rateLimit: SIGNING_LIMIT },
    schema: CREATE_SCHEMA
  }, async (request, reply) => {
    const spec = parseTokenRequest(request.body)
    if ('field' in spec) throw new Problem('BadRequest', `${spec.field}: ${spec.message}`)
    const { id } = requireToken(request)
    const wantsCaKeys = spec.caKeys ?? (isStandalone && spec.role === 'controller')
    const caKeys = wantsCaKeys && isEntitledToCaKeys(await readKeyAccess(request))
    if (spec.caKeys === true && !caKeys) {
      throw new Problem('NoCaKeys', `token ${id} does not grant access to the CA keys. ` +
        'Use a token created with `lockkeeper token create --role admin --with-ca-keys`')
    }
    if (caKeys) await recordKeyDelivery(request)
    const created = await tokens.create(caKeys ? { ...spec, caKeys } : spec, `token ${id}`)
    if (!created.ok && created.isUnsupported === true) throw new Problem('BadRequest', created.message)
    if (!created.ok) throw storeUnavailable(created.message)
    return reply.status(201).send({
      ...created.info,
      token: created.token,
      joinToken: spec.role === 'controller' ? toJoinToken(created.token) : undefined
    } satisfies CreateTokenResponse)
  })

  app.get('/v1beta1/tokens', {
    config: { roles: ['admin'] },
    schema: {
      operationId: 'listTokens',
      tags: ['Tokens'],
      summary: 'List tokens, without their secrets',
      response: { 200: TokenList }
    }
  }, async (): Promise<TokenList> => {
    const listed = await tokens.list()
    if (!listed.ok) throw storeUnavailable(listed.message)
    return { tokens: listed.tokens }
  })

  app.delete('/v1beta1/tokens/:id', {
    config: { roles: ['admin'] },
    schema: {
      operationId: 'revokeToken',
      tags: ['Tokens'],
      summary: 'Revoke a token and evict its unstarted members',
      params: TokenParams,
      response: { 204: NoContent }
    }
  }, async (request, reply) => {
    const { id } = request.params
    const revoked = await tokens.revoke(id, `token ${requireToken(request).id}`)
    if (!revoked.ok) throw storeUnavailable(revoked.message)
    // Do not echo the ID: the caller may have sent a full token, including the secret.
    if (!revoked.existed) throw new Problem('NotFound', 'token not found')
    await app.joinServices.admission.cancelJoins(id)
    return reply.status(204).send()
  })
}

function storeUnavailable (detail: string): Problem {
  return new Problem('TokenStoreUnavailable', detail)
}

export default routes
