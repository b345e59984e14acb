/** The real server as a process of its own, and joiners that behave as k0s's do. */
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import https from 'node:https'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { findFreePort } from '../../src/lib/free-port.ts'
import { freeUrl } from './free-url.ts'
import { findTestEtcd, startMember } from './etcd.ts'
import type { MemberOptions, Teardown, TestMember } from './etcd.ts'
import { until } from './until.ts'

/** The executable that a variable names, or what `npm test` has built before the tests. */
const PROGRAM = process.env['TEST_EXECUTABLE'] === undefined
  ? [process.execPath, join(import.meta.dirname, '..', '..', 'dist', 'lockkeeper.js')]
  : [process.env['TEST_EXECUTABLE']]

export interface HttpResponse {
  readonly status: number
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  readonly text: string
}

export interface TestServer extends Command {
  readonly port: number
  readonly dataDir: string
  /** One request, as a k0s client sends it. */
  request: (method: string, path: string, token?: string, body?: object) => Promise<HttpResponse>
}

export async function temporaryDirectory (t: Teardown): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'lockkeeper-'))
  t.teardown(() => rm(directory, { recursive: true, force: true }))
  return directory
}

/** Far more than any command needs that ends by itself. */
const COMMAND_TIMEOUT_MS = 90_000

interface CommandResult {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

/** Runs a command to its end. */
export async function lockkeeper (...args: readonly string[]): Promise<CommandResult> {
  const [file = '', ...rest] = [...PROGRAM, ...args]
  return promisify(execFile)(file, rest, { timeout: COMMAND_TIMEOUT_MS }).then(
    ({ stdout, stderr }) => ({ code: 0, stdout, stderr }),
    (error: unknown) => error as CommandResult
  )
}

export interface Command {
  readonly pid: number
  /** Its exit code, or the signal that ended it. */
  readonly exited: Promise<number | string>
  output: () => string
  /** Resolves once its output matches; rejects when it ends without. */
  waitForOutput: (pattern: RegExp) => Promise<void>
  signal: (signal: NodeJS.Signals) => void
}

/**
 * Starts a command that runs until it is stopped, at the latest at teardown.
 * @param via a program, with its arguments, that starts it
 */
export function startCommand (
  t: Teardown, args: readonly string[], env: NodeJS.ProcessEnv = {}, via: readonly string[] = []
): Command {
  const [file = '', ...rest] = [...via, ...PROGRAM, ...args]
  const child = spawn(file, rest, {
    env: { ...process.env, ...env },
    stdio: ['ignore', 'pipe', 'pipe']
  })
  let output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (chunk: string) => { output += chunk })
  }
  let isGone = false
  const exited = once(child, 'close').then(([code, signal]) => {
    isGone = true
    return (code ?? signal) as number | string
  })
  t.teardown(async () => {
    child.kill('SIGTERM')
    await exited
  })
  return {
    pid: child.pid ?? 0,
    exited,
    output: () => output,
    waitForOutput: async pattern => {
      await until(`it says ${String(pattern)}`, () => pattern.test(output) || isGone)
      if (!pattern.test(output)) throw new Error(`it has ended: ${output}`)
    },
    signal: signal => { child.kill(signal) }
  }
}

/**
 * Starts a command on existing data, on a host whose only etcd has another minor version (the same etcd, reporting a
 * false version). The command has to refuse it, to accept it once the user names it, and to keep to it from then on.
 */
export async function assertUpgradeRequiresOptIn (t: Teardown, args: readonly string[], running: RegExp): Promise<void> {
  const directory = await temporaryDirectory(t)
  const etcd = await findTestEtcd()
  const script = `#!/bin/sh\ncase "$*" in *--version*) echo "etcd Version: 3.99.0" ;; *) exec ${etcd} "$@" ;; esac\n`
  await writeFile(join(directory, 'etcd'), script, { mode: 0o755 })
  const start = (named: string): Command =>
    startCommand(t, args, { PATH: directory, XDG_CACHE_HOME: directory, LOCKKEEPER_ETCD_BINARY: named })
  const refused = start('')
  await refused.exited
  const advice = /of etcd 3\.\d+, .* to upgrade to 3\.99, start once with LOCKKEEPER_ETCD_BINARY=(\S+);/s
  const [, named = ''] = advice.exec(refused.output()) ?? []
  if (named === '') throw new Error(`it does not say how to upgrade: ${refused.output()}`)
  const upgraded = start(named)
  await upgraded.waitForOutput(running)
  upgraded.signal('SIGTERM')
  await upgraded.exited
  await start('').waitForOutput(running)
}

