import swagger from '@fastify/swagger'
import fp from 'fastify-plugin'
import { describeOperation, describeSecurity, DOCUMENT_BASE } from '../schemas/document.ts'
import { publishSchemas } from '../schemas/published-schemas.ts'

declare module 'fastify' {
  interface FastifyInstance {
    /** Generates the OpenAPI document, as JSON. */
    readonly readOpenApiDocument: () => Promise<string>
  }
}

/** Documents the routes that are registered after this plugin. */
export default fp(async app => {
  const rolesByOperation = new Map<string, readonly string[]>()
  await app.register(swagger, {
    transform ({ schema, url, route }) {
      const { roles = 'public' } = route.config ?? {}
      if (roles !== 'public' && schema.hide !== true && route.method !== 'HEAD') {
        rolesByOperation.set(`${String(route.method)} ${url.replace(/:(\w+)/g, '{$1}')}`, roles)
      }
      return { schema: describeOperation(schema, roles), url }
    },
    openapi: DOCUMENT_BASE
  })
  app.decorate('readOpenApiDocument', async () => {
    // Generating the document runs `transform` on every route.
    const generated = publishSchemas(app.swagger()) as { readonly components: object }
    const components = { ...generated.components, securitySchemes: describeSecurity(rolesByOperation) }
    return JSON.stringify({ ...generated, components })
  })
}, { name: 'openapi' })
