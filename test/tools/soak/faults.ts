/** The faults that a soak run injects. */
import { execFile } from 'node:child_process'
import { lstatSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import type { Machine } from '../../support/machines.ts'
import type { Random } from './random.ts'
import { SLOW_FAULTS } from './slow-faults.ts'
import type { Testbed } from './testbed.ts'

const PROGRAM = '/usr/local/bin/lockkeeper'

/** A fault in effect. */
interface Injection {
  readonly detail?: string
  readonly heal?: () => Promise<unknown>
}

type Fault = (host: Machine, random: Random, testbed: Testbed) => Promise<Injection>

/** Each function injects its fault on one host. */
export const FAULTS = {
  ...SLOW_FAULTS,

  async kill (host, random) {
    const unit = random.pick(['etcd', 'lockkeeper'])
    return { detail: await attempt(host, `systemctl kill --signal=KILL ${unit}`, unit) }
  },

  async freeze (host, random) {
    const units = random.pick(['etcd', 'lockkeeper', 'etcd lockkeeper'])
    const detail = await attempt(host, `systemctl kill --signal=STOP ${units}`, units)
    return { detail, heal: async () => host.mustRun('kill -CONT -1') }
  },

  async powerCut (host, random) {
    return { detail: await cutPower(host, random), heal: host.boot }
  },

  /** The host is reinstalled. */
  async wipedDisk (host, _random, testbed) {
    await host.wipe()
    return {
      async heal () {
        await host.boot()
        await testbed.provision(host)
      }
    }
  },

  /** The host keeps its services, but loses the volume with etcd's data. */
  async lostData (host, random) {
    const detail = await cutPower(host, random)
    await rm(join(host.diskDir, 'var/lib/etcd'), { recursive: true, force: true })
    return { detail, heal: host.boot }
  },

  /** Allocates all free space to a file that the host cannot see. That takes less memory than writing it. */
  async fullDisk (host) {
    const filler = join(dirname(host.diskDir), 'filler')
    await shell(`touch "$0"
      for step in 256M 16M 1M 64K 4K; do
        while error=$(LC_ALL=C fallocate --offset "$(stat --format=%s "$0")" --length $step "$0" 2>&1); do :; done
      done
      echo "$error" | grep 'No space left'`, filler)
    return { heal: async () => rm(filler) }
  },

  async partition (host) {
    return { heal: await dropPackets(host, ['']) }
  },

  /** A firewall lets connections through in only one direction. */
  async oneWayPartition (host, random) {
    const [direction, field] = random.pick([['inbound', 'dport'], ['outbound', 'sport']] as const)
    const heal = await dropPackets(host, [2379, 2380, 9443].map(port => `ipproto tcp ${field} ${port}`))
    return { detail: `no ${direction} connections`, heal }
  },

  async latency (host, random) {
    const roundTripMs = random.pick([100, 400, 1_500])
    return { detail: `${roundTripMs} ms`, heal: await host.addLatency(roundTripMs) }
  },

  /** The host boots with only a second interface and its default route, and gets its own address later. */
  async lateAddress (host, random) {
    const setAddress = async (address: string): Promise<unknown> =>
      host.exec(['sh', '-c', `ip address flush dev eth0 && ip address add ${address}/24 dev eth0`])
    const detail = await cutPower(host, random)
    await setAddress(host.address.replace('10.98.0.', '198.51.100.'))
    await host.exec(['ip', 'route', 'add', 'default', 'via', '198.51.100.254'])
    await host.boot()
    return { detail, heal: async () => setAddress(host.address) }
  },

  /** The host reboots after a failed upgrade. Only {@link repairExecutable} undoes the damage. */
  async damagedExecutable (host, random) {
    const [damage, source] = random.pick([
      ['truncated', 'head -c 50000000 root/lockkeeper'],
      ['empty', 'true'],
      ['hanging', 'printf "#!/bin/sh\\nexec sleep 1000\\n"']
    ] as const)
    const cut = await cutPower(host, random)
    // On a running host, the damage would need a flush, which would also flush the host's other changes.
    const program = join(host.diskDir, PROGRAM)
    const hasProgram = lstatSync(program, { throwIfNoEntry: false })?.isFile() === true
    if (hasProgram) await shell(`cd "$0"; rm "$1"; ${source} > "$1"; chmod 755 "$1"`, host.diskDir, program)
    await host.boot()
    return { detail: `${damage}${hasProgram ? '' : ' (missed: not installed)'}, ${cut}` }
  }
} satisfies Record<string, Fault>

export type FaultName = keyof typeof FAULTS

/** Cuts the power in one of the two ways, and returns a description of it. */
export async function cutPower (host: Machine, random: Random): Promise<string> {
  const keepsJournal = random.oneIn(2)
  await host.cutPower({ keepsJournal })
  return `${host.fileSystem} ${keepsJournal ? 'commits' : 'does not commit'} its journal`
}

/** Runs a script outside the hosts. Its arguments start at `$0`. */
async function shell (script: string, ...args: readonly string[]): Promise<void> {
  await promisify(execFile)('sh', ['-ec', script, ...args])
}

/** Injects a fault that misses if the host lacks its target. Returns `detail`, with the error if it missed. */
async function attempt (host: Machine, command: string, detail: string): Promise<string> {
  const { code, output } = await host.run(command)
  return code === 0 ? detail : `${detail} (missed: ${output.trim()})`
}

/** Silently drops the incoming packets that match a selector of `ip rule`. Returns a function that ends that. */
async function dropPackets (host: Machine, selectors: readonly string[]): Promise<() => Promise<unknown>> {
  const change = async (verb: string): Promise<unknown> => host.exec(
    ['sh', '-ec', selectors.map(selector => `ip rule ${verb} iif eth0 ${selector} pref 10 blackhole`).join('\n')])
  await change('add')
  return async () => change('delete')
}

/** Replaces a damaged executable, and restarts the services that ran it. Returns false if it was intact. */
export async function repairExecutable (host: Machine): Promise<boolean> {
  const isDamaged = await host.check(`test -e ${PROGRAM} && ! cmp -s lockkeeper ${PROGRAM}`)
  if (!isDamaged) return false
  await host.mustRun(`rm ${PROGRAM} && cp lockkeeper ${PROGRAM}`)
  await host.flush(PROGRAM)
  // Either may find nothing to act on: not every host has both services, and not every damage hangs.
  await host.run('systemctl try-restart --no-block lockkeeper lockkeeper-sync; pkill -x sleep')
  return true
}
