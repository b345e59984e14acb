/** Carries out a plan, and checks the cluster after each round. */
import { setTimeout as sleep } from 'node:timers/promises'
import { errorMessage } from '../../src/lib/errors.ts'
import type { Machine } from '../support/machines.ts'
import { until } from '../support/until.ts'
import { COMMANDS } from './commands.ts'
import { checkDoctor } from './doctor.ts'
import { FAULTS, repairExecutable } from './faults.ts'
import { findMembers, nowMs } from './history.ts'
import { isInstalled, isStoppedByCommand, listReplicas, readHashes } from './observe.ts'
import type { Replica } from './observe.ts'
import type { Plan, PlannedCommand, PlannedFault } from './plan.ts'
import { repair } from './repair.ts'
import { canFormQuorum, checkPendingMembers, checkRestores, checkRevisions, listServiceWitnesses } from './rules.ts'
import { SITE_EVENTS } from './site.ts'
import { Operator } from './testbed.ts'
import type { Testbed } from './testbed.ts'
import { checkLinearizability } from './workload.ts'

/** The time in which a cluster whose majority has its data must serve again (I12). */
const RECOVERY_MS = 60_000

/** Runs the plan on a bootstrapped testbed. Stops at the first violation, which is recorded in its history. */
export async function runPlan (testbed: Testbed, { memberCount, rounds }: Plan): Promise<void> {
  const [first, ...others] = testbed.hosts as [Machine, ...Machine[]]
  const operator = new Operator(testbed, 'command', 'setUp')
  const options = { issuers: [first], flags: '--timeout=3m' }
  await Promise.all(others.slice(0, memberCount - 1).map(async host => operator.join(host, options)))
  await until('the first members serve', () => [...testbed.listServing().values()].flat().length === memberCount)
  await COMMANDS.backUp(operator, first)
  for (const { calmMs, faults, commands, siteEvent, isRepaired } of rounds) {
    await sleep(calmMs)
    const startMs = nowMs()
    if (siteEvent !== undefined) await SITE_EVENTS[siteEvent.name](testbed, siteEvent.random)
    await Promise.all([
      ...faults.map(async fault => inject(testbed, fault)),
      ...commands.map(async command => execute(testbed, command))
    ])
    await checkRecovery(testbed, startMs)
    if (testbed.violations.length > 0) break
    for (const host of testbed.hosts) {
      if (await repairExecutable(host)) testbed.record('remedy', 'repair', [host], 'replace the executable')
    }
    const diagnosis = await checkDoctor(testbed)
    await checkStaleNotices(testbed)
    if (isRepaired && testbed.violations.length === 0 && await repair(testbed, diagnosis)) await checkHashes(testbed)
    if (testbed.violations.length > 0) break
  }
  checkHistory(testbed)
}

async function inject (testbed: Testbed, fault: PlannedFault): Promise<void> {
  const { name, hosts: indexes, delayMs, durationMs, random } = fault
  await sleep(delayMs)
  await Promise.all(testbed.hosts.filter((_, index) => indexes.includes(index)).map(async host => {
    const startMs = nowMs()
    const injection = await FAULTS[name](host, random.fork(), testbed)
    if ('heal' in injection) {
      await sleep(durationMs)
      await injection.heal()
    }
    testbed.record('fault', name, [host], 'detail' in injection ? injection.detail : '', startMs)
  }))
}

async function execute (testbed: Testbed, { name, host, delayMs, random }: PlannedCommand): Promise<void> {
  await sleep(delayMs)
  await COMMANDS[name](new Operator(testbed, 'command', name), testbed.hosts[host] as Machine, random)
}

/**
 * Checks that a cluster serves again on every voter that has its data, if those are a majority.
 * @param sinceMs the start of the round. Clusters that had stopped by then are not expected back.
 */
async function checkRecovery (testbed: Testbed, sinceMs: number): Promise<void> {
  await checkServing(testbed, 'recovery', servingIds => {
    // If none serves, only the newest cluster is expected to, because it may have fenced the others.
    return servingIds.length > 0 ? servingIds : [...testbed.listServing(sinceMs - 1_000).keys()].slice(-1)
  })
}

/** Checks the same of a cluster that has served since every notice, even if another one serves in its place. */
async function checkStaleNotices (testbed: Testbed): Promise<void> {
  const witnesses = [...listServiceWitnesses(testbed.history)]
  await checkServing(testbed, 'a stale notice keeps no cluster down', (_servingIds, replicas) => {
    // Only a server can show its record to the other members.
    const servers = replicas.filter(({ host }) => isInstalled(host, 'lockkeeper'))
    return witnesses
      .filter(([id, names]) => servers.some(({ clusterId, host }) => clusterId === id && names.includes(host.name)))
      .map(([id]) => id)
  })
}

/** Waits until the expected clusters serve on the voters that have their data and may start, if those are a quorum. */
async function checkServing (
  testbed: Testbed, rule: string, listExpected: (servingIds: string[], replicas: readonly Replica[]) => string[]
): Promise<void> {
  const startMs = nowMs()
  await until('the members that have their data serve', async () => {
    await sleep(1_000)
    const serving = testbed.listServing(startMs)
    const replicas: Replica[] = []
    for (const replica of await listReplicas(testbed)) {
      if (!await isStoppedByCommand(testbed, replica.host)) replicas.push(replica)
    }
    for (const clusterId of listExpected([...serving.keys()], replicas)) {
      const members = findMembers(testbed.history.operations, clusterId)
      const voters = replicas.filter(it => members.some(({ id, isLearner }) => id === it.memberId && !isLearner))
      const down = voters.filter(({ host }) => serving.get(clusterId)?.includes(host) !== true)
      if (down.length === 0 || !canFormQuorum(members, voters.map(({ memberId }) => memberId))) continue
      throw new Error(`cluster ${clusterId} does not serve on ${down.map(({ host }) => host.name).join(', ')}`)
    }
    return true
  }, RECOVERY_MS).catch((error: unknown) => {
    testbed.reportViolation(rule, errorMessage((error as Error).cause))
  })
}

async function checkHashes (testbed: Testbed): Promise<void> {
  const hosts = [...testbed.listServing().values()].flat()
  const hashes = await until('the members have hashed the same revisions', async () => readHashes(hosts))
  if (new Set(hashes).size > 1) testbed.reportViolation('hashes agree', `the hashes are ${hashes.join(', ')}`)
}

function checkHistory (testbed: Testbed): void {
  const { history } = testbed
  const violationsByRule = {
    'durability': [...checkLinearizability(history.operations), ...checkRevisions(history.operations)],
    'only a command stops a serving cluster': checkRestores(history),
    'one pending member': checkPendingMembers(history.operations)
  }
  for (const [rule, violations] of Object.entries(violationsByRule)) {
    for (const detail of violations) testbed.reportViolation(rule, detail)
  }
}
