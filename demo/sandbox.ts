/** Manages the temporary directory and child processes of a demo scenario. */
import { setMaxListeners } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { spawnEtcd } from '../src/member/etcd/spawn.ts'
import type { EtcdExit, EtcdProcess } from '../src/member/etcd/spawn.ts'

export interface Sandbox {
  readonly directory: string
  readonly etcdBinary: string
  /** Aborts when the sandbox closes. */
  readonly signal: AbortSignal
  /**
   * Runs a command until it exits.
   * @param stopSignal sent when the sandbox closes. Use SIGTERM if the command has a child process to stop.
   */
  readonly run: (
    name: string,
    command: readonly [string, ...string[]],
    stopSignal: 'SIGTERM' | 'SIGKILL'
  ) => Promise<EtcdExit>
  /** Monitors a background task, and fails the scenario if the task rejects before the sandbox closes. */
  readonly supervise: (task: Promise<unknown>) => void
}

/** Runs `action` in a new sandbox, then stops the sandbox's processes and removes its directory. */
export async function withSandbox<T> (
  etcdBinary: string, parentSignal: AbortSignal, action: (sandbox: Sandbox) => Promise<T>
): Promise<T> {
  const shutdown = new AbortController()
  const signal = AbortSignal.any([parentSignal, shutdown.signal])
  // Each joiner adds several listeners, and Node warns about a leak if there are more than ten.
  setMaxListeners(0, signal)
  const directory = await mkdtemp(join(tmpdir(), 'lockkeeper-demo-'))
  const children = new Map<Promise<EtcdProcess>, NodeJS.Signals>()
  let backgroundError: unknown
  const run: Sandbox['run'] = async (name, [binary, ...args], stopSignal) => {
    signal.throwIfAborted()
    // Use spawnEtcd for lockkeeper commands too, because its children exit even if this process is killed.
    const spawned = spawnEtcd({ binary, args, pidFile: join(directory, `${name}.pid`), onLine: () => undefined })
    children.set(spawned, stopSignal)
    try {
      const exit = await (await spawned).exited
      signal.throwIfAborted()
      return exit
    } finally {
      children.delete(spawned)
    }
  }
  const supervise: Sandbox['supervise'] = task => {
    task.catch((error: unknown) => {
      backgroundError ??= error
      shutdown.abort()
    })
  }
  try {
    return await action({ directory, etcdBinary, signal, run, supervise })
  } catch (error) {
    throw backgroundError ?? error
  } finally {
    shutdown.abort()
    await Promise.allSettled([...children].map(async ([spawned, stopSignal]) => {
      const child = await spawned
      child.signal(stopSignal)
      await child.exited
    }))
    await rm(directory, { recursive: true, force: true })
  }
}
