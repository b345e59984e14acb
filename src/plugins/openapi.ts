import { Readable } from 'node:stream'
import swagger from '@fastify/swagger'
import fp from 'fastify-plugin'
import { describeOperation, describeSecurity, DOCUMENT_BASE } from '../api/document.ts'
import { publishSchemas } from '../api/published-schemas.ts'
import { PAGE_LIMIT } from './rate-limit.ts'

/** Allows only the Swagger UI assets and its "Try it out" requests to this server. */
const DOCS_CSP = [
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
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Lockkeeper API</title>
<link rel="stylesheet" href="/docs/swagger-ui.css">
<nav class="swagger-ui"><div class="wrapper"><div class="pt3"><a href="/">Status page</a></div></div></nav>
<div id="swagger-ui"></div>
<script src="/docs/swagger-ui.js"></script>
<script src="/docs/start.js"></script>
</html>
`

const DOCS_INIT_SCRIPT = "SwaggerUIBundle({ url: '/openapi.json', dom_id: '#swagger-ui', deepLinking: true })"

/** One TLS record. Node encrypts all that is written to a socket at once, and holds it until the client reads it. */
const CHUNK_BYTES = 16 * 1024

// Swagger UI is loaded on demand. It takes several megabytes of memory, and most servers never serve it.
const DOCS_FILES = [
  ['/docs', 'text/html', async () => DOCS_PAGE],
  ['/docs/', 'text/html', async () => DOCS_PAGE],
  ['/docs/swagger-ui.css', 'text/css', async () => (await import('./assets.ts')).SWAGGER_STYLE],
  ['/docs/swagger-ui.js', 'text/javascript', async () => (await import('./assets.ts')).SWAGGER_SCRIPT],
  ['/docs/start.js', 'text/javascript', async () => DOCS_INIT_SCRIPT]
] as const

/** Yields views of a buffer that all responses share. */
function * splitIntoChunks (content: Buffer): Generator<Buffer> {
  for (let start = 0; start < content.length; start += CHUNK_BYTES) yield content.subarray(start, start + CHUNK_BYTES)
}

/** Serves /openapi.json and /docs. Only routes registered after this plugin are documented. */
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
  const options = { config: { roles: 'public', rateLimit: PAGE_LIMIT }, schema: { hide: true } } as const
  async function readDocument (): Promise<string> {
    // Generating the document runs `transform` on every route.
    const generated = publishSchemas(app.swagger()) as { readonly components: object }
    const components = { ...generated.components, securitySchemes: describeSecurity(rolesByOperation) }
    return JSON.stringify({ ...generated, components })
  }
  const document = ['/openapi.json', 'application/json', readDocument] as const
  for (const [path, type, readContent] of [document, ...DOCS_FILES]) {
    let loaded: Promise<Buffer> | undefined
    app.get(path, options, async (_request, reply) => {
      const content = await (loaded ??= readContent().then(text => Buffer.from(text)))
      return reply
        .header('content-security-policy', DOCS_CSP)
        .header('content-length', content.length)
        .type(`${type}; charset=utf-8`)
        .send(Readable.from(splitIntoChunks(content), { objectMode: false, highWaterMark: CHUNK_BYTES }))
    })
  }
}, { name: 'openapi' })
