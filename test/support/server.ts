/** Runs the `lockkeeper` CLI as a child process and observes it through its machine-readable output. */
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import https from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text as readText } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { AdmissionStatus, MembershipStatus, MemberSummary } from '../../src/api/schemas/schemas.ts'
import { errorMessage } from '../../src/lib/errors.ts'
import { findFreePort } from '../../src/member/etcd/free-port.ts'
import type { JoinErrorEvent, JoinEvent } from '../../src/member/events.ts'
import { startMember } from './etcd.ts'
import type { MemberOptions, Teardown, TestMember } from './etcd.ts'
import { freeUrl } from './free-url.ts'
import { K0S_HEADERS } from './k0s-headers.ts'
import { FatalError, until } from './until.ts'
import { unwrapMessages } from './unwrap.ts'

const ROOT = join(import.meta.dirname, '..', '..')

/** Returns the program under test: TEST_EXECUTABLE if set, otherwise the bundle that `npm test` builds. */
function selectProgram (): string[] {
  const executable = process.env['TEST_EXECUTABLE']
  return executable === undefined ? [process.execPath, join(ROOT, 'dist', 'lockkeeper.js')] : [executable]
}

/**
 * Returns the command line that runs the program. tap injects its module loader into all child processes through
 * NODE_OPTIONS, which doubles their startup time and is not how users run the program.
 */
export function commandLine (args: readonly string[], nodeOptions = ''): string[] {
  // For `npm run coverage`, keep tap's loader, which records the coverage. The bundle would distort the figures: its
  // branches do not line up with those in the unit tests, and code that was tree-shaken would count as covered.
  if (process.env['TEST_FROM_SOURCE'] !== undefined) {
    return [process.execPath, `--import=${ROOT}/test/support/loader.mjs`, `${ROOT}/src/cli/main.ts`, ...args]
  }
  return ['/usr/bin/env', `NODE_OPTIONS=${nodeOptions}`, ...selectProgram(), ...args]
}

/** Only a hung command reaches this timeout. */
const COMMAND_TIMEOUT_MS = 90_000

/** Does not exist. It replaces the default state directory, which has a node once `npm start` has run here. */
const NO_STATE_DIR = join(tmpdir(), `lockkeeper-no-state-${process.pid}`)

export const MEMBERS_PATH = '/v1beta1/etcd/members'

/** The output of `lockkeeper status --json`. */
export type StatusOutput = MembershipStatus & { readonly admission: AdmissionStatus }

/** Creates a directory that is removed at teardown. */
export async function temporaryDirectory (t: Teardown): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'lockkeeper-'))
  // The upkeep of a member of the library may still be writing there.
  t.teardown(() => rm(directory, { recursive: true, force: true, maxRetries: 3 }))
  return directory
}

