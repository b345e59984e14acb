/**
 * Runs etcd as a child process. A watchdog terminates etcd when its parent dies. Any orphan must
 * be stopped before the next start, which would otherwise hit a port conflict or block on etcd's file lock.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
// eslint-disable-next-line no-restricted-imports -- a PID file means nothing after a power failure
import { closeSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { constants, tmpdir } from 'node:os'
import { dirname } from 'node:path'
import { hasErrorCode, LockkeeperError } from '../../lib/errors.ts'
import type { Message } from '../../lib/message.ts'
import { pollUntil } from '../../lib/poll.ts'
import { readStateFile } from '../../lib/state-file.ts'
import { followSpool, openSpool } from './log-spool.ts'
import { QUERY_TIMEOUT_MS, queryTimeoutError } from './query-timeout.ts'

export interface EtcdProcess {
  readonly pid: number
  /** Resolves once etcd has exited and all its output has been forwarded. */
  readonly exited: Promise<EtcdExit>
  /** Sends a signal to etcd. Does nothing if etcd has exited. */
  signal: (signal: NodeJS.Signals) => void
  /** Starts a graceful shutdown, and kills etcd after `graceMs`, which defaults to 10 s. */
  terminate: (graceMs?: number) => void
}

export interface EtcdExit {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  readonly lastLines: readonly string[]
}

interface SpawnEtcdOptions {
  readonly binary: string
  /** Must include `--data-dir=<absolute path>`, which {@link stopOrphan} uses to identify the process. */
  readonly args: readonly string[]
  /** The file in which to record the PIDs of etcd and its parent. */
  readonly pidFile: string
  /** Variables to add to those that etcd inherits. */
  readonly env?: Readonly<Record<string, string>>
  /** Receives each line of etcd's stdout and stderr. */
  readonly onLine: (line: string) => void
}

/** Enough to include the message of a panic, which comes before its stack trace. */
const RETAINED_LINES = 100
/** The number of lines to show if the log contains no fatal message. */
const DISPLAYED_LINES = 12
/** For an etcd that is in the way: an orphan, a temporary one, or one that a restore replaces. */
const SIGTERM_GRACE_MS = 10_000
const POLL_INTERVAL_MS = 50

/** The environment variables that etcd inherits. The GO* variables configure the Go runtime. */
const INHERITED_VARIABLES: ReadonlySet<string> = new Set([
  'PATH', 'HOME', 'TMPDIR', 'TZ', 'LD_LIBRARY_PATH', 'SSL_CERT_FILE', 'SSL_CERT_DIR', 'ETCD_UNSUPPORTED_ARCH',
  'GODEBUG', 'GOGC', 'GOMAXPROCS', 'GOMEMLIMIT', 'GOTRACEBACK'
])

/**
 * Starts etcd in a new session, so that Ctrl-C reaches only the parent, which then stops etcd.
 * @throws Error if the process cannot be spawned
 */
export async function spawnEtcd (options: SpawnEtcdOptions): Promise<EtcdProcess> {
  const { binary, args, pidFile, onLine } = options
  const env = { ...etcdEnvironment(), ...options.env }
  // Prefer tmpfs: etcd must be able to report that its disk is full.
  const spool = openSpool(['/dev/shm', tmpdir(), dirname(pidFile)])
  const child = spawn(binary, args, { env, stdio: ['ignore', spool, spool], detached: true })
  const { pid } = child
  if (pid === undefined) {
    closeSync(spool)
    await once(child, 'spawn') // Rejects with the spawn error.
    throw new Error(`cannot start ${binary}`)
  }
  // Write the PID file immediately. If the parent is killed before this point, the orphan cannot be found.
  try {
    writeFileSync(pidFile, `${pid} ${process.pid}\n`, { mode: 0o600 })
  } catch {
    // Best effort: etcd may still run on a full disk, and normally dies with its parent anyway.
  }

  const lastLines: string[] = []
  child.once('exit', startWatchdog(pid))
  const exitEvent = once(child, 'exit')
  const drained = followSpool(spool, exitEvent, line => {
    lastLines.push(line)
    if (lastLines.length > RETAINED_LINES) lastLines.shift()
    onLine(line)
  })
  const exited = exitEvent.then(async ([code, signal]): Promise<EtcdExit> => {
    await drained
    rmSync(pidFile, { force: true })
    return { code: code as EtcdExit['code'], signal: signal as EtcdExit['signal'], lastLines }
  })
  const terminate = (graceMs = SIGTERM_GRACE_MS): void => {
    child.kill('SIGTERM')
    setTimeout(() => { child.kill('SIGKILL') }, graceMs).unref()
  }
  return { pid, exited, terminate, signal: signal => { child.kill(signal) } }
}

