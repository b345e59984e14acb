/** Requests to the join server, over HTTPS. Only the token's CA is trusted, and redirects are not followed. */
import { EventEmitter } from 'node:events'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import { urlHost } from '../lib/net.ts'
import { clientContext, expectHost } from '../pki/tls.ts'
import type { JoinToken } from '../tokens/join-token.ts'

export interface Reply {
  readonly status: number
  /** The body, if it is a JSON object. */
  readonly json: Readonly<Record<string, unknown>> | undefined
  readonly text: string
  /** When to ask again, if the server says so. */
  readonly retryAfterMs: number | undefined
  /** How far its clock is ahead of this host's; negative if it is behind. Milliseconds, to the second. */
  readonly clockAheadMs: number
}

/** No answer came. `isHopeless`: the certificate is another server's, so asking again does not help. */
export class NoAnswer extends Error {
  readonly isHopeless: boolean
  constructor (message: string, isHopeless: boolean) {
    super(message)
    this.isHopeless = isHopeless
  }
}

/** Time allowed in addition to `waitS`: the server reads etcd before it answers. */
const ANSWER_TIMEOUT_MS = 20_000
/** A member that restarts must not wait long for a server that is gone. */
const SIGN_TIMEOUT_MS = 5_000
/** Characters. A list of members and two CAs take a few thousand. */
const MAX_BODY = 1024 * 1024

const MEMBERS = '/etcd/members'

interface AskOptions {
  /** How long the server may hold the request. */
  readonly waitS: number
  readonly signal: AbortSignal
}

/**
 * POST /v1beta1/etcd/members.
 * @throws NoAnswer
 */
export async function postJoin (
  token: JoinToken,
  body: object,
  { dryRun = false, ...options }: AskOptions & { readonly dryRun?: boolean }
): Promise<Reply> {
  return ask(token, 'POST', dryRun ? `${MEMBERS}?dryRun=true` : MEMBERS, JSON.stringify(body), options)
}

/**
 * DELETE /v1beta1/etcd/members/{id}: gives back a membership that was never used.
 * @throws NoAnswer
 */
export async function deleteMember (token: JoinToken, memberId: string, options: AskOptions): Promise<Reply> {
  return ask(token, 'DELETE', `${MEMBERS}/${memberId}`, undefined, options)
}

/**
 * POST /v1beta1/certificates: has a certificate request signed.
 * @param member its own access
 * @throws NoAnswer
 */
export async function postCertificateRequest (member: JoinToken, request: string): Promise<Reply> {
  const signal = AbortSignal.timeout(SIGN_TIMEOUT_MS)
  return ask(member, 'POST', '/certificates', JSON.stringify({ request }), { waitS: 0, signal })
}

async function ask (
  { server, ca, bearer }: JoinToken,
  method: string,
  path: string,
  body: string | undefined,
  { waitS, signal }: AskOptions
): Promise<Reply> {
  const url = new URL(`${server.replace(/(?<!\/)\/+$/, '')}/v1beta1${path}`)
  const request = https.request(url, {
    method,
    secureContext: clientContext({ ca }),
    ...expectHost(urlHost(url)),
    agent: false,
    signal,
    timeout: waitS * 1_000 + ANSWER_TIMEOUT_MS,
    headers: {
      authorization: `Bearer ${bearer}`,
      accept: 'application/json, application/problem+json',
      ...body === undefined ? {} : { 'content-type': 'application/json' },
      prefer: `wait=${waitS}`
    }
  } as https.RequestOptions)
  request.on('timeout', () => request.destroy(new Error('timed out')))
  request.end(body)
  try {
    const [response] = await EventEmitter.once(request, 'response') as [IncomingMessage]
    let text = ''
    for await (const chunk of response.setEncoding('utf8')) {
      text += chunk as string
      if (text.length > MAX_BODY) throw new Error('its answer is too long')
    }
    return {
      status: response.statusCode ?? 0,
      json: parse(text),
      text,
      retryAfterMs: parseRetryAfterMs(response.headers['retry-after']),
      clockAheadMs: (Date.parse(response.headers.date ?? '') || Date.now()) - Date.now()
    }
  } catch (error) {
    throw explain(error, url.host)
  }
}

function parse (text: string): Readonly<Record<string, unknown>> | undefined {
  try {
    const value: unknown = JSON.parse(text)
    return typeof value === 'object' && value !== null ? value as Readonly<Record<string, unknown>> : undefined
  } catch {
    return undefined
  }
}

/** @param header whole seconds or a date (RFC 9110, 10.2.3) */
export function parseRetryAfterMs (header: string | undefined, nowMs: number = Date.now()): number | undefined {
  if (header === undefined) return undefined
  if (/^\d{1,6}$/.test(header.trim())) return Number(header) * 1_000
  const date = Date.parse(header)
  return Number.isNaN(date) ? undefined : Math.max(0, date - nowMs)
}

/**
 * A certificate from another CA or for another host is another server's, which must not get the token. An expired one
 * is not listed, for it may be renewed.
 */
const WRONG_SERVER = /^(UNABLE_TO_(VERIFY|GET)|SELF_SIGNED|DEPTH_ZERO|CERT_SIGNATURE|ERR_TLS_CERT_ALTNAME)/

function explain (error: unknown, host: string): NoAnswer {
  const { code = '', message } = error as NodeJS.ErrnoException
  if (WRONG_SERVER.test(code)) {
    const why = `${host} is not the server that the token was made for: its certificate does not match (${code})`
    return new NoAnswer(why, true)
  }
  if (code === 'CERT_NOT_YET_VALID') return new NoAnswer(`${message}: check the clocks of this host and ${host}`, false)
  if (code === 'ECONNREFUSED') {
    return new NoAnswer(`no answer from ${host}: is the server running, and is this its port? (${code})`, false)
  }
  // When all addresses of a host refuse, Node throws an AggregateError, whose message is empty.
  return new NoAnswer(`no answer from ${host}: ${message === '' ? code : message}`, false)
}
