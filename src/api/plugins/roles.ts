/** Authorizes requests. Every route declares its roles in `config`, so that none can be public by mistake. */
import fp from 'fastify-plugin'
import type { TokenInfo } from '../tokens/store.ts'
import { addAccessHook, requireToken } from './auth.ts'
import { Problem } from './problems.ts'

declare module 'fastify' {
  interface FastifyContextConfig {
    /** The roles of the tokens that the route accepts, or `public` if it needs no token. */
    readonly roles?: ReadonlyArray<TokenInfo['role']> | 'public'
  }
}

export default fp(async app => {
  app.addHook('onRoute', ({ method, url, config }) => {
    if (config?.roles === undefined) throw new Error(`route ${String(method)} ${url} does not declare config.roles`)
  })
  addAccessHook(app, async request => {
    const { roles = [] } = request.routeOptions.config
    if (request.is404 || roles === 'public') return
    const { id, role } = requireToken(request)
    if (!roles.includes(role)) {
      throw new Problem('WrongRole', `token ${id} has the role ${role}, but this route requires ${roles.join(' or ')}`)
    }
  })
}, { name: 'lockkeeper-roles', dependencies: ['lockkeeper-auth', 'lockkeeper-rate-limit'] })
