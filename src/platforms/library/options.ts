/** Validates the options of `lockkeeper/client`, which src/client.ts describes. */
import { join } from 'node:path'
import { validateNodeName } from '../../admission/rules/peer-url.ts'
import { membersDir } from '../../config/options.ts'
import { httpsUrl, peerUrl } from '../../config/parse.ts'
import { asFunction, asPath, asText, asTexts, OptionReader } from '../../lib/option-reader.ts'
import { MemberUsageError } from '../../member/errors.ts'
import type { JoinEventListener } from '../../member/events.ts'
import type { JoinOptions } from '../../member/join/context.ts'
import { DEFAULT_TIMEOUT_MS } from '../../member/join/retry.ts'
import { asPemSource, readCaSource } from '../../pki/pem-option.ts'
import type { PemSource } from '../../pki/pem-option.ts'
import { certificatesOnly } from '../../pki/pem.ts'
import { decodeJoinToken } from '../../tokens/join-token.ts'
import type { JoinToken } from '../../tokens/join-token.ts'

const OPTIONS = [
  'token', 'server', 'name', 'peerUrl', 'dataDir', 'certDir', 'etcdFlags', 'etcdBinary', 'timeoutMs', 'signal',
  'onWait', 'onWarning'
]
const MIN_TIMEOUT_MS = 1_000
const MAX_TIMEOUT_MS = 7 * 24 * 3_600_000
/** Fits into a header, and into the request limit of most servers. */
const BEARER_TOKEN = /^[!-~]{1,8192}$/
/** The flags of `lockkeeper join` that its messages name. etcd's own `--name` and `--data-dir` are "passed" to it. */
const FLAG = /(?<!pass |[\w-])--(name|peer-url|data-dir|cert-dir|timeout)(?![\w-])/g
const OPTION_BY_FLAG: Readonly<Record<string, string>> = {
  'peer-url': 'peerUrl', 'data-dir': 'dataDir', 'cert-dir': 'certDir', 'timeout': 'timeoutMs'
}

type SharedOptions = Pick<JoinOptions, 'token' | 'certDir' | 'etcdBinary' | 'etcdFlags' | 'signal' | 'onEvent'>

export interface LibraryOptions extends SharedOptions {
  readonly name: string
  readonly peerUrl: string
  readonly dataDir: string
  readonly timeoutMs: number
}

interface Server {
  readonly url: string
  readonly ca: PemSource
}

/**
 * Parses the client's options. The token is checked only when it is needed, because a member with data always starts.
 * @throws UsageError if one is unknown or invalid
 */
export function parseOptions (given: unknown): LibraryOptions {
  const options = new OptionReader(given, OPTIONS)
  const name = options.required('name', asName)
  const token = options.optional('token', value => value === '' ? undefined : asText(value))
  const server = options.optional('server', asServer)
  return {
    token: async () => loadToken(token, server),
    name,
    peerUrl: options.required('peerUrl', value => peerUrl(asText(value))),
    dataDir: options.optional('dataDir', asPath) ?? options.required('name', () => defaultDataDir(name)),
    certDir: options.optional('certDir', asPath),
    etcdFlags: options.optional('etcdFlags', asTexts) ?? [],
    etcdBinary: options.optional('etcdBinary', asPath),
    timeoutMs: options.optional('timeoutMs', asTimeout) ?? DEFAULT_TIMEOUT_MS,
    signal: options.optional('signal', asSignal) ?? new AbortController().signal,
    onEvent: createListener(options.optional('onWait', asFunction), options.optional('onWarning', asFunction))
  }
}

/** Rewords a message of the joiner, so that it names the client's options instead of the command's flags. */
export function nameOptions (message: string): string {
  return message.replace(FLAG, (_flag, name: string) => `\`${OPTION_BY_FLAG[name] ?? name}\``)
    .replace(/append:? -- /g, 'add to etcdFlags: ')
}

async function loadToken (token: string | undefined, server: Server | undefined): Promise<JoinToken> {
  if (token === undefined) throw new MemberUsageError('TokenMissing', 'cannot join without the option token')
  if (server === undefined) {
    const decoded = decodeJoinToken(token)
    if (decoded.ok) return decoded.token
    throw new MemberUsageError('TokenMalformed', decoded.message, { hint: 'For a bearer token, set the option server' })
  }
  const bearer = token.trim()
  if (!BEARER_TOKEN.test(bearer)) {
    throw new MemberUsageError('TokenMalformed', 'a token has 1 to 8192 printable ASCII characters, and no spaces')
  }
  return { server: server.url, ca: certificatesOnly(await readCaSource('server.ca', server.ca)), bearer }
}

function createListener (
  onWait: ((wait: object) => unknown) | undefined,
  onWarning: (message: string) => unknown = message => { process.emitWarning(message, 'LockkeeperWarning') }
): JoinEventListener {
  return event => {
    if (event.kind === 'waiting') {
      const { reason, detail, position, estimatedWaitMs } = event
      onWait?.({ reason, detail: nameOptions(detail), position, estimatedWaitMs })
    }
    if (event.kind === 'warning') onWarning(nameOptions(event.message))
    if (event.kind === 'data-moved-aside') onWarning(`moved etcd's unusable data to ${event.path}`)
    if (event.kind === 'rollback-failed') {
      onWarning(`member ${event.memberId} was not removed. Unless it is a voter, it blocks other joiners until it ` +
        'starts or is evicted')
    }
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

function asServer (value: unknown): Server {
  const options = new OptionReader(value, ['url', 'ca'], 'server')
  return { url: options.required('url', url => httpsUrl(asText(url))), ca: options.required('ca', asPemSource) }
}

function asTimeout (value: unknown): number {
  if (typeof value === 'number' && value >= MIN_TIMEOUT_MS && value <= MAX_TIMEOUT_MS) return value
  throw new TypeError(`Expected a number from ${MIN_TIMEOUT_MS} to ${MAX_TIMEOUT_MS}`)
}

function asSignal (value: unknown): AbortSignal {
  if (value instanceof AbortSignal) return value
  throw new TypeError('Expected an AbortSignal')
}
