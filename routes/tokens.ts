/** /v1beta1/tokens: for administrators who are not on a server's host. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { isEntitledToCaKeys, requireRole, requireToken } from '../src/http/auth.ts'
import type { AppDeps } from '../src/http/deps.ts'
import { Problem } from '../src/http/problems.ts'
import { CreateTokenResponse, TokenList, CreateTokenRequestBody, TokenParams } from '../src/api/schemas.ts'
import { describeRoute, NoContent } from '../src/http/route-schema.ts'
import { isTokenId } from '../src/tokens/token.ts'
import { parseTokenRequest } from '../src/tokens/spec.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { tokens, views, toJoinToken: joinToken, cancelJoins: endJoins }) => {
  const onRequest = requireRole('admin')

  app.post('/v1beta1/tokens', {
    onRequest,
    schema: { ...describeRoute('Create a token', ['admin'], { 201: CreateTokenResponse }), body: CreateTokenRequestBody }
  }, async (request, reply) => {
    const wanted = parseTokenRequest(request.body)
    if ('field' in wanted) throw new Problem('BadRequest', `${wanted.field}: ${wanted.message}`)
    const { id } = requireToken(request)
    if (wanted.caKeys === true && !await isEntitledToCaKeys(request, { tokens, views })) {
      throw new Problem('NoCaKeys', `token ${id} has no access to the CA keys: ` +
        'create one with `lockkeeper token create --role admin --with-ca-keys`')
    }
    const made = await tokens.create(wanted)
    if (!made.ok) throw unavailable(made.message)
    return reply.status(201).send({
      ...made.info,
      token: made.token,
      ...wanted.role === 'controller' ? { joinToken: joinToken(made.token) } : {}
    } satisfies CreateTokenResponse)
  })

  app.get('/v1beta1/tokens', {
    onRequest,
    schema: describeRoute('The tokens, without their secrets', ['admin'], { 200: TokenList })
  }, async (): Promise<TokenList> => {
    const found = await tokens.list()
    if (!found.ok) throw unavailable(found.message)
    return { tokens: found.tokens }
  })

  app.delete('/v1beta1/tokens/:id', {
    onRequest,
    schema: {
      ...describeRoute('Revoke a token; its joiners that have not started are removed', ['admin'], { 204: NoContent }),
      params: TokenParams
    }
  }, async ({ params: { id } }, reply) => {
    const revoked = isTokenId(id) ? await tokens.revoke(id) : { ok: true as const, existed: false }
    if (!revoked.ok) throw unavailable(revoked.message)
    // The ID is not repeated: somebody may have sent a whole token, with its secret.
    if (!revoked.existed) throw new Problem('NotFound', 'there is no token with this ID')
    await endJoins(id)
    return reply.status(204).send()
  })
}

function unavailable (detail: string): Problem {
  return new Problem('TokenStoreUnavailable', detail)
}

export default routes