export interface CommandResult {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

/** Runs a `lockkeeper` command to completion. A nonzero exit code is returned, not thrown. */
export async function lockkeeper (...args: readonly string[]): Promise<CommandResult> {
  const [file = '', ...rest] = commandLine(args)
  const env = { LOCKKEEPER_DATA_DIR: NO_STATE_DIR, ...process.env }
  const { code, stdout, stderr } = await promisify(execFile)(file, rest, { env, timeout: COMMAND_TIMEOUT_MS })
    .then(output => ({ ...output, code: 0 }), (error: unknown) => error as CommandResult)
  return { code, stdout: unwrapMessages(stdout), stderr: unwrapMessages(stderr) }
}

type JsonRecord = Readonly<Record<string, unknown>>

/** A running `lockkeeper` process. Every `waitFor` method rejects as soon as the process exits without a match. */
export interface Command {
  readonly pid: number
  /** Resolves with the exit code, or with the name of the signal that killed the process. */
  readonly exited: Promise<number | string>
  stdout: () => string
  /** Returns stdout and stderr, interleaved. */
  output: () => string
  /** Returns the JSON records logged so far that have the given field values. */
  logs: (fields?: JsonRecord) => JsonRecord[]
  /** Polls `find` until it returns a value. */
  waitFor: <T>(description: string, find: () => T | undefined) => Promise<T>
  /** Waits for a log record that has the given field values and, if `pattern` is set, whose JSON text matches it. */
  waitForLog: (fields: JsonRecord, pattern?: RegExp) => Promise<JsonRecord>
  signal: (signal: NodeJS.Signals) => void
  /** Sends `signal` (default: SIGTERM) and waits for the process to exit. */
  stop: (signal?: NodeJS.Signals) => Promise<number | string>
}

/**
 * Starts a long-running `lockkeeper` command, which is stopped at teardown.
 * @param wrapper a command prefix, such as `ip netns exec NAME`
 */
export function startCommand (
  t: Teardown, args: readonly string[], env: NodeJS.ProcessEnv = {}, wrapper: readonly string[] = []
): Command {
  return startProcess(t, [...wrapper, ...commandLine(args, env['NODE_OPTIONS'])], env, 'SIGTERM')
}

/** Starts any program, which gets `teardownSignal` at teardown. */
export function startProcess (
  t: Teardown, [file = '', ...rest]: readonly string[], env: NodeJS.ProcessEnv, teardownSignal: NodeJS.Signals
): Command {
  const child = spawn(file, rest, { env: { ...process.env, ...env }, stdio: ['ignore', 'pipe', 'pipe'] })
  const output = { stdout: '', stderr: '', combined: '' }
  for (const stream of ['stdout', 'stderr'] as const) {
    child[stream].setEncoding('utf8').on('data', (chunk: string) => {
      output[stream] += chunk
      output.combined += chunk
    })
  }
  let hasExited = false
  const exited = once(child, 'close').then(([code, signal]) => {
    hasExited = true
    return (code ?? signal) as number | string
  })
  const command: Command = {
    pid: child.pid ?? 0,
    exited,
    stdout: () => output.stdout,
    output: () => unwrapMessages(output.combined),
    logs: (fields = {}) => parseJsonLines(output.stderr).filter(record => hasFields(record, fields)),
    async waitFor (description, find) {
      await until(`lockkeeper prints ${description}`, () => hasExited || find() !== undefined)
        .catch((error: unknown) => { throw new Error(`${errorMessage(error)}. It has printed:\n${output.combined}`) })
      const match = find()
      if (match !== undefined) return match
      throw new Error(`lockkeeper exited (${await exited}) before printing ${description}:\n${output.combined}`)
    },
    waitForLog: async (fields, pattern) => command.waitFor(
      `a log record with ${JSON.stringify(fields)}${pattern === undefined ? '' : ` matching ${String(pattern)}`}`,
      () => command.logs(fields).find(record => pattern?.test(JSON.stringify(record)) ?? true)
    ),
    signal: signal => { child.kill(signal) },
    async stop (signal = 'SIGTERM') {
      child.kill(signal)
      return exited
    }
  }
  t.teardown(async () => command.stop(teardownSignal))
  return command
}

/** Parses newline-delimited JSON objects, skipping plain-text lines and an incomplete last line. */
function parseJsonLines (text: string): JsonRecord[] {
  return text.split('\n').slice(0, -1).filter(line => line.startsWith('{')).map(line => JSON.parse(line) as JsonRecord)
}

function hasFields (record: JsonRecord, fields: object): boolean {
  return Object.entries(fields).every(([key, value]) => record[key] === value)
}

/** A line printed by `join --json`. If the command fails, the last line is an error. */
type JoinOutput = JoinEvent | JoinErrorEvent
type EventKind = JoinOutput['kind']
type EventOfKind<Kind extends EventKind> = Extract<JoinOutput, { kind: Kind }>

/** Returns the events in the output of `join --json` that have the given kind and field values. */
export function findEvents<Kind extends EventKind> (
  stdout: string, kind: Kind, fields: Partial<EventOfKind<Kind>> = {}
): Array<EventOfKind<Kind>> {
  return parseJsonLines(stdout).filter(event => hasFields(event, { ...fields, kind })) as Array<EventOfKind<Kind>>
}

/** A running `lockkeeper join --json`. */
export interface Joiner extends Command {
  /** Returns the events of the given kind emitted so far. */
  events: <Kind extends EventKind>(kind: Kind) => Array<EventOfKind<Kind>>
  /** Waits for the first event that has the given kind and field values. The event may already have been emitted. */
  waitForEvent: <Kind extends EventKind>(kind: Kind, fields?: Partial<EventOfKind<Kind>>) => Promise<EventOfKind<Kind>>
}

/** Adds typed event access to a running `lockkeeper join --json`. */
export function asJoiner (command: Command): Joiner {
  return {
    ...command,
    events: kind => findEvents(command.stdout(), kind),
    waitForEvent: async (kind, fields) => command.waitFor(
      `the event ${JSON.stringify({ kind, ...fields })}`,
      () => findEvents(command.stdout(), kind, fields)[0]
    )
  }
}

/** Starts `lockkeeper join --json`. */
export function startJoiner (t: Teardown, ...args: readonly string[]): Joiner {
  return asJoiner(startCommand(t, ['join', '--json', ...args]))
}

/** Starts a joiner and waits until its member is a voter. */
export async function startVoter (t: Teardown, ...args: readonly string[]): Promise<Joiner> {
  const joiner = startJoiner(t, ...args)
  await joiner.waitForEvent('voter')
  return joiner
}

export interface JoinCommandResult extends CommandResult {
  /** The code of the final error event, if any. */
  readonly errorCode: string | undefined
}

/** Runs `lockkeeper join --json` to completion. Use it with --etcd-env-file, or when the join is expected to fail. */
export async function runJoin (...args: readonly string[]): Promise<JoinCommandResult> {
  const { code, stdout, stderr } = await lockkeeper('join', '--json', ...args)
  return { code, stdout, stderr, errorCode: findEvents(stdout, 'error')[0]?.code }
}

export interface HttpResponse {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly text: string
}

/**
 * Sends a request as k0s does: without a Content-Type header, and on a new connection unless there is an agent.
 * @throws FatalError for a 500, which is the bug in k0s #5149
 */
export async function sendRequest (
  url: string, options: https.RequestOptions, token?: string, body?: object
): Promise<HttpResponse> {
  const request = https.request(url, { headers: K0S_HEADERS, agent: false, ...options })
  if (token !== undefined) request.setHeader('authorization', `Bearer ${token}`)
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request.on('response', resolve).on('error', reject)
    request.end(body === undefined ? undefined : `${JSON.stringify(body)}\n`)
  })
  const { statusCode: status = 0, headers } = response
  const text = await readText(response)
  if (status === 500) throw new FatalError(`${url} returned 500: ${text}`)
  return { status, headers, text }
}