/** Starts `lockkeeper join`. */
export function startJoiner (t: Teardown, ...args: readonly string[]): Command {
  return startCommand(t, ['join', ...args])
}

export interface ServerOptions {
  /** Default: a new directory, removed at teardown. */
  readonly dataDir?: string
  /** Default: a free port. */
  readonly port?: number
  readonly flags?: readonly string[]
}

/** Starts `lockkeeper serve`, and waits until it is ready. */
export async function startServer (t: Teardown, options: ServerOptions = {}): Promise<TestServer> {
  const { dataDir, port, flags = [] } = options
  const place = { dataDir: dataDir ?? await temporaryDirectory(t), port: port ?? await findFreePort() }
  if (dataDir === undefined) await avoidKnownPorts(place.dataDir)
  const args = ['serve', `--listen=127.0.0.1:${place.port}`, `--data-dir=${place.dataDir}`, ...flags]
  const command = startCommand(t, args)
  const server: TestServer = {
    ...place,
    ...command,
    request: (method, path, token, body) => new Promise((resolve, reject) => {
      const request = https.request({
        host: '127.0.0.1',
        port: place.port,
        method,
        path,
        rejectUnauthorized: false,
        agent: false,
        headers: { accept: 'application/json', ...token === undefined ? {} : { authorization: `Bearer ${token}` } }
      }, response => {
        let text = ''
        response.setEncoding('utf8').on('data', (chunk: string) => { text += chunk })
        response.on('end', () => resolve({ status: response.statusCode ?? 0, headers: response.headers, text }))
        response.on('error', reject)
      })
      request.on('error', reject)
      request.end(body === undefined ? undefined : `${JSON.stringify(body)}\n`)
    })
  }
  await command.waitForOutput(/Ctrl-C stops/)
  await until('the server is ready', async () => (await server.request('GET', '/readyz')).status === 200)
  return server
}

/**
 * An embedded etcd prefers ports 2379 and 2380. Once this server is killed, a test that runs at the same time could
 * take them, and this server could not start again.
 */
async function avoidKnownPorts (dataDir: string): Promise<void> {
  const settings = { peerUrl: await freeUrl('https'), clientPort: await findFreePort(), formed: false }
  await writeFile(join(dataDir, 'etcd.json'), JSON.stringify(settings))
}

export async function createBearerToken (server: Pick<TestServer, 'dataDir'>, ...flags: readonly string[]): Promise<string> {
  const args = ['--format=bearer', `--data-dir=${server.dataDir}`, ...flags]
  const { code, stdout, stderr } = await lockkeeper('token', 'create', ...args)
  if (code !== 0) throw new Error(stderr)
  return stdout.trim()
}

/** Asks every second, as a k0s controller does, until it is let in, and then starts etcd as the answer says. */
export async function joinByPolling (
  t: Teardown,
  server: TestServer,
  token: string,
  node: string,
  options: Partial<MemberOptions> = {}
): Promise<TestMember> {
  const peerUrl = await freeUrl(options.tls === undefined ? 'http' : 'https')
  for (;;) {
    const answer = await server.request('POST', '/v1beta1/etcd/members', token, { node, peerAddress: peerUrl })
      .catch((error: unknown) => ({ status: 0, text: String(error) }))
    if (answer.status !== 200) {
      if (answer.status >= 400 && answer.status < 500) throw new Error(answer.text)
      await pause(1_000)
      continue
    }
    const { initialCluster } = JSON.parse(answer.text) as { initialCluster: string[] }
    const member = await startMember(t, { ...options, name: node, peerUrl, initialCluster, state: 'existing' })
    await member.ready()
    return member
  }
}
