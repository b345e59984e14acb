/** Carries out a plan, and checks the cluster after each round. */
import { setTimeout as sleep } from 'node:timers/promises'
import { pollUntil } from '../../../src/lib/poll.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { prepareAudit, runAudit } from './audit.ts'
import { COMMANDS } from './commands.ts'
import { checkDoctor } from './doctor.ts'
import { FAULTS, repairExecutable } from './faults.ts'
import { findMembers, nowMs } from './history.ts'
import { isInstalled, isStoppedByCommand, listReplicas, readHashes } from './observe.ts'
import type { Replica } from './observe.ts'
import type { Plan, PlannedCommand, PlannedFault, Round } from './plan.ts'
import { repair } from './repair.ts'
import {
  checkClients, checkFailedSteps, checkPendingMembers, checkRestores, checkRevisions, listServiceWitnesses
} from './rules.ts'
import { SITE_EVENTS } from './site.ts'
import { Operator } from './testbed.ts'
import type { Testbed } from './testbed.ts'
import { judgeRecovery } from './verdicts.ts'
import type { Recovery } from './verdicts.ts'
import { checkLinearizability } from './workload.ts'

/** The time in which a cluster whose majority has its data must serve again. */
const RECOVERY_MS = 60_000
const POLL_INTERVAL_MS = 1_000
/** The rule that a run breaks if the test itself has failed. */
const RIG_RULE = 'the checks can be made'

/** Runs the plan on a bootstrapped testbed. Stops at the first violation, which is recorded in its history. */
export async function runPlan (testbed: Testbed, { memberCount, rounds }: Plan): Promise<void> {
  await setUp(testbed, memberCount)
  for (const round of rounds) {
    await runRound(testbed, round)
    if (testbed.violations.length > 0) break
  }
  if (testbed.violations.length === 0) await runAudit(testbed)
  checkHistory(testbed)
}

/** Joins the first members, and takes the backup that a restore can always fall back on. */
async function setUp (testbed: Testbed, memberCount: number): Promise<void> {
  const [first, ...others] = testbed.hosts as [Machine, ...Machine[]]
  const operator = new Operator(testbed, 'command', 'setUp')
  const options = { issuers: [first], flags: '--timeout=3m' }
  await Promise.all(others.slice(0, memberCount - 1).map(async host => operator.join(host, options)))
  await until('the first members serve', () => testbed.listServingHosts().length === memberCount)
  await prepareAudit(testbed, first)
  await COMMANDS.backUp(operator, first)
  if (testbed.backups[0]?.marker === undefined) throw new Error('the first backup has failed, or has no marker')
}

async function runRound (testbed: Testbed, { calmMs, faults, commands, siteEvent, isRepaired }: Round): Promise<void> {
  await sleep(calmMs)
  const startMs = nowMs()
  if (siteEvent !== undefined) await SITE_EVENTS[siteEvent.name](testbed, siteEvent.random)
  await Promise.all([
    ...faults.map(async fault => inject(testbed, fault)),
    ...commands.map(async command => execute(testbed, command))
  ])
  await checkRecovery(testbed, startMs)
  checkClientsRun(testbed)
  if (testbed.violations.length > 0) return

  for (const host of testbed.hosts) {
    if (await repairExecutable(host)) testbed.record('remedy', 'repair', [host], 'replace the executable')
  }
  const diagnosis = await checkDoctor(testbed)
  await checkStaleNotices(testbed)
  if (!isRepaired || testbed.violations.length > 0) return

  const isWhole = await repair(testbed, diagnosis)
  if (isWhole) await checkHashes(testbed)
}

function checkClientsRun (testbed: Testbed): void {
  const clients = testbed.machines.map(({ name }) => name)
  for (const detail of checkClients(testbed.history.operations, clients, nowMs())) {
    testbed.reportViolation(RIG_RULE, detail)
  }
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
    if (servingIds.length > 0) return servingIds
    // If none serves, only the newest cluster is expected to, because it may have fenced the others.
    const earlierIds = [...testbed.listServingNames(sinceMs - 1_000).keys()]
    return earlierIds.slice(-1)
  })
}

