/**
 * The faults that make a host slow, but stop nothing. Their helpers are transient units of the host, so they end with
 * a power cut, and with the test. Requires strace.
 */
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { nowMs } from './history.ts'
import type { Random } from './random.ts'
import type { Testbed } from './testbed.ts'

/** The rule that is left unchecked if a fault may have had no effect. */
const EFFECT_RULE = 'a fault takes effect'
const TRACE_FILE = '/run/slow-disk.log'
/** Prints the PIDs of systemd, whose future services a tracer follows, and of the services that are running. */
const LIST_PIDS = 'echo 1; cat /sys/fs/cgroup/system.slice/etcd.service/cgroup.procs ' +
  '/sys/fs/cgroup/system.slice/lockkeeper*.service/cgroup.procs 2> /dev/null'
/** With these on a majority, a write still takes less than the clients' timeout. */
const MILD_DELAYS_MS = [100, 400, 400]
const DELAYS_MS = [400, 1_500]
/** The part of one core that a starved host gets. */
const CPU_SHARE = 0.1
const START_TIMEOUT_MS = 20_000

/** `isMild` asks for a fault that lets writes succeed even if it is on a majority. */
type SlowFault = (host: Machine, random: Random, testbed: Testbed, options?: { readonly isMild?: boolean }) =>
Promise<{ readonly detail: string, readonly heal: () => Promise<void> }>

export const SLOW_FAULTS = {
  /** Delays every `fsync` and `fdatasync` of the host's services, including those that start later. */
  async slowDisk (host, random, testbed, { isMild = false } = {}) {
    const delayMs = random.pick(isMild ? MILD_DELAYS_MS : DELAYS_MS)
    const strace = `strace -f -qq -o ${TRACE_FILE} -e signal=none -e trace=fsync,fdatasync ` +
      `-e inject=fsync,fdatasync:delay_exit=${delayMs * 1_000} -p "$(${LIST_PIDS})"`
    await until(`strace has attached to the services of ${host.name}`, async () => {
      if (await isTraced(host)) return true
      // A service that starts between the listing and the attachment is missed, so this may take another attempt.
      await host.mustRun(`systemctl stop slow-disk; ${startUnit('slow-disk', strace)} && sleep 0.5`)
      return isTraced(host)
    }, START_TIMEOUT_MS)
    return {
      detail: `${delayMs} ms per sync`,
      heal: async () => {
        const hasLasted = await isTraced(host)
        await stopUnit(host, 'slow-disk')
        const hasDelayed = (await host.run(`grep --quiet DELAYED ${TRACE_FILE}`)).code === 0
        if (!hasLasted) testbed.reportFailedStep(EFFECT_RULE, host, 'its disk did not stay slow', nowMs())
        else if (!hasDelayed) testbed.reportUnchecked(EFFECT_RULE, `no service on ${host.name} synced its slow disk`)
      }
    }
  },

  /** Gives the host's services and commands one CPU quota. A busy loop competes for it, and can burn no more. */
  async starvedCpu (host, random) {
    const { cpuGroup, name } = host
    if (cpuGroup === undefined) throw new Error(`${name} has no CPU group`)
    // The longer the period, the longer the host stalls once its quota has run out.
    const periodMs = random.pick([100, 500, 1_000])
    const quotaMs = periodMs * CPU_SHARE
    const initialCount = await cpuGroup.countThrottledPeriods()
    await host.mustRun(startUnit('busy-loop', 'sh -c "while :; do :; done"'))
    await cpuGroup.limit(quotaMs, periodMs)
    await until(`${name} is throttled`, async () => await cpuGroup.countThrottledPeriods() > initialCount,
      START_TIMEOUT_MS)
    return {
      detail: `${quotaMs} ms in every ${periodMs} ms`,
      heal: async () => {
        await cpuGroup.unlimit()
        await stopUnit(host, 'busy-loop')
      }
    }
  }
} satisfies Record<string, SlowFault>

export type SlowFaultName = keyof typeof SLOW_FAULTS

/** Returns the command that starts a transient unit. */
function startUnit (unit: string, command: string): string {
  // strace can hang while it detaches, which freezes the host's services until it is killed.
  return `systemd-run --quiet --collect --property=TimeoutStopSec=2s --unit=${unit} ${command}`
}

/** Stops a transient unit, unless it has ended already or the host is off. */
async function stopUnit (host: Machine, unit: string): Promise<void> {
  const { output } = await host.run(`systemctl stop ${unit}`)
  const isRunning = (await host.run(`systemctl is-active ${unit}`)).code === 0
  if (isRunning) throw new Error(`cannot stop ${unit} on ${host.name}: ${output}`)
}

/** Reports whether systemd and all processes of the services have a tracer. False if the host is off. */
async function isTraced (host: Machine): Promise<boolean> {
  const { output } = await host.run(`for pid in $(${LIST_PIDS}); do grep -s TracerPid /proc/$pid/status; done`)
  const tracers = [...output.matchAll(/^TracerPid:\s+(\d+)$/gm)].map(([, pid]) => pid)
  return tracers.length > 0 && !tracers.includes('0')
}
