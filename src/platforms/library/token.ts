/** Turns the client's options `token` and `server` into the joiner's credentials. */
import { decodeJoinToken } from '../../api/tokens/join-token.ts'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { systemClock } from '../../lib/clock.ts'
import { errorMessage } from '../../lib/errors.ts'
import { JoinError, MemberUsageError } from '../../member/errors.ts'
import { isSameCa } from '../../pki/authority.ts'
import { certificatesOnly } from '../../pki/pem.ts'
import { readCaSource } from '../../pki/pem-option.ts'
import type { PemSource } from '../../pki/pem-option.ts'

/** Fits into a header, and into the request limit of most servers. */
const BEARER_TOKEN = /^[!-~]{1,8192}$/
const FETCH_TIMEOUT_MS = 10_000

type TokenFunction = () => unknown
export type TokenSource = string | TokenFunction

export interface Server {
  readonly urls: readonly [string, ...string[]]
  readonly ca: PemSource
}

/**
 * Returns the credentials for a join.
 * @throws MemberUsageError if the token is missing or malformed
 * @throws JoinError with the code `TokenUnavailable` if its function fails. The joiner then tries again.
 */
export async function loadToken (
  source: TokenSource | undefined, server: Server | undefined, signal: AbortSignal
): Promise<JoinToken> {
  if (source === undefined) throw missingTokenError()
  if (server === undefined) return typeof source === 'string' ? parseJoinToken(source) : fetchJoinToken(source, signal)
  const [url, ...fallbackServers] = server.urls
  const servers = { server: url, fallbackServers, ca: certificatesOnly(await readCaSource('server.ca', server.ca)) }
  if (typeof source === 'string') return { ...servers, bearer: parseBearer(source) }
  // A restart may send no request, and must not wait for the issuer of the tokens.
  return { ...servers, bearer: '', fetchBearer: async signal => parseBearer(await callTokenFunction(source, signal)) }
}

/** The first token names the servers. Later ones provide only their secret. */
async function fetchJoinToken (source: TokenFunction, signal: AbortSignal): Promise<JoinToken> {
  const first = parseJoinToken(await callTokenFunction(source, signal))
  async function fetchBearer (signal: AbortSignal | undefined): Promise<string> {
    const { ca, bearer } = parseJoinToken(await callTokenFunction(source, signal))
    if (ca === first.ca || isSameCa(ca, first.ca)) return bearer
    throw new MemberUsageError('TokenMalformed', 'cannot go on with the join: the token function has returned a ' +
      'token with another CA than before', { hint: 'If the cluster or its CA has changed, start the join again' })
  }
  return { ...first, fetchBearer }
}

async function callTokenFunction (source: TokenFunction, signal: AbortSignal | undefined): Promise<string> {
  const token = await callWithTimeout(source, signal).catch((cause: unknown) => {
    throw new JoinError('TokenUnavailable', `cannot get a token from the token function: ${errorMessage(cause)}`,
      { cause })
  })
  if (token === undefined || token === '') throw missingTokenError()
  if (typeof token === 'string') return token
  throw new MemberUsageError('TokenMalformed', `the token function must return a string, not this ${typeof token}`)
}

async function callWithTimeout (source: TokenFunction, signal: AbortSignal | undefined): Promise<unknown> {
  signal?.throwIfAborted()
  const settled = new AbortController()
  const ended = AbortSignal.any(signal === undefined ? [settled.signal] : [settled.signal, signal])
  const expired = systemClock.sleep(FETCH_TIMEOUT_MS, ended).then(() => {
    signal?.throwIfAborted()
    throw new Error(`it did not return within ${FETCH_TIMEOUT_MS / 1_000} s`)
  })
  return Promise.race([Promise.resolve().then(source), expired]).finally(() => { settled.abort() })
}

function missingTokenError (): MemberUsageError {
  return new MemberUsageError('TokenMissing', 'cannot join without the option token')
}

function parseJoinToken (text: string): JoinToken {
  const decoded = decodeJoinToken(text)
  if (decoded.ok) return decoded.token
  throw new MemberUsageError('TokenMalformed', decoded.message, { hint: 'For a bearer token, set the option server' })
}

function parseBearer (text: string): string {
  const bearer = text.trim()
  if (BEARER_TOKEN.test(bearer)) return bearer
  throw new MemberUsageError('TokenMalformed', 'a token has 1 to 8192 printable ASCII characters, and no spaces')
}
