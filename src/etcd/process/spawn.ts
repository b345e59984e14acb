/**
 * Runs etcd as a child process, which dies with its parent where the kernel supports that. A start ends the etcd that a
 * killed parent left behind, instead of failing on a taken port or waiting for etcd's file lock.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { followSpool, openSpool } from './log-spool.ts'

export interface EtcdProcess {
  readonly pid: number
  /** Resolves when it has ended and all its output has been passed on. */
  readonly exited: Promise<EtcdExit>
  /** Does nothing once it has ended. */
  signal: (signal: NodeJS.Signals) => void
}

export interface EtcdExit {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  readonly lastLines: readonly string[]
}

export interface SpawnEtcdOptions {
  readonly binary: string
  /** With `--data-dir=<absolute path>`, by which {@link stopOrphan} recognises it. */
  readonly args: readonly string[]
  /** Gets its process ID and that of its parent. */
  readonly pidFile: string
  /** Gets each line of its output and error output. */
  readonly onLine: (line: string) => void
}

/** Enough to include the message of a panic, which comes before its stack trace. */
const LAST_LINES = 100
/** How many of them are shown when none says why etcd ended. */
const TOLD_LINES = 12
/** `etcd --version` answers within milliseconds, but a sleeping disk needs longer. */
const CHECK_TIMEOUT_MS = 15_000
/** Time allowed after SIGTERM. etcd first hands over its leadership, within its request timeout (7 s). */
const TERM_MS = 10_000
const LOOK_EVERY_MS = 50

/** The last ones are settings of Go's runtime. */
const FOR_ETCD: ReadonlySet<string> = new Set([
  'PATH', 'HOME', 'TMPDIR', 'TZ', 'LD_LIBRARY_PATH', 'SSL_CERT_FILE', 'SSL_CERT_DIR', 'ETCD_UNSUPPORTED_ARCH',
  'GODEBUG', 'GOGC', 'GOMAXPROCS', 'GOMEMLIMIT', 'GOTRACEBACK'
])

/**
 * Starts etcd in a session of its own, so that Ctrl-C in the terminal reaches only the parent, which stops etcd.
 * @throws Error when the process cannot be started at all
 */
export async function spawnEtcd ({ binary, args, pidFile, onLine }: SpawnEtcdOptions): Promise<EtcdProcess> {
  const env = etcdEnvironment()
  const hasSetpriv = spawnSync('setpriv', ['--version'], { env, stdio: 'ignore' }).status === 0
  const [file, ...rest] = hasSetpriv ? ['setpriv', '--pdeathsig', 'TERM', '--', binary, ...args] : [binary, ...args]
  // Prefer tmpfs: etcd must be able to report that its disk is full.
  const spool = openSpool(['/dev/shm', tmpdir(), dirname(pidFile)])
  const child = spawn(file, rest, { env, stdio: ['ignore', spool, spool], detached: true })
  const { pid } = child
  if (pid === undefined) {
    closeSync(spool)
    await once(child, 'spawn') // Throws the reason.
    throw new Error(`cannot start ${binary}`)
  }
  // At once: a parent that is killed before this leaves an unknown child behind.
  try {
    writeFileSync(pidFile, `${pid} ${process.pid}\n`, { mode: 0o600 })
  } catch {
    // Disk full: etcd may still run, and dies with its parent where the kernel supports that.
  }

  const lastLines: string[] = []
  const exited = once(child, 'exit')
  const drained = followSpool(spool, exited, line => {
    lastLines.push(line)
    if (lastLines.length > LAST_LINES) lastLines.shift()
    onLine(line)
  })
  const ended = exited.then(async ([code, signal]): Promise<EtcdExit> => {
    await drained
    rmSync(pidFile, { force: true })
    return { code: code as EtcdExit['code'], signal: signal as EtcdExit['signal'], lastLines }
  })
  return { pid, exited: ended, signal: signal => { child.kill(signal) } }
}

/** Explains errors of etcd that do not say what to do. */
const IN_PLAIN_WORDS: ReadonlyArray<readonly [RegExp, string]> = [
  [
    // etcd #19557; both ways were seen to work on 3.6.17.
    /too many learner members in cluster/,
    'After an upgrade from 3.5, this means that its database lists voters as learners, ' +
    'because etcd up to 3.5.19 did not save promotions there. ' +
    'To correct that, start it once with `--max-learners=9` after the --, and then without. ' +
    '`lockkeeper serve` takes no flags for etcd: there, run the newest etcd 3.5 again (LOCKKEEPER_ETCD_BINARY), ' +
    'restart each of the other members, then upgrade again'
  ]
]

/** Says how etcd ended and, in its own words, why. */
export function describeExit ({ code, signal, lastLines }: EtcdExit): string {
  const how = `etcd ended (${signal ?? `exit code ${code ?? '?'}`})`
  const why = findFatalMessage(lastLines)
  if (why === undefined) return [`${how}; its last output:`, ...lastLines.slice(-TOLD_LINES)].join('\n')
  const meanings = IN_PLAIN_WORDS.flatMap(([words, meaning]) => words.test(why) ? [meaning] : [])
  return [`${how}: ${why}`, ...meanings].join('. ')
}