/**
 * Starts a shell that terminates a process when this one dies, which closes the shell's input. Best effort, because an
 * image may have no shell. There, etcd ends with its container.
 * @returns a function to call as soon as that process has exited, before its PID can be reused
 */
function startWatchdog (pid: number): () => void {
  const args = ['-c', 'read -r line; kill -TERM "$0"', String(pid)]
  const watchdog = spawn('/bin/sh', args, { env: {}, stdio: ['pipe', 'ignore', 'ignore'], detached: true })
  watchdog.on('error', () => undefined)
  return () => { if (watchdog.pid !== undefined) watchdog.kill('SIGKILL') }
}

/** Returns the remediation for a fatal error whose message does not suggest a fix. */
function findFatalErrorHint (fatalMessage: string, lines: readonly string[]): string | undefined {
  if (fatalMessage.includes('server version is lower than determined cluster version')) {
    return 'The data is intact. Go back to the newer etcd'
  }
  if (!fatalMessage.includes('too many learner members in cluster')) return undefined
  // etcd #19557. 3.7 takes its voters from the database, so with a higher limit it would serve without the others.
  const remedy = lines.some(line => line.includes('"etcd-version":"3.6.'))
    ? 'start the member once with `-- --max-learners=9`, then restart it without that flag'
    : 'go back to the previous etcd. Upgrade every member to its last patch release, and then restart each once more'
  return 'After an upgrade, this means that the database lists voters as learners, because etcd up to 3.5.19 did not ' +
    `persist promotions there. To fix this, ${remedy}`
}

/**
 * Describes an exit for the operator: the exit status, then etcd's fatal message or its last lines of output.
 * @param fallbackHint a remediation for errors that have no specific one
 */
export function describeExit ({ code, signal, lastLines }: EtcdExit, fallbackHint?: string): Message {
  const summary = `etcd exited (${signal ?? `exit code ${code ?? '?'}`})`
  const fatalMessage = findFatalMessage(lastLines)
  const description = fatalMessage === undefined
    ? [`${summary}. Last output:`, ...lastLines.slice(-DISPLAYED_LINES)].join('\n')
    : `${summary}: ${fatalMessage}`
  return { summary: description, hint: findFatalErrorHint(fatalMessage ?? '', lastLines) ?? fallbackHint }
}

/** Returns the first fatal error or panic message in etcd's output, if there is one. */
export function findFatalMessage (lines: readonly string[]): string | undefined {
  return lines.map(parseFatalLine).find(message => message !== undefined)
}

/** Recognizes Go panics, text logs (`date time C | package: message`) and JSON logs (the default since etcd 3.5). */
function parseFatalLine (line: string): string | undefined {
  const [, message] = /^panic: (.*)/.exec(line) ?? /^[\d-]+ [\d:.]+ C \| [\w/]+: (.*)/.exec(line) ?? []
  if (message !== undefined || !line.startsWith('{')) return message
  try {
    const { level, msg, error } = JSON.parse(line) as { level?: string, msg?: string, error?: string }
    // etcd logs an invalid flag as a warning before it exits.
    if (level !== 'fatal' && level !== 'panic' && msg !== 'failed to verify flags') return undefined
    return [msg, error].filter(part => part !== undefined).join(': ')
  } catch {
    return undefined // The line is truncated, or is not a JSON log record.
  }
}

/**
 * Checks arguments without starting a member. Returns etcd's error message, or undefined if they are valid.
 * @throws JoinError with the code `Timeout`
 */
