/** A temporary folder and processes for one half of the demo, all removed when it is over. */
import { setMaxListeners } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { spawnEtcd } from '../etcd/process/spawn.ts'
import type { EtcdExit, EtcdProcess } from '../etcd/process/spawn.ts'

export interface Stage {
  readonly folder: string
  /** The etcd to run. */
  readonly etcd: string
  /** Aborts when the stage closes. */
  readonly signal: AbortSignal
  /**
   * Runs a command until it ends.
   * @param endBy the signal that ends it when the stage closes: SIGTERM for one with a child of its own
   */
  readonly run: (
    name: string,
    command: readonly [string, ...string[]],
    endBy: 'SIGTERM' | 'SIGKILL'
  ) => Promise<EtcdExit>
  /** For work that goes on until the stage closes. If it fails before, the whole half fails. */
  readonly keepUp: (work: Promise<unknown>) => void
}

export async function onStage<T> (etcd: string, stopped: AbortSignal, play: (stage: Stage) => Promise<T>): Promise<T> {
  const closing = new AbortController()
  const signal = AbortSignal.any([stopped, closing.signal])
  // Every joiner adds several listeners, and Node warns of a leak from the eleventh on.
  setMaxListeners(0, signal)
  const folder = await mkdtemp(join(tmpdir(), 'lockkeeper-demo-'))
  const running = new Map<Promise<EtcdProcess>, NodeJS.Signals>()
  let failure: unknown
  const run: Stage['run'] = async (name, [binary, ...args], endBy) => {
    signal.throwIfAborted()
    // Also for Lockkeeper's own commands: what spawnEtcd starts dies with this process, however that ends.
    const starting = spawnEtcd({ binary, args, pidFile: join(folder, `${name}.pid`), onLine: () => undefined })
    running.set(starting, endBy)
    try {
      const end = await (await starting).exited
      signal.throwIfAborted()
      return end
    } finally {
      running.delete(starting)
    }
  }
  const keepUp: Stage['keepUp'] = work => {
    work.catch((error: unknown) => {
      failure ??= error
      closing.abort()
    })
  }
  try {
    return await play({ folder, etcd, signal, run, keepUp })
  } catch (error) {
    throw failure ?? error
  } finally {
    closing.abort()
    await Promise.allSettled([...running].map(async ([starting, endBy]) => {
      const child = await starting
      child.signal(endBy)
      await child.exited
    }))
    await rm(folder, { recursive: true, force: true })
  }
}