/** The fatal message. etcd logs JSON (default since 3.5) or `date time C | package: words`; Go panics are neither. */
export function findFatalMessage (lines: readonly string[]): string | undefined {
  return lines.map(line => {
    const [, plain] = /^panic: (.*)/.exec(line) ?? / C \| [\w/]+: (.*)/.exec(line) ?? []
    if (plain !== undefined || !line.startsWith('{')) return plain
    try {
      const { level, msg, error } = JSON.parse(line) as { level?: string, msg?: string, error?: string }
      if (level !== 'fatal' && level !== 'panic') return undefined
      return [msg, error].filter(words => words !== undefined).join(': ')
    } catch {
      return undefined
    }
  }).find(words => words !== undefined)
}

/** @returns why etcd rejects these arguments, or undefined when it accepts them. Does not start a member. */
export function validateEtcdArgs (binary: string, args: readonly string[]): string | undefined {
  // etcd checks all flags before it prints its version (3.4 to 3.6).
  const { status, stdout, stderr, error } = spawnSync(binary, [...args, '--version'], {
    env: etcdEnvironment(),
    encoding: 'utf8',
    timeout: CHECK_TIMEOUT_MS
  })
  if (status === 0) return undefined
  const said = `${stderr}${stdout}`.split('\n').filter(line => line.trim() !== '')
  return error?.message ?? /"error":"([^"]*)"/.exec(said.at(-1) ?? '')?.[1] ?? said[0] ?? `exit code ${status ?? '?'}`
}

/** @returns the port that another program had taken, or undefined when etcd ended for another reason */
export function findConflictingPort ({ lastLines }: EtcdExit): string | undefined {
  return lastLines.map(line => /:(\d+): bind: address already in use/.exec(line)?.[1]).find(port => port !== undefined)
}

/**
 * The environment for etcd: only what it needs, so that no secret of ours reaches it, such as LOCKKEEPER_TOKEN. Every
 * ETCD_* variable would act as a flag, even ETCD_FORCE_NEW_CLUSTER, and an HTTPS_PROXY would get the traffic between
 * members.
 */
export function etcdEnvironment (env: NodeJS.ProcessEnv = process.env): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(env).filter(([name]) => FOR_ETCD.has(name)))
}

/**
 * Ends the etcd that a killed parent left behind on this data directory.
 * @returns the parent's process ID when it is still alive; its etcd is left running then
 */
export async function stopOrphan (pidFile: string, dataDir: string): Promise<number | undefined> {
  const [pid = NaN, owner = NaN] = readPids(pidFile)
  if (!isEtcdOn(pid, dataDir)) return undefined
  // An orphan has a new parent.
  if (parentOf(pid) === owner) return owner
  send(pid, 'SIGTERM')
  send(pid, 'SIGCONT') // A stopped process gets SIGTERM only when it continues.
  const limit = performance.now() + TERM_MS
  while (isEtcdOn(pid, dataDir)) {
    if (performance.now() > limit) send(pid, 'SIGKILL')
    await pause(LOOK_EVERY_MS)
  }
  return undefined
}

function readPids (pidFile: string): number[] {
  try {
    return readFileSync(pidFile, 'utf8').trim().split(' ').map(Number)
  } catch {
    return [] // No file, so no process was left behind.
  }
}

/** proc_pid_stat(5): pid (comm) state ppid … */
function statOf (pid: number): { readonly name: string, readonly state: string, readonly parent: number } | undefined {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
    const [, name = '', state = '', parent] = /^\d+ \((.*)\) (\w) (\d+)/s.exec(stat) ?? []
    return { name, state, parent: Number(parent) }
  } catch {
    return undefined
  }
}

function parentOf (pid: number): number | undefined {
  return statOf(pid)?.parent
}

/**
 * Process IDs are reused, so the command line decides. A process that is exiting has lost it already, but holds its
 * ports and locks until its last thread is gone (seen on a busy machine: "address already in use").
 */
function isEtcdOn (pid: number, dataDir: string): boolean {
  const stat = Number.isSafeInteger(pid) && pid > 1 ? statOf(pid) : undefined
  if (stat === undefined) return false
  try {
    const isDead = /[ZX]/.test(stat.state) && readdirSync(`/proc/${pid}/task`).length <= 1
    const args = readFileSync(`/proc/${pid}/cmdline`, 'utf8')
    return !isDead && (args.split('\0').includes(`--data-dir=${dataDir}`) || (args === '' && stat.name === 'etcd'))
  } catch {
    return false
  }
}

function send (pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal)
  } catch {
    // Already gone. Or we may not signal it, and the caller sees it live on.
  }
}