export interface ServerOptions {
  /** Default: `serve` if `flags` select an existing etcd or member, and otherwise `run --dev`. */
  readonly command?: 'serve' | 'run' | 'run --dev'
  /** Default: a temporary directory. */
  readonly dataDir?: string
  /** Default: a free port. */
  readonly port?: number
  readonly flags?: readonly string[]
}

export interface TestServer extends Command {
  readonly port: number
  readonly dataDir: string
  /** Sends a request to the API without verifying its certificate. */
  request: (method: string, path: string, token?: string, body?: object) => Promise<HttpResponse>
}

/** Starts a server, by default with a new one-member cluster, and waits until it is ready. */
export async function startServer (t: Teardown, options: ServerOptions = {}): Promise<TestServer> {
  const dataDir = options.dataDir ?? await temporaryDirectory(t)
  const port = options.port ?? await findFreePort()
  const { flags = [] } = options
  const isAttached = flags.some(flag => /^--(etcd-endpoints|member-dir)=/.test(flag))
  const command = options.command ?? (isAttached ? 'serve' : 'run --dev')
  // The first member prefers port 2380. A concurrent test could bind it while this server is down and prevent its
  // restart, so use a random port.
  const isNewCluster = command === 'run --dev' && options.dataDir === undefined
  const peerFlags = isNewCluster ? [`--peer-url=${await freeUrl('https')}`] : []
  const args = [...command.split(' '), `--listen=127.0.0.1:${port}`, `--data-dir=${dataDir}`, ...peerFlags, ...flags]
  const server: TestServer = {
    ...startCommand(t, args),
    dataDir,
    port,
    request: async (method, path, token, body) =>
      sendRequest(`https://127.0.0.1:${port}${path}`, { method, rejectUnauthorized: false }, token, body)
  }
  await server.waitForLog({ event: 'ready' })
  await until('the server is ready', async () => (await server.request('GET', '/readyz')).status === 200)
  return server
}

