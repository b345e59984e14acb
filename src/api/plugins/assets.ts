/**
 * The Swagger UI assets. scripts/bundle.ts evaluates this module at build time to embed them. They are read from
 * @fastify/swagger-ui because swagger-ui-dist reports every installation to a third party.
 */
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'

const { resolve } = createRequire(import.meta.url)
const read = (name: string): string => readFileSync(resolve(`@fastify/swagger-ui/static/${name}`), 'utf8')

export const SWAGGER_STYLE = read('index.css') + read('swagger-ui.css')
export const SWAGGER_SCRIPT = read('swagger-ui-bundle.js')
