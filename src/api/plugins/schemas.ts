/**
 * Validates requests and filters responses by the routes' schemas. Fastify's default would coerce types and drop
 * unknown fields, and another application may have compilers or a serializer that do not read JSON Schema at all.
 */
import { AjvCompiler } from '@fastify/ajv-compiler'
import { SerializerSelector } from '@fastify/fast-json-stringify-compiler'
import type { FastifySchemaCompiler, FastifySerializerCompiler } from 'fastify'
import fp from 'fastify-plugin'

export default fp(async app => {
  const compileValidator = AjvCompiler()({}, { customOptions: { coerceTypes: false, removeAdditional: false } })
  const compileSerializer = SerializerSelector()({}, {})
  // After a parent's `addSchema`, Fastify 5.12 replaces the compilers that a scope has inherited, but not a route's.
  app.addHook('onRoute', route => {
    route.validatorCompiler ??= compileValidator as FastifySchemaCompiler<unknown>
    route.serializerCompiler ??= compileSerializer as FastifySerializerCompiler<unknown>
  })
  app.setSchemaErrorFormatter((errors, part) => {
    return new Error(errors.map(({ instancePath, message = '' }) => `${part}${instancePath} ${message}`).join(', '))
  })
  // Fastify's types have no way to unset it.
  app.setReplySerializer(null as never)
}, { name: 'schemas' })