/** Checks the same of a cluster that has served since every notice, even if another one serves in its place. */
async function checkStaleNotices (testbed: Testbed): Promise<void> {
  const witnesses = [...listServiceWitnesses(testbed.history)]
  await checkServing(testbed, 'a stale notice keeps no cluster down', (_servingIds, replicas) => {
    // Only a server can show its record to the other members.
    const servers = replicas.filter(({ host }) => isInstalled(host, 'lockkeeper'))
    const hasServer = (id: string, names: readonly string[]): boolean =>
      servers.some(({ clusterId, host }) => clusterId === id && names.includes(host.name))
    return witnesses.filter(([id, names]) => hasServer(id, names)).map(([id]) => id)
  })
}

/** Selects the clusters that must serve, given those that do and the members that can start. */
type ListExpected = (servingIds: string[], replicas: readonly Replica[]) => string[]

/** Waits until the expected clusters serve on the voters that have their data and may start, if those are a quorum. */
async function checkServing (testbed: Testbed, rule: string, listExpected: ListExpected): Promise<void> {
  const startMs = nowMs()
  let recoveries = new Map<string, Recovery>()
  await sleep(POLL_INTERVAL_MS)
  await pollUntil(async () => {
    recoveries = await observeRecoveries(testbed, startMs, listExpected)
    return [...recoveries.values()].every(({ kind }) => kind === 'recovered' || kind === 'exempt')
  }, { intervalMs: POLL_INTERVAL_MS, timeoutMs: RECOVERY_MS })

  for (const [clusterId, recovery] of recoveries) {
    if (recovery.kind === 'down') {
      testbed.reportViolation(rule, `cluster ${clusterId} does not serve on ${recovery.hosts.join(', ')}`)
    } else if (recovery.kind === 'unknown') {
      testbed.reportUnchecked(rule, `no client has read the members of cluster ${clusterId}`)
    }
  }
}

/** Judges each expected cluster by what it has served since `sinceMs`. */
async function observeRecoveries (
  testbed: Testbed, sinceMs: number, listExpected: ListExpected
): Promise<Map<string, Recovery>> {
  const serving = testbed.listServingNames(sinceMs)
  const replicas: Replica[] = []
  for (const replica of await listReplicas(testbed)) {
    if (!await isStoppedByCommand(testbed, replica.host)) replicas.push(replica)
  }
  const startable = replicas.map(({ memberId, host }) => ({ memberId, host: host.name }))
  const recoveries = new Map<string, Recovery>()
  for (const clusterId of listExpected([...serving.keys()], replicas)) {
    const members = findMembers(testbed.history.operations, clusterId)
    const servingHosts = [...serving.get(clusterId) ?? []]
    recoveries.set(clusterId, judgeRecovery({ members, startable, servingHosts }))
  }
  return recoveries
}

async function checkHashes (testbed: Testbed): Promise<void> {
  const hosts = testbed.listServingHosts()
  const hashes = await until('the members have hashed the same revisions', async () => readHashes(hosts))
  if (new Set(hashes).size > 1) testbed.reportViolation('hashes agree', `the hashes are ${hashes.join(', ')}`)
}

function checkHistory (testbed: Testbed): void {
  const { history } = testbed
  const violationsByRule = {
    'durability': [...checkLinearizability(history.operations), ...checkRevisions(history.operations)],
    'only a command stops a serving cluster': checkRestores(history),
    'one pending member': checkPendingMembers(history.operations),
    [RIG_RULE]: checkFailedSteps(testbed.failedSteps, history.events)
  }
  for (const [rule, violations] of Object.entries(violationsByRule)) {
    for (const detail of violations) testbed.reportViolation(rule, detail)
  }
}
