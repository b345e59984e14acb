/** Child processes that contend for a directory's lock. */
import { spawn } from 'node:child_process'
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { buildSync } from 'esbuild'
import type { Test } from 'tap'

/** Runs the command on each line of its input, and prints the result. */
const PROGRAM = `
  import cluster from 'node:cluster'
  import { createInterface } from 'node:readline'
  import * as locks from './directory-lock.ts'
  let release
  const commands = {
    lock: async directory => (release = await locks.tryLock(directory, 'owner')) !== undefined,
    lockIfPossible: async directory => {
      release = await locks.tryLockDirectory(directory).catch(() => undefined)
      return release !== undefined
    },
    isLocked: locks.isLocked,
    release: () => release?.() ?? true,
    setuid: uid => process.setuid(Number(uid)) ?? true
  }
  if (process.env.FORK && cluster.isPrimary) {
    // The worker inherits --eval and the standard streams, and exits with this process.
    cluster.setupPrimary({ exec: 'worker' })
    cluster.fork()
  } else {
    createInterface({ input: process.stdin }).on('line', async line => {
      const [command, argument] = JSON.parse(line)
      console.log(await commands[command](argument))
    })
  }`

type Command = 'lock' | 'lockIfPossible' | 'isLocked' | 'release' | 'setuid'

export interface Contender {
  readonly child: ChildProcess
  readonly run: (command: Command, argument?: string) => Promise<boolean>
  readonly kill: () => Promise<void>
}

/** Bundled, because a TypeScript loader would triple the start time of each process. */
let script: string | undefined

/** @param wrapper a command that executes the process, such as `unshare --net` */
export function startContender (t: Test, wrapper: readonly string[] = [], { isClusterWorker = false } = {}): Contender {
  const stdin = { contents: PROGRAM, resolveDir: join(import.meta.dirname, '../../src/lib') }
  script ??= buildSync({ stdin, bundle: true, platform: 'node', write: false }).outputFiles[0]!.text
  const [command, ...args] = [...wrapper, process.execPath, '--eval', script]
  const env = { PATH: process.env['PATH'], FORK: isClusterWorker ? 'yes' : '' }
  const child = spawn(command, args, { stdio: ['pipe', 'pipe', 'inherit'], env })
  const exited = once(child, 'exit')
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]()
  async function kill (): Promise<void> {
    child.kill('SIGKILL')
    await exited
  }
  t.teardown(kill)
  return {
    child,
    kill,
    async run (...request) {
      child.stdin.write(`${JSON.stringify(request)}\n`)
      return JSON.parse(String((await lines.next()).value)) as boolean
    }
  }
}
