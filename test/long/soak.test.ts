/**
 * Runs random operator commands and faults against systemd hosts while clients read and write, and judges the result by
 * what the clients saw. docs/testing.md describes the checks. Requires root, systemd, iproute2, curl, strace,
 * Python and Go.
 *
 * SOAK_SEED is the first seed. Further seeds start until SOAK_MINUTES have passed. SOAK_PLAN=slow selects a short plan
 * with only the slow faults, and SOAK_EXECUTABLE another build to test.
 *
 * It checks these promises, and ends with test/tools/audit/. A check that a fault prevents prints UNCHECKED.
 * - Each key's history is linearizable, per cluster ID, and no revision goes back.
 * - No cluster that has served undisturbed for over a minute stops permanently, except by `fence` or `restore --force`.
 * - A cluster that has served since the last `restore` or `fence` serves after every round, if a majority has its data.
 * - A minute after a round, every voter that has its data serves, if those are a majority and no command stopped them.
 * - `doctor` exits with 0 only if one cluster serves and every member is healthy. It reports a split brain in both.
 * - While hosts are only slow, nothing reports lost quorum or a dead member, and no member is stopped or removed.
 * - A scripted operator repairs the cluster, and the members' hashes then agree. That operator also follows the
 *   runbooks and may use --force, so a pass does not show that `doctor`'s advice alone is enough.
 * - No member list has two members that do not vote yet.
 *
 * A seed takes 10 to 15 minutes, and SOAK_MINUTES is limited to two hours.
 */
import { execFileSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { decodeJoinToken } from '../../src/api/tokens/join-token.ts'
import { createPlan, createSlowPlan } from '../tools/soak/plan.ts'
import { runPlan } from '../tools/soak/run.ts'
import { Testbed } from '../tools/soak/testbed.ts'
import { drawTimeline, formatEvent, formatTimeline } from '../tools/soak/timeline.ts'
import { formatTotals } from '../tools/soak/totals.ts'
import type { Run } from '../tools/soak/totals.ts'
import { buildWorkload, checkLinearizability, falsifyRead } from '../tools/soak/workload.ts'
import { buildExecutable, EXECUTABLE, REPO_ROOT } from '../support/executable.ts'
import type { Machine } from '../support/machines.ts'

const FIRST_SEED = Number(process.env['SOAK_SEED'] ?? randomInt(1e6))
const MINUTES = Number(process.env['SOAK_MINUTES'] ?? 0)
const IS_SLOW_PLAN = process.env['SOAK_PLAN'] === 'slow'
const REPORTS_DIR = join(REPO_ROOT, 'coverage', 'soak')
const executable = process.env['SOAK_EXECUTABLE'] ?? EXECUTABLE

if (executable === EXECUTABLE) buildExecutable()
buildWorkload()

const deadlineMs = performance.now() + MINUTES * 60_000
const runs: Run[] = []
for (let seed = FIRST_SEED; seed === FIRST_SEED || performance.now() < deadlineMs; seed++) {
  await t.test(`seed ${seed}`, async t => {
    const plan = IS_SLOW_PLAN ? createSlowPlan(seed) : createPlan(seed)
    const testbed = await Testbed.boot(t, plan, executable)
    const { history, machines } = testbed
    const reportDir = join(REPORTS_DIR, String(seed))
    const replay = `${IS_SLOW_PLAN ? 'SOAK_PLAN=slow ' : ''}SOAK_SEED=${seed} npm run test:long soak`
    // Teardown runs in reverse order, so the hosts' disks still exist.
    t.teardown(() => {
      runs.push({ seed, hasPassed: t.passing(), history })
      writeReport(testbed, reportDir)
      if (!t.passing()) console.error(`${formatTimeline(history)}\nReplay: ${replay}`)
      console.error(`The timeline, the history and the journals are in ${reportDir}`)
    })
    await testbed.bootstrap(t)
    await runPlan(testbed, plan)

    t.comment(`checks that could not be made: ${testbed.unchecked.length}`)
    for (const event of testbed.unchecked) t.comment(formatEvent(event))
    t.same(testbed.violations.map(({ name, detail }) => `${name}: ${detail}`), [], 'no promise is broken')
    t.not(checkLinearizability(falsifyRead(history.operations)).length, 0, 'the checker rejects a falsified read')

    const hostSecrets = machines.flatMap(readHostSecrets)
    t.not(hostSecrets.length, 0, 'the hosts have secrets to look for')
    t.same(machines.filter(host => readJournal(host) === '').map(({ name }) => name), [], 'every host has a journal')
    const journals = machines.map(readJournal).join('\n')
    t.match(journals, 'Lockkeeper', 'the journals include the services')
    const secrets = [...testbed.tokens.flatMap(extractTokenSecrets), ...hostSecrets]
    t.notOk(secrets.some(secret => journals.includes(secret)), 'the journals contain no secrets')
  })
  const hasBooted = runs.at(-1)?.seed === seed
  if (!hasBooted) break
  writeFileSync(join(REPORTS_DIR, 'totals.txt'), `${formatTotals(runs)}\n`)
}
console.error(formatTotals(runs))

function writeReport ({ history, machines }: Testbed, directory: string): void {
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(directory, 'history.json'), JSON.stringify(history))
  writeFileSync(join(directory, 'timeline.txt'), formatTimeline(history))
  writeFileSync(join(directory, 'timeline.svg'), drawTimeline(history, machines.map(({ name }) => name)))
  for (const host of machines) writeFileSync(join(directory, `${host.name}.log`), readJournal(host))
}

/** Reads the host's journal. Its timestamps are from the same clock as those of the history. */
function readJournal ({ logDir }: Machine): string {
  if (!existsSync(logDir)) return ''
  const args = [`--directory=${logDir}`, '--quiet', '--all', '--output=short-monotonic']
  return execFileSync('journalctl', args, { encoding: 'utf8', maxBuffer: 1e9, stdio: 'pipe' })
}

/** Returns the join token and the bearer secret encoded in it. */
function extractTokenSecrets (joinToken: string): string[] {
  const decoded = decodeJoinToken(joinToken)
  if (!decoded.ok) throw new Error(decoded.message)
  return [joinToken, decoded.token.bearer.split('.')[1] as string]
}

/** Returns the host's member secret and the individual lines of its private keys. */
function readHostSecrets ({ diskDir }: Machine): string[] {
  const directory = join(diskDir, 'var/lib/etcd')
  if (!existsSync(directory)) return []
  const files = readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter(entry => entry.isFile() && /\.key$|^member\.json$/.test(entry.name))
  return files.map(({ parentPath, name }) => readFileSync(join(parentPath, name), 'utf8'))
    .flatMap(text => [...text.matchAll(/^([\w+/=]{40,})$|"secret": "(.+)"/gm)])
    .map(([, line, secret]) => line ?? secret ?? '')
}
