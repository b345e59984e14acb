/** Interrupts a command among its changes to files. A random time would mostly fall into its start-up or its waits. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { text } from 'node:stream/consumers'
import { hasErrorCode } from '../../../src/lib/errors.ts'
import type { Random } from '../../tools/soak/random.ts'
import { COMMAND_ENV } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { watchFiles } from './files.ts'

const MOMENTS_PER_JOB = 5
const MAX_DELAY_MS = 200
/** The parts of a file name that differ between runs: random suffixes, times and IDs. */
const VARIABLE_PART = /[0-9a-f]{8,}|\d+/g

export interface Moment {
  /** The first of these changes starts the delay. There are several, because a rerun skips some of its steps. */
  readonly triggers: readonly string[]
  readonly delayMs: number
  /** `kill` ends only the command, and leaves the power on. */
  readonly fault: 'power cut' | 'power cut that keeps the journal' | 'kill'
}

export interface Outcome {
  /** Undefined if the command has exited before its moment. After a power cut, the machines are off. */
  readonly fault: Moment['fault'] | undefined
  /** Null if the command was still running at its moment. */
  readonly code: number | null
  readonly output: string
  /** The changes to files while the command ran, named alike in every run. */
  readonly changes: readonly string[]
}

/**
 * Chooses where a command and its reruns are interrupted. Each run gets further than the one before.
 * @param changes those of a run that was not interrupted
 */
export function chooseMoments (random: Random, changes: readonly string[]): Moment[] {
  const positions = Array.from({ length: MOMENTS_PER_JOB }, () => random.between(0, changes.length - 1))
  // A killed command leaves changes that are visible but not flushed. The rerun must not take them for finished work.
  const endsWithKill = random.oneIn(3)
  return positions.sort((a, b) => a - b).map((position, index) => ({
    triggers: changes.slice(position),
    delayMs: random.oneIn(4) ? random.between(1, MAX_DELAY_MS) : 0,
    fault: endsWithKill && index === MOMENTS_PER_JOB - 1
      ? 'kill'
      : random.pick(['power cut', 'power cut that keeps the journal'])
  }))
}

/**
 * Runs a command until it exits, or its moment has come.
 * @param machines are watched, and lose power together. The command runs on the first.
 */
export async function runUntil (machines: readonly Machine[], command: string, moment?: Moment): Promise<Outcome> {
  const changes: string[] = []
  let fault: Outcome['fault']
  let powerCut: Promise<unknown> | undefined
  let timer: NodeJS.Timeout | undefined

  function interrupt (): void {
    fault = moment?.fault
    // A machine's processes die only after its systemd has been scheduled, so the command would get further.
    killCommand(child.pid!)
    if (fault === 'kill') return
    const keepsJournal = fault === 'power cut that keeps the journal'
    powerCut = Promise.all(machines.map(async machine => machine.cutPower({ keepsJournal })))
  }
  const stopWatching = watchChanges(machines, change => {
    changes.push(change)
    if (moment?.triggers.includes(change) !== true) return
    stopWatching()
    if (moment.delayMs === 0) interrupt()
    else timer = setTimeout(interrupt, moment.delayMs)
  })

  const [program, ...args] = [...machines[0]!.enter(), 'setsid', 'sh', '-c', `cd; exec 2>&1; ${command}`]
  const child = spawn(program, args, { env: COMMAND_ENV, stdio: ['ignore', 'pipe', 'ignore'] })
  const output = text(child.stdout)
  const [code] = await once(child, 'exit') as [number | null]
  clearTimeout(timer)
  stopWatching()
  await powerCut
  return { fault, code, output: await output, changes }
}

/** Runs a command, cuts the power as soon as a file appears, and boots the machine. */
export async function cutWhenWritten (machine: Machine, command: string, path: string): Promise<void> {
  const moment = { triggers: [`host:${path} (1)`], delayMs: 0, fault: 'power cut that keeps the journal' } as const
  const { fault, output } = await runUntil([machine], command, moment)
  if (fault === undefined) throw new Error(`\`${command}\` has not written ${path}:\n${output}`)
  await machine.boot()
}

/**
 * Names each change after its machine, its file, and how often that file has changed so far.
 * @returns a function that stops watching
 */
function watchChanges (machines: readonly Machine[], onChange: (change: string) => void): () => void {
  const controller = new AbortController()
  const counts = new Map<string, number>()
  for (const [index, machine] of machines.entries()) {
    watchFiles(machine, controller.signal, path => {
      const file = `${index === 0 ? 'host' : 'target'}:${path.replace(VARIABLE_PART, '*')}`
      const count = (counts.get(file) ?? 0) + 1
      counts.set(file, count)
      onChange(`${file} (${count})`)
    })
  }
  return () => { controller.abort() }
}

/** Kills the process group of nsenter's child, unless that has just exited. */
function killCommand (nsenterPid: number): void {
  try {
    const pid = readFileSync(`/proc/${nsenterPid}/task/${nsenterPid}/children`, 'utf8')
    if (pid !== '') process.kill(-Number(pid), 'SIGKILL')
  } catch (error) {
    if (!hasErrorCode(error, 'ENOENT', 'ESRCH')) throw error
  }
}