/** Returns the peer URL of the member that `run --dev` bootstrapped. */
export async function readFirstPeerUrl ({ dataDir }: TestServer): Promise<string> {
  return (JSON.parse(await readFile(join(dataDir, 'member', 'member.json'), 'utf8')) as { peerUrl: string }).peerUrl
}

/** Creates a token for `lockkeeper join`. `flags` are passed to `lockkeeper token create`. */
export async function createJoinToken (
  server: Pick<TestServer, 'dataDir'>, ...flags: readonly string[]
): Promise<string> {
  const { code, stdout, stderr } = await lockkeeper('token', 'create', `--data-dir=${server.dataDir}`, ...flags)
  if (code !== 0) throw new Error(`cannot create a token: ${stderr}`)
  return stdout.trim()
}

/** Creates a token for the Authorization header. `flags` are passed to `lockkeeper token create`. */
export async function createBearerToken (
  server: Pick<TestServer, 'dataDir'>, ...flags: readonly string[]
): Promise<string> {
  return createJoinToken(server, '--format=bearer', ...flags)
}

/** Creates a read-only bearer token. */
export async function createViewerToken (server: Pick<TestServer, 'dataDir'>): Promise<string> {
  return createBearerToken(server, '--role=viewer')
}

/** Runs `lockkeeper status --json` with the server's data directory. */
export async function readStatus ({ dataDir }: TestServer): Promise<StatusOutput> {
  return JSON.parse((await lockkeeper('status', '--json', `--data-dir=${dataDir}`)).stdout) as StatusOutput
}

/** Returns the members that the API reports. */
export async function listMembers (server: TestServer, viewerToken: string): Promise<readonly MemberSummary[]> {
  const { text } = await server.request('GET', MEMBERS_PATH, viewerToken)
  return (JSON.parse(text) as MembershipStatus).members
}

/** Waits until the cluster consists of exactly `count` healthy voters, and returns them. */
export async function waitForHealthyVoters (
  server: TestServer, viewerToken: string, count: number
): Promise<readonly MemberSummary[]> {
  return until(`the cluster has ${count} healthy voters`, async () => {
    const members = await listMembers(server, viewerToken)
    const allHealthy = members.every(({ role, health }) => role === 'voter' && health === 'healthy')
    return members.length === count && allHealthy && members
  })
}

/** Sends a join request every second until `node` is admitted, then starts its etcd and waits until it is ready. */
export async function joinByPolling (
  t: Teardown,
  server: TestServer,
  token: string,
  node: string,
  options: Partial<MemberOptions> = {}
): Promise<TestMember> {
  const peerUrl = await freeUrl(options.tls === undefined ? 'http' : 'https')
  for (;;) {
    const { status, headers, text } = await server.request('POST', MEMBERS_PATH, token, { node, peerAddress: peerUrl })
    if (status === 200) {
      const { initialCluster } = JSON.parse(text) as { initialCluster: string[] }
      const member = await startMember(t, { ...options, name: node, peerUrl, initialCluster, state: 'existing' })
      await member.ready()
      return member
    }
    const mustWait = status === 503 && headers['retry-after'] !== undefined
    if (!mustWait) throw new Error(`${node} got ${status}, instead of 200 or 503 with Retry-After: ${text}`)
    await sleep(1_000)
  }
}
