/**
 * The join token of k0s: base64 of a gzipped kubeconfig that carries the server's URL, its CA and a bearer token. A
 * real k0s controller takes ours, and we take one that k0s made.
 */
import { gunzipSync, gzipSync } from 'node:zlib'
import { parse, stringify } from 'yaml'
import { certificatesOnly } from '../pki/pem.ts'
import { parseToken } from './token.ts'

/** The user that k0s demands in a controller's token (k0s, pkg/token); a worker's says `kubelet-bootstrap`. */
const CONTROLLER_USER = 'controller-bootstrap'
const WORKER_USER = 'kubelet-bootstrap'
const NAME = 'k0s'
/** One with a long certificate chain has some kilobytes; far more would be a gzip bomb. */
const MAX_BYTES = 256 * 1024

export interface JoinToken {
  /** The server's URL, with or without a path before `/v1beta1`. */
  readonly server: string
  /** The CA that the server's certificate is checked against, PEM. */
  readonly ca: string
  /** `<id>.<secret>` */
  readonly bearer: string
}

export type DecodedJoinToken =
  | { readonly ok: true, readonly token: JoinToken }
  /** One sentence that says what is wrong and what to do; never part of the token. */
  | { readonly ok: false, readonly message: string }

export function encodeJoinToken ({ server, ca, bearer }: JoinToken): string {
  const caData = Buffer.from(certificatesOnly(ca)).toString('base64')
  const kubeconfig = {
    'apiVersion': 'v1',
    'clusters': [{ cluster: { 'certificate-authority-data': caData, server }, name: NAME }],
    'contexts': [{ context: { cluster: NAME, user: CONTROLLER_USER }, name: NAME }],
    'current-context': NAME,
    'kind': 'Config',
    'users': [{ name: CONTROLLER_USER, user: { token: bearer } }]
  }
  // As Go's YAML writer lays it out, and unfolded: some parsers of k0s tokens are grep.
  return gzipSync(stringify(kubeconfig, { lineWidth: 0, indentSeq: false }), { level: 9 }).toString('base64')
}

/** Ignores white space and quotes anywhere: mail, terminals and files add them. */
export function decodeJoinToken (text: string): DecodedJoinToken {
  const packed = text.replace(/[\s"']/g, '')
  if (packed === '') return no('the join token is empty: create one with `lockkeeper token create` on the server')
  if (parseToken(packed) !== undefined) {
    return no('this is a bearer token (id.secret), not a join token, which also carries the server and its CA: ' +
      'create one with `lockkeeper token create --format join`')
  }
  if (!/^[A-Za-z0-9+/]+={0,2}$/.test(packed) || packed.length % 4 !== 0) {
    return no('the join token is not base64; was it copied whole?')
  }
  let kubeconfig: unknown
  try {
    const unpacked = gunzipSync(Buffer.from(packed, 'base64'), { maxOutputLength: MAX_BYTES })
    // Checking for duplicate keys, resolving aliases and formatting errors can each take quadratic time.
    const options = { uniqueKeys: false, maxAliasCount: 0, prettyErrors: false, logLevel: 'error' } as const
    kubeconfig = parse(unpacked.toString('utf8'), options)
  } catch {
    return no('the join token is damaged (base64 of gzipped YAML is expected); was it copied whole?')
  }
  return fromKubeconfig(kubeconfig)
}

/** The first context decides, as for k0s. */
function fromKubeconfig (kubeconfig: unknown): DecodedJoinToken {
  const context = field(first(kubeconfig, 'contexts'), 'context')
  const userName = field(context, 'user')
  if (typeof userName !== 'string') {
    return no('the join token names no user; create a new one with `lockkeeper token create`')
  }
  if (userName === WORKER_USER) {
    return no(`this is a token for a worker (${WORKER_USER}); ` +
      'for a controller, run `lockkeeper token create --role controller`')
  }
  if (userName !== CONTROLLER_USER) {
    return no(`the join token is for ${JSON.stringify(userName.slice(0, 60))}; expected ${CONTROLLER_USER}`)
  }

  const cluster = field(named(kubeconfig, 'clusters', field(context, 'cluster')), 'cluster')
  const server = field(cluster, 'server')
  if (typeof server !== 'string' || !URL.canParse(server) || new URL(server).protocol !== 'https:') {
    return no('the join token has no https server URL')
  }
  const caData = field(cluster, 'certificate-authority-data')
  const ca = typeof caData === 'string' ? Buffer.from(caData, 'base64').toString('utf8') : ''
  if (!ca.includes('-----BEGIN CERTIFICATE-----')) {
    return no('the join token has no CA certificate, so the server cannot be verified')
  }
  const bearer = field(field(named(kubeconfig, 'users', userName), 'user'), 'token')
  if (typeof bearer !== 'string' || parseToken(bearer) === undefined) {
    return no('the join token carries no bearer token of the form id.secret')
  }
  return { ok: true, token: { server, ca, bearer } }
}

function no (why: string): DecodedJoinToken {
  return { ok: false, message: why }
}

function field (of: unknown, name: string): unknown {
  return typeof of === 'object' && of !== null ? (of as Readonly<Record<string, unknown>>)[name] : undefined
}

function first (of: unknown, list: string): unknown {
  const entries = field(of, list)
  return Array.isArray(entries) ? entries[0] : undefined
}

function named (of: unknown, list: string, name: unknown): unknown {
  const entries: unknown = field(of, list)
  return Array.isArray(entries) ? entries.find(entry => field(entry, 'name') === name) : undefined
}
