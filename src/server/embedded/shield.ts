/**
 * Keeps the wire format from the application's conventions, because joiners depend on it.
 *
 * Fastify cannot exempt a plugin from its parent's hooks, and the parent's `onRoute` hooks run first. So a route is
 * declared without its schemas, which those hooks may change or fail to read, and gets them back in the last hook.
 */
import type { FastifyInstance, RouteHandlerMethod, RouteOptions, RouteShorthandOptions } from 'fastify'
import { unsetSerializer } from '../../api/plugins/problems.ts'

/** The routes are declared with these. */
const SHORTHANDS = ['get', 'post', 'put', 'delete'] as const
/** What a hook could set on a route to change how it validates or responds. No route of ours sets these. */
const FORMAT_DEFAULTS = {
  attachValidation: false,
  bodyLimit: undefined,
  errorHandler: undefined,
  schemaErrorFormatter: undefined,
  serializerCompiler: undefined,
  validatorCompiler: undefined
}
const DECLARED = Symbol('the options with which a route was declared')

type Shorthand = (this: FastifyInstance, url: string, options: object, handler: RouteHandlerMethod) => unknown

/** Applies to the routes that are declared later in `scope`, which must be encapsulated. */
export function shieldRoutes (scope: FastifyInstance): void {
  for (const name of SHORTHANDS) scope.decorate<unknown>(name, shield(scope[name]))
  scope.addHook('onRoute', restoreOptions)
}

function shield (declare: Shorthand): Shorthand {
  return function (url, options: RouteShorthandOptions, handler) {
    const visible = { ...options, schema: { hide: true }, config: { ...options.config }, [DECLARED]: options }
    return declare.call(this, url, visible, serializeResult(handler))
  }
}

function restoreOptions (route: RouteOptions & { readonly [DECLARED]?: RouteShorthandOptions }): void {
  const declared = route[DECLARED]
  if (declared === undefined) return
  // @fastify/swagger reads the schema only when it generates its document. `lockkeeper/openapi.json` has these routes.
  route.schema = { ...declared.schema, hide: true }
  route.config = { ...route.config, ...declared.config }
  Object.assign(route, FORMAT_DEFAULTS)
}

/** Returns a handler whose result is text, for which Fastify runs no `preSerialization` hook. */
function serializeResult (handler: RouteHandlerMethod): RouteHandlerMethod {
  return async function (request, reply) {
    unsetSerializer(reply)
    const result: unknown = await handler.call(this, request, reply)
    if (result === undefined || typeof result === 'string') return result
    void reply.type('application/json')
    return reply.serialize(result)
  }
}
