/** One etcd process: its output, its exit, and the signals that tests send it. */
import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { EventEmitter, once } from 'node:events'
import { etcdEnvironment } from '../../src/etcd/process/spawn.ts'

export interface ExitStatus {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
}

export interface EtcdProcess {
  readonly pid: number
  readonly running: boolean
  readonly exited: Promise<ExitStatus>
  ready: () => Promise<void>
  /** Ends the process, frozen or not, and waits until it has exited. Does nothing when it has exited already. */
  terminate: (signal: 'SIGTERM' | 'SIGKILL') => Promise<ExitStatus>
  signal: (signal: NodeJS.Signals) => void
  log: () => string
  waitForLog: (pattern: RegExp) => Promise<string>
}

/** etcd exited before it logged the awaited line. */
export class UnexpectedExitError extends Error {
  readonly log: string

  constructor (exit: ExitStatus, log: string) {
    const lastLines = log.split('\n').slice(-15).join('\n')
    super(`etcd ended (${exit.signal ?? `code ${exit.code ?? '?'}`}); its last words:\n${lastLines}`)
    this.name = 'EtcdExited'
    this.log = log
  }
}

/** All versions from 3.4 to 3.7 log this, as plain text or as JSON, once they serve clients. */
const SERVES_CLIENTS = /ready to serve client requests/

/**
 * The command that runs `file` so that the kernel kills it when this process dies. Needs setpriv; without it a crash
 * leaves the process behind. SIGKILL, because it ends a frozen process too.
 */
export function withParentDeathSignal (file: string, args: readonly string[]): [file: string, ...args: string[]] {
  return SETPRIV === undefined ? [file, ...args] : [SETPRIV, '--pdeathsig', 'KILL', '--', file, ...args]
}

/** Starts etcd, which dies with this process. */
export function spawnEtcd (binary: string, args: readonly string[]): EtcdProcess {
  const [file, ...rest] = withParentDeathSignal(binary, args)
  const child = spawn(file, rest, { env: etcdEnvironment(), stdio: ['ignore', 'pipe', 'pipe'] })
  const { pid } = child
  if (pid === undefined) throw new Error(`cannot start ${file}`)

  const lines = new EventEmitter<{ line: [string], end: [] }>()
  lines.setMaxListeners(0)
  const chunks: string[] = []
  let unfinished = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (chunk: string) => {
      chunks.push(chunk)
      const parts = (unfinished + chunk).split('\n')
      unfinished = parts.pop() ?? ''
      for (const line of parts) lines.emit('line', line)
    })
  }

  let running = true
  // 'close' and not 'exit': only then has all of its output been read.
  const exited = once(child, 'close').then(([code, signal]): ExitStatus => {
    running = false
    lines.emit('end')
    return { code: code as ExitStatus['code'], signal: signal as ExitStatus['signal'] }
  })

  const log = (): string => chunks.join('')
  const logged = (pattern: RegExp): Promise<string> => new Promise((resolve, reject) => {
    const written = log().split('\n').find(line => pattern.test(line))
    if (written !== undefined) { resolve(written); return }
    const settle = (): void => { lines.off('line', look); lines.off('end', gone) }
    const look = (line: string): void => { if (pattern.test(line)) { settle(); resolve(line) } }
    const gone = (): void => { settle(); void exited.then(exit => { reject(new UnexpectedExitError(exit, log())) }) }
    if (!running) { gone(); return }
    lines.on('line', look)
    lines.on('end', gone)
  })

  return {
    pid,
    get running () { return running },
    exited,
    ready: async () => { await logged(SERVES_CLIENTS) },
    terminate: async signal => {
      if (running) {
        child.kill(signal)
        child.kill('SIGCONT') // A frozen process handles SIGTERM only once it continues.
      }
      return await exited
    },
    signal: signal => { child.kill(signal) },
    log,
    waitForLog: logged
  }
}

const SETPRIV = ['/usr/bin/setpriv', '/bin/setpriv'].find(path => existsSync(path))
