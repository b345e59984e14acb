/**
 * Cuts the power during commands, and as soon as they have succeeded. docs/testing.md describes the checks.
 *
 * POWER_LOSS_SEED replays the choices of a run, but not its exact timing. POWER_LOSS_CUTS is the least number of cuts
 * that interrupt the commands of each file.
 *
 * After each cut, `doctor` must pass or name a command. A cut just after exit code 0 must change nothing. K0S_BINARY
 * adds real k0s. A test must not flush between a command and a cut, because any fsync commits the journal of the whole
 * disk.
 */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { basename } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { Random } from '../../tools/soak/random.ts'
import { buildExecutable } from '../../support/executable.ts'
import type { Machine } from '../../support/machines.ts'
import { consultDoctor, followDoctor } from './doctor.ts'
import { compareListings, listFiles, listTemporaryFiles } from './files.ts'
import { chooseMoments, runUntil } from './moments.ts'
import type { Moment, Outcome } from './moments.ts'

const SEED = Number(process.env['POWER_LOSS_SEED'] ?? randomInt(1e6))
const MIN_CUTS = Number(process.env['POWER_LOSS_CUTS'] ?? 18)
/** A remedy often finishes the job, which leaves the rerun untested. So most are only read. */
const FOLLOW_DOCTOR_ONE_IN = 4

/** One task of an operator, who repeats the command until it succeeds. */
export interface Job {
  /** The cuts are counted under this name. */
  readonly name: string
  readonly host: Machine
  readonly command: string
  /** Other machines that the command changes. They lose power together with the host. */
  readonly targets?: readonly Machine[]
  /** Checks what must hold after every cut. Without it, the power is cut only after the command has succeeded. */
  readonly checkInterrupted?: () => Promise<void>
  /** Checks what the command has reported, after the power cut that follows its success. */
  readonly checkFinished?: () => Promise<void>
  /**
   * Matches how the rerun of a destructive command refuses to replace what an interrupted run has created. The first
   * group is the command that finishes the job instead, unless nothing is left to do.
   */
  readonly refusal?: RegExp
  /** Whether the host's peers are down, so that its member has no quorum. */
  readonly lacksQuorum?: boolean
  /** A join token, for the remedies that need one. */
  readonly token?: string
  /** Matches the files that a service changes in response to the command, which may happen during the last cut. */
  readonly laterChanges?: RegExp
}

interface Tally {
  /** What the first job has changed. */
  changes?: readonly string[]
  readonly isInterruptible: boolean
  cutsDuring: number
  cutsAfter: number
}

/** Defines the test of a file. A failure prints its history, the machines' state and a replay command. */
export function testPowerLoss (name: string, body: (t: Test, cuts: PowerCuts) => Promise<void>): void {
  const file = basename(process.argv[1]!, '.test.ts')
  const replay = `POWER_LOSS_SEED=${SEED} POWER_LOSS_CUTS=${MIN_CUTS} npm run test:long power-loss/${file}`
  buildExecutable()
  t.test(`${name}, with seed ${SEED}`, async t => {
    const cuts = new PowerCuts(t, new Random(`${SEED} ${file}`))
    try {
      await body(t, cuts)
    } catch (error) {
      console.error(`${cuts.describeLastJob()}\nReplay: ${replay}`)
      throw error
    } finally {
      console.error(`Power cuts with seed ${SEED}:\n${cuts.formatTotals()}`)
    }
  })
}

/** Runs the jobs of one file, and counts their power cuts. */
export class PowerCuts {
  readonly random: Random
  readonly #t: Test
  readonly #tallies = new Map<string, Tally>()
  #machines: readonly Machine[] = []
  #history: string[] = []

  constructor (t: Test, random: Random) {
    this.#t = t
    this.random = random
  }

