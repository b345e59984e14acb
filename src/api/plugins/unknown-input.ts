/**
 * Rejects a query parameter or a body that a route does not declare, unless the route only reads. The caller may have
 * meant it as a restriction, such as `dryRun`, so the request must not take effect without it.
 */
import type { FastifyRequest } from 'fastify'
import fp from 'fastify-plugin'
import type { TObject } from 'typebox'
import { Problem } from './problems.ts'

const READ_METHODS = ['GET', 'HEAD']
/** client-go, which k0s uses, can add this to any request. */
const IGNORED_PARAMETER = 'timeout'

function findUnknownParameter ({ url, routeOptions }: FastifyRequest): string | undefined {
  const queryStart = url.indexOf('?')
  if (queryStart === -1) return undefined
  const declared = (routeOptions.schema?.querystring as TObject | undefined)?.properties ?? {}
  // `request.query` omits the parameters beyond its limit.
  const names = [...new URLSearchParams(url.slice(queryStart)).keys()]
  return names.find(name => name !== IGNORED_PARAMETER && !Object.hasOwn(declared, name))
}

/** In Kubernetes, the body of a DELETE can request a dry run. */
function hasUnexpectedBody ({ body, routeOptions }: FastifyRequest): boolean {
  return routeOptions.schema?.body === undefined && Object.keys(body ?? {}).length > 0
}

function findProblem (request: FastifyRequest): Problem | undefined {
  if (request.is404 || READ_METHODS.includes(request.method)) return undefined
  const parameter = findUnknownParameter(request)
  if (parameter !== undefined) return new Problem('BadRequest', `unknown query parameter: ${parameter}`)
  return hasUnexpectedBody(request) ? new Problem('BadRequest', 'this operation takes no body') : undefined
}

export default fp(async app => {
  app.addHook('preValidation', (request, _reply, done) => { done(findProblem(request)) })
}, { name: 'unknown-input' })
