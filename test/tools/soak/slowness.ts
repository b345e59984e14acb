/** Makes members of a whole cluster slow while nothing else happens, and checks that none is taken for dead. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { nowMs } from './history.ts'
import { listDefects, readSettings } from './observe.ts'
import type { Random } from './random.ts'
import { listRemovedMembers } from './rules.ts'
import { SLOW_FAULTS } from './slow-faults.ts'
import type { SlowFaultName } from './slow-faults.ts'
import { Operator } from './testbed.ts'
import type { Testbed } from './testbed.ts'
import { judgeSlowDiagnosis } from './verdicts.ts'
import type { Diagnostic } from './verdicts.ts'

const RULE = 'slow is not dead'
/** The time for which the hosts are slow before the first command, and after the last. */
const MARGIN_MS = 12_000
/** By default, a server removes no member, however dead it seems. */
const EAGER_CLEANUP = { 'dead-member-timeout': '10s', 'min-voters': '1' }

/** Slows down some or all members, and runs `status` and `doctor` on a slow one and on a random one. */
export async function checkSlowness (testbed: Testbed, fault: SlowFaultName, random: Random): Promise<void> {
  const defects = await listDefects(testbed)
  if (defects.length > 0) {
    testbed.reportUnchecked(RULE, `the cluster is not whole: ${defects.join(', ')}`)
    return
  }
  const members = random.shuffle(testbed.listServingHosts())
  const slowHosts = members.slice(0, random.between(1, members.length))
  const isMild = slowHosts.length >= members.length / 2
  const operatorHosts = new Set([random.pick(slowHosts), random.pick(members)])
  const initialPids = await Promise.all(members.map(readEtcdPid))
  const restoreSettings = await enableCleanup(random.pick(members))

  const startMs = nowMs()
  const injections = await Promise.all(slowHosts.map(async host =>
    ({ host, ...await SLOW_FAULTS[fault](host, random.fork(), testbed, { isMild }) })))
  await sleep(MARGIN_MS)
  const diagnostics = await Promise.all([...operatorHosts].map(async host => diagnose(testbed, host)))
  await sleep(MARGIN_MS)
  await Promise.all(injections.map(async ({ host, detail, heal }) => {
    await heal()
    testbed.record('fault', fault, [host], detail, startMs)
  }))

  for (const diagnostic of diagnostics.flat()) reportVerdict(testbed, diagnostic)
  for (const name of listRemovedMembers(testbed.history.operations, startMs)) {
    testbed.reportViolation(RULE, `the member ${name} was removed`)
  }
  for (const [index, host] of members.entries()) {
    if (await readEtcdPid(host) !== initialPids[index]) testbed.reportViolation(RULE, `etcd stopped on ${host.name}`)
  }
  if (testbed.violations.length === 0) await restoreSettings()
}

/** Makes the servers remove a member soon after they take it for dead. Returns a function that undoes that. */
async function enableCleanup (host: Machine): Promise<() => Promise<void>> {
  const previous = await readSettings(host)
  const change = async (name: string, value: string | undefined): Promise<unknown> =>
    host.mustRun(`./lockkeeper settings ${value === undefined ? `unset ${name}` : `set ${name}=${value}`}`)
  for (const [name, value] of Object.entries(EAGER_CLEANUP)) await change(name, value)
  return async () => {
    for (const name of Object.keys(EAGER_CLEANUP)) {
      await until(`${name} is reset`, async () => change(name, previous[name]))
    }
  }
}

async function readEtcdPid (host: Machine): Promise<string> {
  return host.mustRun('systemctl show --value --property=MainPID etcd')
}

async function diagnose (testbed: Testbed, host: Machine): Promise<Diagnostic[]> {
  const operator = new Operator(testbed, 'command', 'diagnose')
  const diagnostics: Diagnostic[] = []
  for (const command of ['status', 'doctor']) {
    const startMs = nowMs()
    const { output } = await operator.run(host, `lockkeeper ${command} --json`)
    diagnostics.push({ command, host: host.name, output, startMs, endMs: nowMs() })
  }
  return diagnostics
}

function reportVerdict (testbed: Testbed, diagnostic: Diagnostic): void {
  const verdict = judgeSlowDiagnosis(diagnostic, testbed.history.operations)
  const subject = `\`${diagnostic.command}\` on ${diagnostic.host}`
  if (verdict.kind === 'broken') testbed.reportViolation(RULE, `${subject} ${verdict.claims.join(', and ')}`)
  else if (verdict.kind === 'unknown') testbed.reportUnchecked(RULE, `${subject}: ${verdict.message}`)
}
