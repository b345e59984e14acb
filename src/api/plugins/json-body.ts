/**
 * Decodes every body as JSON, whatever its Content-Type, and treats an empty body as none. k0s sends no Content-Type
 * with its join, and many clients send `application/json` even without a body.
 */
import fp from 'fastify-plugin'
import { Problem } from './problems.ts'

const JSON_TYPE = 'application/json'
export const BODY_LIMIT_BYTES = 16 * 1024
const PARSER_OPTIONS = { parseAs: 'string', bodyLimit: BODY_LIMIT_BYTES } as const

export default fp(async app => {
  const parseJson = app.getDefaultJsonParser('error', 'error')
  app.removeAllContentTypeParsers()
  app.addContentTypeParser<string>(JSON_TYPE, PARSER_OPTIONS, (request, text, done) => {
    if (text === '' || request.is404) {
      done(null, undefined)
      return
    }
    void parseJson(request, text, (error, body: unknown) => {
      done(error && new Problem('BadRequest', 'the body is not valid JSON'), body)
    })
  })
  // Fastify rejects a malformed Content-Type before it selects a parser.
  app.addHook('onRequest', (request, _reply, done) => {
    request.raw.headers['content-type'] = JSON_TYPE
    done()
  })
}, { name: 'json-body' })