  /** Whether there have been too few cuts, or some command has not been interrupted yet. */
  get areDue (): boolean {
    const counts = [...this.#tallies.values()].filter(tally => tally.isInterruptible).map(tally => tally.cutsDuring)
    return counts.includes(0) || counts.reduce((sum, count) => sum + count, 0) < MIN_CUTS
  }

  /** Interrupts the command a few times, lets it finish, and cuts the power once more. Returns its last output. */
  async run (job: Job): Promise<string> {
    this.#machines = [job.host, ...job.targets ?? []]
    this.#history = [`${job.name} on ${job.host.name}: ${job.command}`]
    const random = this.random.fork()
    const tally = this.#ensureTally(job)
    // The first job of each command is not interrupted. It records the changes, among which the later ones choose.
    const moments = tally.isInterruptible && tally.changes !== undefined ? chooseMoments(random, tally.changes) : []

    let leftovers: string[][] = []
    let interruptions = 0
    let outcome = await this.#attempt(job.command, moments[0])
    while (outcome.fault !== undefined) {
      leftovers = this.#machines.map(listFiles).map(listTemporaryFiles)
      if (outcome.fault !== 'kill') {
        await this.#checkAfterCut(job, random)
        const wasRunning = outcome.code === null
        if (wasRunning) tally.cutsDuring++
      }
      interruptions++
      outcome = await this.#attempt(job.command, moments[interruptions])
    }
    if (interruptions > 0 && outcome.code !== 0) await this.#followRefusal(job, outcome)
    else assertSucceeded(job, outcome)
    tally.changes ??= outcome.changes

    await this.#cutAfterExit(job, random.oneIn(2), leftovers)
    await job.checkFinished?.()
    tally.cutsAfter++
    this.#t.pass(`${job.name} on ${job.host.fileSystem}, after ${interruptions} interruptions`)
    return outcome.output
  }

  #ensureTally ({ name, checkInterrupted }: Job): Tally {
    const isInterruptible = checkInterrupted !== undefined
    const tally = this.#tallies.get(name) ?? { isInterruptible, cutsDuring: 0, cutsAfter: 0 }
    this.#tallies.set(name, tally)
    return tally
  }

  async #attempt (command: string, moment?: Moment): Promise<Outcome> {
    const outcome = await runUntil(this.#machines, command, moment)
    const { fault, code, changes, output } = outcome
    const ending = fault === undefined ? `exit code ${code}` : `${fault}, ${moment?.delayMs} ms after ${changes.at(-1)}`
    this.#log(`${ending}\n${output}`)
    return outcome
  }

  async #checkAfterCut (job: Job, random: Random): Promise<void> {
    await this.#boot()
    await job.checkInterrupted?.()
    const checkDoctor = random.oneIn(FOLLOW_DOCTOR_ONE_IN) ? followDoctor : consultDoctor
    await checkDoctor(job, text => { this.#log(text) })
  }

  async #followRefusal (job: Job, { output }: Outcome): Promise<void> {
    const [, remedy] = job.refusal?.exec(output) ?? assert.fail(`the rerun of ${job.name} has failed: ${output}`)
    if (remedy !== undefined) assertSucceeded(job, await this.#attempt(remedy))
  }

  /** @param leftovers for each machine, the temporary files that the last interruption has left */
  async #cutAfterExit ({ laterChanges }: Job, keepsJournal: boolean, leftovers: readonly string[][]): Promise<void> {
    const listings = this.#machines.map(listFiles)
    await Promise.all(this.#machines.map(async machine => machine.cutPower({ keepsJournal })))
    this.#log(`power cut after the exit${keepsJournal ? ', which keeps the journal' : ''}`)
    for (const [index, machine] of this.#machines.entries()) {
      const listing = listings[index]!
      const lost = compareListings(listing, listFiles(machine)).filter(change => laterChanges?.test(change) !== true)
      assert.deepEqual(lost, [], `${machine.name} has lost changes`)
      const remaining = leftovers[index]?.filter(path => listing.has(path)) ?? []
      assert.deepEqual(remaining, [], `${machine.name} has kept temporary files`)
    }
    await this.#boot()
  }

  async #boot (): Promise<void> {
    await Promise.all(this.#machines.map(async machine => machine.boot()))
  }

  #log (text: string): void {
    this.#history.push(`${new Date().toISOString()} ${text}`)
  }

  formatTotals (): string {
    const lines = [...this.#tallies].map(([name, { cutsDuring, cutsAfter }]) =>
      `  ${name}: ${cutsDuring} during the command, ${cutsAfter} after its exit`)
    return lines.join('\n')
  }

  describeLastJob (): string {
    const sections = [...this.#history]
    for (const machine of this.#machines) {
      const files = [...listFiles(machine)].map(([path, description]) => `${path} ${description}`)
      sections.push(`Files of ${machine.name} (${machine.fileSystem}):`, ...files, 'Its journal:', readJournal(machine))
    }
    return sections.join('\n')
  }
}

function assertSucceeded ({ name }: Job, { code, output }: Outcome): void {
  assert(code === 0, `${name} has failed: ${output}`)
}

function readJournal (machine: Machine): string {
  const args = [`--directory=${machine.logDir}`, '--lines=150', '--output=short-iso-precise']
  return spawnSync('journalctl', args, { encoding: 'utf8' }).stdout
}
