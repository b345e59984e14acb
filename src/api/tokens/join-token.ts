/**
 * Encodes and decodes k0s join tokens: a gzipped, base64-encoded kubeconfig with the server URL, the CA certificate and
 * a bearer token. Tokens are interchangeable with those of k0s.
 */
import { gunzipSync, gzipSync } from 'node:zlib'
import { parse, stringify } from 'yaml'
import type { Result } from '../../lib/result.ts'
import { certificatesOnly } from '../../pki/pem.ts'
import { parseToken } from './token.ts'

/** k0s derives a token's role from the kubeconfig user name (k0s, pkg/token). */
const CONTROLLER_USER = 'controller-bootstrap'
const WORKER_USER = 'kubelet-bootstrap'
const CONTEXT_NAME = 'k0s'
const FALLBACK_PREFIX = 'fallback-'
/** Guards against gzip bombs. Even with a long certificate chain, a kubeconfig is only a few kilobytes. */
const MAX_KUBECONFIG_BYTES = 256 * 1024
/** Covers the largest recommended cluster, and bounds the time that a request spends on servers that are down. */
export const MAX_FALLBACK_SERVERS = 8

export interface JoinToken {
  /** The base URL of the join API, which may include a path prefix. */
  readonly server: string
  /** The base URLs to try if `server` is unavailable. k0s ignores them. */
  readonly fallbackServers?: readonly string[] | undefined
  /** The PEM-encoded CA that verifies every server's certificate. */
  readonly ca: string
  /** `<id>.<secret>` */
  readonly bearer: string
  /** If set, it provides the bearer token of each request instead. It must settle soon after `signal` aborts. */
  readonly fetchBearer?: ((signal: AbortSignal | undefined) => Promise<string>) | undefined
}

type DecodedJoinToken = Result<{ token: JoinToken }>

/** Returns a token's distinct server URLs, in order of preference. */
export function listServers ({ server, fallbackServers = [] }: Omit<JoinToken, 'ca' | 'bearer'>): string[] {
  return [...new Set([server, ...fallbackServers.filter(isHttpsUrl)])].slice(0, 1 + MAX_FALLBACK_SERVERS)
}

function isHttpsUrl (value: unknown): value is string {
  return typeof value === 'string' && URL.canParse(value) && new URL(value).protocol === 'https:'
}

/** Encodes a controller join token. Anything in `ca` other than certificates is dropped. */
export function encodeJoinToken (token: JoinToken): string {
  const { server, ca, bearer } = token
  const caData = Buffer.from(certificatesOnly(ca)).toString('base64')
  // No context refers to these entries. They come last, because k0sctl reads the first cluster.
  const fallbacks = listServers(token).slice(1)
    .map((url, index) => ({ cluster: { server: url }, name: `${FALLBACK_PREFIX}${index + 1}` }))
  const kubeconfig = {
    'apiVersion': 'v1',
    'clusters': [{ cluster: { 'certificate-authority-data': caData, server }, name: CONTEXT_NAME }, ...fallbacks],
    'contexts': [{ context: { cluster: CONTEXT_NAME, user: CONTROLLER_USER }, name: CONTEXT_NAME }],
    'current-context': CONTEXT_NAME,
    'kind': 'Config',
    'users': [{ name: CONTROLLER_USER, user: { token: bearer } }]
  }
  // Match Go's YAML layout and disable line folding, because some tools parse k0s tokens with grep.
  return gzipSync(stringify(kubeconfig, { lineWidth: 0, indentSeq: false }), { level: 9 }).toString('base64')
}

/**
 * Decodes a controller join token, ignoring whitespace and quotes introduced by copying and pasting. Error messages
 * never include the secret.
 */
