/** The events that affect the whole site. Each has a round of its own. */
import { setTimeout as sleep } from 'node:timers/promises'
import { pollUntil } from '../../../src/lib/poll.ts'
import type { Machine } from '../../support/machines.ts'
import { COMMANDS } from './commands.ts'
import { cutPower, FAULTS } from './faults.ts'
import { nowMs } from './history.ts'
import { isInstalled } from './observe.ts'
import type { Random } from './random.ts'
import { listServiceWitnesses } from './rules.ts'
import { checkSlowness } from './slowness.ts'
import { Operator } from './testbed.ts'
import type { Testbed } from './testbed.ts'

/** Long enough for a cluster that has just started to serve for a minute, and to record that. */
const FORGET_TIMEOUT_MS = 90_000
/** Long enough for the hosts that have booted to exchange their notices. */
const MEETING_MS = 15_000

type SiteEvent = (testbed: Testbed, random: Random) => Promise<void>

export const SITE_EVENTS = {
  /** The spare is cut off, and its operator takes the cluster for lost. Then the spare is switched off. */
  async forgetSpare (testbed, random) {
    const spare = requireSpare(testbed)
    const operator = new Operator(testbed, 'command', 'forgetSpare')
    const flags = random.pick(['--assume-lost', '--force'])
    // Only the backup of a host with a server has the CA keys.
    const source = testbed.listServingHosts().find(host => isInstalled(host, 'lockkeeper'))
    if (source !== undefined) await COMMANDS.backUp(operator, source)
    const startMs = nowMs()
    const { heal } = await FAULTS.partition(spare)
    await operator.restore(spare, testbed.backups.at(-1)!, flags)
    const cut = await cutPower(spare, random)
    await heal()
    testbed.record('fault', 'partition', [spare], `then switched off: ${cut}`, startMs)
    // Until the cluster has served since the notice, the spare may rightly stop it.
    const hasWitness = await pollUntil(() => listServiceWitnesses(testbed.history).size > 0,
      { intervalMs: 1_000, timeoutMs: FORGET_TIMEOUT_MS })
    if (!hasWitness) {
      testbed.reportUnchecked('a stale notice keeps no cluster down', 'no cluster has served since the spare\'s notice')
    }
  },

  async bootSpare (testbed) {
    const startMs = nowMs()
    const spare = requireSpare(testbed)
    testbed.hosts.push(spare)
    await spare.boot()
    testbed.record('fault', 'bootSpare', [spare], '', startMs)
    await sleep(MEETING_MS)
  },

  /** When the power returns, every host boots at once, including a forgotten spare. */
  async sitePowerCut (testbed, random) {
    const startMs = nowMs()
    const { hosts, machines } = testbed
    const cuts = await Promise.all(machines.map(async host => cutPower(host, random)))
    await sleep(random.between(5_000, 15_000))
    hosts.push(...machines.filter(host => !hosts.includes(host)))
    await Promise.all(machines.map(async host => host.boot()))
    testbed.record('fault', 'sitePowerCut', machines, cuts.join(', '), startMs)
    await sleep(MEETING_MS)
  },

  slowDisks: async (testbed, random) => checkSlowness(testbed, 'slowDisk', random),
  starvedCpus: async (testbed, random) => checkSlowness(testbed, 'starvedCpu', random)
} satisfies Record<string, SiteEvent>

export type SiteEventName = keyof typeof SITE_EVENTS

function requireSpare ({ machines, hosts }: Testbed): Machine {
  const spare = machines.find(host => !hosts.includes(host))
  if (spare === undefined) throw new Error('the testbed has no spare')
  return spare
}