export function validateEtcdArgs (binary: string, args: readonly string[]): string | undefined {
  // etcd checks all flags before it prints its version (3.4 to 3.6).
  const { status, stdout, stderr, error } = spawnSync(binary, [...args, '--version'], {
    env: etcdEnvironment(),
    encoding: 'utf8',
    timeout: QUERY_TIMEOUT_MS
  })
  if (hasErrorCode(error, 'ETIMEDOUT')) throw queryTimeoutError(binary)
  if (status === 0) return undefined
  const lines = `${stderr}${stdout}`.split('\n').filter(line => line.trim() !== '')
  const loggedError = /"error":"([^"]*)"/.exec(lines.at(-1) ?? '')?.[1]
  return error?.message ?? loggedError ?? lines[0] ?? `exit code ${status ?? '?'}`
}

/**
 * Returns the allowlisted environment for etcd. A full environment could leak secrets (LOCKKEEPER_TOKEN), set flags
 * (ETCD_FORCE_NEW_CLUSTER) or divert peer traffic (HTTPS_PROXY).
 */
export function etcdEnvironment (env: NodeJS.ProcessEnv = process.env): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(env).filter(([name]) => INHERITED_VARIABLES.has(name)))
}

/**
 * Stops the etcd that a killed parent left running on this data directory, and waits for it to exit.
 * An etcd whose parent is still alive is left running.
 * @throws Error if the PID file exists but cannot be read
 */
export async function stopOrphan (pidFile: string, etcdDir: string): Promise<void> {
  const [pid = NaN, parentPid = NaN] = (await readStateFile(pidFile) ?? '').trim().split(' ').map(Number)
  if (!isEtcdRunning(pid, etcdDir)) return
  // An orphan would have been reparented.
  if (readProcessStat(pid)?.parentPid === parentPid) return
  sendSignal(pid, 'SIGTERM')
  sendSignal(pid, 'SIGCONT') // A stopped process handles SIGTERM only after it resumes.
  const hasExited = (): boolean => !isEtcdRunning(pid, etcdDir)
  if (await pollUntil(hasExited, { intervalMs: POLL_INTERVAL_MS, timeoutMs: SIGTERM_GRACE_MS })) return
  sendSignal(pid, 'SIGKILL')
  await pollUntil(hasExited, { intervalMs: POLL_INTERVAL_MS })
}

/** Parses `pid (comm) state ppid ...` as described in proc_pid_stat(5). */
function readProcessStat (
  pid: number
): { readonly name: string, readonly state: string, readonly parentPid: number } | undefined {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
    const [, name = '', state = '', parentPid] = /^\d+ \((.*)\) (\w) (\d+)/s.exec(stat) ?? []
    return { name, state, parentPid: Number(parentPid) }
  } catch {
    return undefined // The process has exited, or /proc is unavailable or restricted.
  }
}

/**
 * Reports whether a PID is an etcd on this data directory. PIDs are reused, so the command line is checked. An exiting
 * process has an empty command line, but holds its ports and locks until its last thread is gone. On a busy machine,
 * ignoring such a process has caused "address already in use".
 */
function isEtcdRunning (pid: number, etcdDir: string): boolean {
  const stat = Number.isSafeInteger(pid) && pid > 1 ? readProcessStat(pid) : undefined
  if (stat === undefined) return false
  try {
    const isDead = /[ZX]/.test(stat.state) && readdirSync(`/proc/${pid}/task`).length <= 1
    const args = readFileSync(`/proc/${pid}/cmdline`, 'utf8')
    return !isDead && (args.split('\0').includes(`--data-dir=${etcdDir}`) || (args === '' && stat.name === 'etcd'))
  } catch {
    return false // The process exited during the check, or /proc is restricted.
  }
}

function sendSignal (pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal)
  } catch {
    // The process has exited (ESRCH) or belongs to another user (EPERM). The caller polls for its exit either way.
  }
}

/** etcd exited unexpectedly. The code is `EtcdExited`, and the CLI exits with `exitCode`. */
export class EtcdExitError extends LockkeeperError {
  override readonly name = 'EtcdExitError'
  /** etcd's exit code, or 128 plus the signal number, as in a shell. */
  override readonly exitCode: number

  constructor (exit: EtcdExit, remediation?: string) {
    super(describeExit(exit, remediation), { code: 'EtcdExited' })
    // etcd exits with 0 if it believes that it was removed.
    this.exitCode = exit.signal === null ? Math.max(1, exit.code ?? 1) : 128 + constants.signals[exit.signal]
  }
}
