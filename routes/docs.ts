/** GET /openapi.json and /docs: the OpenAPI document, and Swagger UI. */
import { Readable } from 'node:stream'
import type { FastifyPluginAsync } from 'fastify'
import { PAGE_LIMIT } from '../src/api/plugins/rate-limit.ts'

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
const loadAssets = async () => import('../src/api/plugins/assets.ts')
const DOCS_FILES = [
  ['/docs', 'text/html', async () => DOCS_PAGE],
  ['/docs/', 'text/html', async () => DOCS_PAGE],
  ['/docs/swagger-ui.css', 'text/css', async () => (await loadAssets()).SWAGGER_STYLE],
  ['/docs/swagger-ui.js', 'text/javascript', async () => (await loadAssets()).SWAGGER_SCRIPT],
  ['/docs/start.js', 'text/javascript', async () => DOCS_INIT_SCRIPT]
] as const

/** Yields views of a buffer that all responses share. */
function * splitIntoChunks (content: Buffer): Generator<Buffer> {
  for (let start = 0; start < content.length; start += CHUNK_BYTES) yield content.subarray(start, start + CHUNK_BYTES)
}

const routes: FastifyPluginAsync = async app => {
  const options = { config: { roles: 'public', rateLimit: PAGE_LIMIT }, schema: { hide: true } } as const
  const document = ['/openapi.json', 'application/json', app.readOpenApiDocument] as const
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
}

export default routes
