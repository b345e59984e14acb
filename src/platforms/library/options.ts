/** Validates the options of `lockkeeper/client`, which src/client.ts describes. */
import { join } from 'node:path'
import { validateNodeName } from '../../admission/rules/peer-url.ts'
import { MAX_FALLBACK_SERVERS } from '../../api/tokens/join-token.ts'
import { membersDir } from '../../config/options.ts'
import { httpsUrl, note, peerUrl } from '../../config/parse.ts'
import { asFunction, asPath, asText, asTexts, OptionReader } from '../../lib/option-reader.ts'
import type { JoinOptions } from '../../member/join/context.ts'
import { DEFAULT_TIMEOUT_MS } from '../../member/join/retry.ts'
import { asPemSource } from '../../pki/pem-option.ts'
import { createEventListener, emitWarning, guardListener } from './listeners.ts'
import type { Listener } from './listeners.ts'
import { loadToken } from './token.ts'
import type { Server, TokenSource } from './token.ts'

const OPTIONS = [
  'token', 'server', 'name', 'peerUrl', 'dataDir', 'certDir', 'keepCaKeys', 'etcdFlags', 'etcdBinary', 'timeoutMs',
  'signal', 'onWait', 'onWarning'
]
const MIN_TIMEOUT_MS = 1_000
const MAX_TIMEOUT_MS = 7 * 24 * 3_600_000
const MAX_SERVERS = 1 + MAX_FALLBACK_SERVERS

type SharedOptions =
  Pick<JoinOptions, 'token' | 'certDir' | 'discardsCaKeys' | 'etcdBinary' | 'etcdFlags' | 'signal' | 'onEvent'>

export interface LibraryOptions extends SharedOptions {
  readonly name: string
  readonly peerUrl: string
  readonly dataDir: string
  readonly timeoutMs: number
  /** Passes a message to `onWarning`. */
  readonly warn: (message: string) => void
  readonly onEtcdLog: Listener | undefined
}

/**
 * Parses the client's options. The token is checked only when it is needed, because a member with data always starts.
 * @param runsEtcd true for `runMember`, which has more options
 * @throws UsageError if one is unknown or invalid
 */
export function parseOptions (given: unknown, { runsEtcd }: { readonly runsEtcd: boolean }): LibraryOptions {
  const options = new OptionReader(given, runsEtcd ? [...OPTIONS, 'onEtcdLog'] : OPTIONS)
  const readListener = (option: string): Listener | undefined =>
    options.optional(option, value => guardListener(option, asFunction(value)))
  const name = options.required('name', asName)
  const token = options.optional('token', asTokenSource)
  const server = options.optional('server', asServer)
  const signal = options.optional('signal', asSignal) ?? new AbortController().signal
  const warn = readListener('onWarning') ?? emitWarning
  return {
    token: async () => loadToken(token, server, signal),
    name,
    peerUrl: options.required('peerUrl', value => peerUrl(asText(value))),
    dataDir: options.optional('dataDir', asPath) ?? options.required('name', () => defaultDataDir(name)),
    certDir: options.optional('certDir', asPath),
    discardsCaKeys: options.optional('keepCaKeys', asBoolean) !== true,
    etcdFlags: options.optional('etcdFlags', asTexts) ?? [],
    etcdBinary: options.optional('etcdBinary', asPath),
    timeoutMs: options.optional('timeoutMs', asTimeout) ?? DEFAULT_TIMEOUT_MS,
    signal,
    warn,
    onEvent: createEventListener(readListener('onWait'), warn),
    onEtcdLog: readListener('onEtcdLog')
  }
}

/**
 * Parses the options of `beginMaintenance` and `endMaintenance`.
 * @throws UsageError if one is unknown or invalid
 */
export function parseTurnOptions (
  given: unknown, names: readonly string[]
): { readonly reason: string | undefined, readonly timeoutMs: number, readonly signal: AbortSignal | undefined } {
  const options = new OptionReader(given, names)
  return {
    reason: options.optional('reason', value => note(asText(value))),
    timeoutMs: options.optional('timeoutMs', asTimeout) ?? DEFAULT_TIMEOUT_MS,
    signal: options.optional('signal', asSignal)
  }
}

function defaultDataDir (name: string): string {
  if (name.includes('/') || /^\.\.?$/.test(name)) throw new TypeError('Expected a file name, or the option dataDir')
  return join(membersDir(process.env), name)
}

function asName (value: unknown): string {
  const name = asText(value)
  const problem = validateNodeName(name)
  if (problem !== undefined) throw new TypeError(problem.replace(/^node/, 'It'))
  return name
}

function asTokenSource (value: unknown): TokenSource | undefined {
  if (value === '') return undefined
  if (typeof value === 'string') return value
  if (typeof value === 'function') return value as () => unknown
  throw new TypeError('Expected a string or a function')
}

function asServer (value: unknown): Server {
  const options = new OptionReader(value, ['url', 'urls', 'ca'], 'server')
  const url = options.optional('url', text => httpsUrl(asText(text)))
  const urls = options.optional('urls', asUrls)
  const ca = options.required('ca', asPemSource)
  if (url !== undefined && urls === undefined) return { urls: [url], ca }
  if (url === undefined && urls !== undefined) return { urls, ca }
  throw new TypeError('Expected either url or urls')
}

function asUrls (value: unknown): Server['urls'] {
  const [first, ...others] = asTexts(value).map(url => httpsUrl(url))
  if (first !== undefined && others.length < MAX_SERVERS) return [first, ...others]
  throw new TypeError(`Expected 1 to ${MAX_SERVERS} URLs`)
}

function asBoolean (value: unknown): boolean {
  if (typeof value === 'boolean') return value
  throw new TypeError('Expected true or false')
}

function asTimeout (value: unknown): number {
  if (typeof value === 'number' && value >= MIN_TIMEOUT_MS && value <= MAX_TIMEOUT_MS) return value
  throw new TypeError(`Expected a number from ${MIN_TIMEOUT_MS} to ${MAX_TIMEOUT_MS}`)
}

function asSignal (value: unknown): AbortSignal {
  if (value instanceof AbortSignal) return value
  throw new TypeError('Expected an AbortSignal')
}
