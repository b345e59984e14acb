/** The OpenAPI document, made from the routes' schemas, and its page. */
import swagger from '@fastify/swagger'
import type { FastifyInstance } from 'fastify'
import { VERSION } from '../lib/version.ts'
import { SWAGGER_SCRIPT, SWAGGER_STYLE } from './assets.ts'

/** Swagger UI's own files, and requests to this server to try it out. */
const DOCS_POLICY = [
  "default-src 'none'",
  "connect-src 'self'",
  "img-src 'self' data:",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "style-src 'self'",
  "script-src 'self'"
].join('; ')

const DOCS_PAGE = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<title>Lockkeeper's API</title>
<link rel="stylesheet" href="/docs/swagger-ui.css">
<div id="swagger-ui"></div>
<script src="/docs/swagger-ui.js"></script>
<script src="/docs/start.js"></script>
</html>
`

const DOCS_START = "SwaggerUIBundle({ url: '/openapi.json', dom_id: '#swagger-ui', deepLinking: true })"

const DOCS = [
  ['/docs', 'text/html', DOCS_PAGE],
  ['/docs/', 'text/html', DOCS_PAGE],
  ['/docs/swagger-ui.css', 'text/css', SWAGGER_STYLE],
  ['/docs/swagger-ui.js', 'text/javascript', SWAGGER_SCRIPT],
  ['/docs/start.js', 'text/javascript', DOCS_START]
] as const

/** Call it before the routes are registered, or they will be missing. */
export async function registerOpenApi (app: FastifyInstance): Promise<void> {
  // Response schemas only document: Fastify would otherwise drop the fields that they do not have.
  app.setSerializerCompiler(() => data => JSON.stringify(data))
  await app.register(swagger, {
    openapi: {
      openapi: '3.1.0',
      info: {
        title: 'Lockkeeper',
        version: VERSION,
        description: 'Lets controllers into an etcd cluster one at a time.'
      },
      components: {
        securitySchemes: {
          token: {
            type: 'http',
            scheme: 'bearer',
            description: 'Create one with `lockkeeper token create --format bearer`'
          }
        }
      }
    }
  })
  app.get('/openapi.json', { schema: { hide: true } }, async () => app.swagger())
  for (const [path, type, content] of DOCS) {
    app.get(path, { schema: { hide: true } }, async (_request, reply) => reply
      .header('content-security-policy', DOCS_POLICY)
      .type(`${type}; charset=utf-8`)
      .send(content))
  }
}