export function decodeJoinToken (text: string): DecodedJoinToken {
  const base64 = text.replace(/[\s"']/g, '')
  if (base64 === '') return invalid('the join token is empty. Run `lockkeeper token create` on a server')
  if (parseToken(base64) !== undefined) {
    return invalid('this is a bearer token (id.secret), not a join token, so it lacks the server URL and CA. ' +
      'Create a join token with `lockkeeper token create --format join`')
  }
  if (!/^[A-Za-z0-9+/]+={0,2}$/.test(base64) || base64.length % 4 !== 0) {
    return invalid('the join token is not base64. Check that it was copied completely')
  }
  let kubeconfig: unknown
  try {
    const yaml = gunzipSync(Buffer.from(base64, 'base64'), { maxOutputLength: MAX_KUBECONFIG_BYTES })
    // Checking for duplicate keys, resolving aliases and formatting errors can each take quadratic time.
    const options = { uniqueKeys: false, maxAliasCount: 0, prettyErrors: false, logLevel: 'error' } as const
    kubeconfig = parse(yaml.toString('utf8'), options)
  } catch {
    // The cause is dropped because parser errors may quote the secret.
    return invalid('the join token is corrupt (expected gzipped YAML). Check that it was copied completely')
  }
  return fromKubeconfig(kubeconfig)
}

/** Extracts the token from the kubeconfig's first context, as k0s does. */
function fromKubeconfig (kubeconfig: unknown): DecodedJoinToken {
  const context = field(firstEntry(kubeconfig, 'contexts'), 'context')
  const userName = field(context, 'user')
  if (typeof userName !== 'string') {
    return invalid('the join token has no user. Create a new token with `lockkeeper token create`')
  }
  if (userName === WORKER_USER) {
    return invalid(`this is a worker token (${WORKER_USER}). ` +
      'Create a controller token with `lockkeeper token create --role controller`')
  }
  if (userName !== CONTROLLER_USER) {
    return invalid(`the join token is for user ${JSON.stringify(userName.slice(0, 60))}; expected ${CONTROLLER_USER}`)
  }

  const cluster = field(findEntry(kubeconfig, 'clusters', field(context, 'cluster')), 'cluster')
  const server = field(cluster, 'server')
  if (!isHttpsUrl(server)) return invalid('the join token has no https server URL')
  const caData = field(cluster, 'certificate-authority-data')
  const ca = typeof caData === 'string' ? Buffer.from(caData, 'base64').toString('utf8') : ''
  if (!ca.includes('-----BEGIN CERTIFICATE-----')) {
    return invalid('the join token has no CA certificate, so the server cannot be verified')
  }
  const bearer = field(field(findEntry(kubeconfig, 'users', userName), 'user'), 'token')
  if (typeof bearer !== 'string' || parseToken(bearer) === undefined) {
    return invalid('the join token has no bearer token of the form id.secret')
  }
  const fallbackServers = readFallbackServers(kubeconfig)
  return { ok: true, token: { server, ...fallbackServers.length === 0 ? {} : { fallbackServers }, ca, bearer } }
}

function readFallbackServers (kubeconfig: unknown): string[] {
  return Array.from({ length: MAX_FALLBACK_SERVERS }, (_, index) => `${FALLBACK_PREFIX}${index + 1}`)
    .map(name => field(field(findEntry(kubeconfig, 'clusters', name), 'cluster'), 'server'))
    .filter(isHttpsUrl)
}

function invalid (message: string): DecodedJoinToken {
  return { ok: false, message }
}

function field (parent: unknown, name: string): unknown {
  return typeof parent === 'object' && parent !== null ? (parent as Readonly<Record<string, unknown>>)[name] : undefined
}

function firstEntry (parent: unknown, listName: string): unknown {
  const entries = field(parent, listName)
  return Array.isArray(entries) ? entries[0] : undefined
}

function findEntry (parent: unknown, listName: string, name: unknown): unknown {
  const entries = field(parent, listName)
  return Array.isArray(entries) ? entries.find(entry => field(entry, 'name') === name) : undefined
}
