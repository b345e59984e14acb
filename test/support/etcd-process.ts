/** Spawns a single etcd process for a test and captures its output. */
import { spawn } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import { existsSync } from 'node:fs'
import { etcdEnvironment } from '../../src/member/etcd/spawn.ts'

export interface ExitStatus {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
}

export interface EtcdProcess {
  readonly pid: number
  readonly running: boolean
  readonly exited: Promise<ExitStatus>
  ready: () => Promise<void>
  /** Terminates the process, even if it is frozen, and waits for it to exit. Idempotent. */
  terminate: (signal: 'SIGTERM' | 'SIGKILL') => Promise<ExitStatus>
  signal: (signal: NodeJS.Signals) => void
  log: () => string
  waitForLog: (pattern: RegExp) => Promise<string>
}

/** Thrown when etcd exits before writing the log line that a test is waiting for. */
export class UnexpectedExitError extends Error {
  readonly log: string

  constructor (exit: ExitStatus, log: string) {
    const lastLines = log.split('\n').slice(-15).join('\n')
    super(`etcd exited unexpectedly (${exit.signal ?? `code ${exit.code ?? '?'}`}). Last log lines:\n${lastLines}`)
    this.name = 'UnexpectedExitError'
    this.log = log
  }
}

/** All versions from 3.4 to 3.7 log this, as plain text or as JSON, once they serve clients. */
const READY_LOG = /ready to serve client requests/
const SETPRIV = ['/usr/bin/setpriv', '/bin/setpriv'].find(path => existsSync(path))

/**
 * Wraps a command so that the kernel kills it when this process dies. Uses SIGKILL, which also terminates a frozen
 * process. If setpriv is not installed, the command is returned unchanged and a crash leaves it running.
 */
export function withParentDeathSignal (file: string, args: readonly string[]): [file: string, ...args: string[]] {
  return SETPRIV === undefined ? [file, ...args] : [SETPRIV, '--pdeathsig', 'KILL', '--', file, ...args]
}

/** Starts an etcd process that is killed when this process dies. */
export function spawnEtcd (binary: string, args: readonly string[]): EtcdProcess {
  const [file, ...fileArgs] = withParentDeathSignal(binary, args)
  const child = spawn(file, fileArgs, { env: etcdEnvironment(), stdio: ['ignore', 'pipe', 'pipe'] })
  const { pid } = child
  if (pid === undefined) throw new Error(`cannot start ${file}`)

  const lines = new EventEmitter<{ line: [string], end: [] }>()
  lines.setMaxListeners(0)
  const chunks: string[] = []
  let partialLine = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (chunk: string) => {
      chunks.push(chunk)
      const parts = (partialLine + chunk).split('\n')
      partialLine = parts.pop() ?? ''
      for (const line of parts) lines.emit('line', line)
    })
  }

  let running = true
  // Unlike 'exit', 'close' fires only after all output has been read.
  const exited = once(child, 'close').then(([code, signal]): ExitStatus => {
    running = false
    lines.emit('end')
    return { code: code as ExitStatus['code'], signal: signal as ExitStatus['signal'] }
  })

  const log = (): string => chunks.join('')
  const waitForLog = (pattern: RegExp): Promise<string> => new Promise((resolve, reject) => {
    const existingLine = log().split('\n').find(line => pattern.test(line))
    if (existingLine !== undefined) { resolve(existingLine); return }
    const unsubscribe = (): void => { lines.off('line', onLine); lines.off('end', onEnd) }
    const onLine = (line: string): void => { if (pattern.test(line)) { unsubscribe(); resolve(line) } }
    const onEnd = (): void => {
      unsubscribe()
      void exited.then(exit => { reject(new UnexpectedExitError(exit, log())) })
    }
    if (!running) { onEnd(); return }
    lines.on('line', onLine)
    lines.on('end', onEnd)
  })

  return {
    pid,
    get running () { return running },
    exited,
    ready: async () => { await waitForLog(READY_LOG) },
    terminate: async signal => {
      if (running) {
        child.kill(signal)
        child.kill('SIGCONT') // A frozen process handles SIGTERM only after it resumes.
      }
      return await exited
    },
    signal: signal => { child.kill(signal) },
    log,
    waitForLog
  }
}
