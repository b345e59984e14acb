/** Validates the options of `lockkeeper/fastify`, which src/fastify.ts describes. */
import type { FastifyRequest } from 'fastify'
import { etcdEndpoint } from '../../config/parse.ts'
import { UsageError } from '../../lib/errors.ts'
import { isTlsUrl } from '../../lib/net.ts'
import { asFunction, asPath, asText, asTexts, OptionReader } from '../../lib/option-reader.ts'
import { asPemSource } from '../../pki/pem-option.ts'
import type { PemSource } from '../../pki/pem-option.ts'

/** Fastify passes its own options of `register` on to the plugin. */
const OPTIONS = [
  'etcd', 'authenticate', 'pkiDir', 'dataDir', 'metrics', 'onEvent', 'prefix', 'logLevel', 'logSerializers'
]
const REGISTRY_METHODS = ['registerMetric', 'removeSingleMetric']
const PAIRED_OPTIONS = [['cert', 'key'], ['peerCert', 'peerKey'], ['username', 'password']] as const

export interface EmbeddedEtcd extends Record<'ca' | 'cert' | 'key' | 'peerCert' | 'peerKey', PemSource | undefined> {
  readonly endpoints: readonly string[]
  readonly username: string | undefined
  readonly password: string | undefined
}

/** The application may have another copy of prom-client, so its registry is known only by its methods. */
export interface ApplicationRegistry {
  registerMetric: (metric: object) => void
  removeSingleMetric: (name: string) => void
}

export interface EmbeddedOptions {
  readonly etcd: EmbeddedEtcd
  readonly authenticate: ((request: FastifyRequest) => unknown) | undefined
  readonly pkiDir: string | undefined
  readonly dataDir: string | undefined
  readonly metrics: ApplicationRegistry | undefined
  readonly onEvent: ((event: unknown) => unknown) | undefined
}

/**
 * Parses the plugin's options, without reading any file.
 * @throws UsageError if one is unknown or invalid
 */
export function parseOptions (given: unknown): EmbeddedOptions {
  const options = new OptionReader(given, OPTIONS)
  return {
    etcd: options.required('etcd', parseEtcd),
    authenticate: options.optional('authenticate', asFunction),
    pkiDir: options.optional('pkiDir', asPath),
    dataDir: options.optional('dataDir', asPath),
    metrics: options.optional('metrics', asRegistry),
    onEvent: options.optional('onEvent', asFunction)
  }
}

function asRegistry (value: unknown): ApplicationRegistry {
  const isRegistry = value instanceof Object && REGISTRY_METHODS.every(name => name in value)
  if (isRegistry) return value as ApplicationRegistry
  throw new TypeError('Expected a Registry of prom-client, such as its `register`')
}

function parseEtcd (given: unknown): EmbeddedEtcd {
  const options = new OptionReader(given, ['endpoints', 'ca', ...PAIRED_OPTIONS.flat()], 'etcd')
  for (const [first, second] of PAIRED_OPTIONS) {
    options.requireWith(first, second)
    options.requireWith(second, first)
  }
  const endpoints = options.required('endpoints', parseEndpoints)
  const ca = options.optional('ca', asPemSource)
  const lacksCa = ca === undefined && endpoints.some(isTlsUrl)
  if (lacksCa) throw new UsageError('an https endpoint requires the option etcd.ca')
  return {
    endpoints,
    ca,
    cert: options.optional('cert', asPemSource),
    key: options.optional('key', asPemSource),
    peerCert: options.optional('peerCert', asPemSource),
    peerKey: options.optional('peerKey', asPemSource),
    username: options.optional('username', asText),
    password: options.optional('password', asText)
  }
}

function parseEndpoints (value: unknown): string[] {
  const endpoints = asTexts(value).map(etcdEndpoint)
  if (endpoints.length === 0) throw new TypeError('Expected at least one URL')
  const mixesSchemes = endpoints.some(isTlsUrl) && !endpoints.every(isTlsUrl)
  if (mixesSchemes) throw new TypeError('Expected http or https, but not both')
  return endpoints
}
