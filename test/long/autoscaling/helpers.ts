import { findTestEtcd } from '../../support/etcd.ts'
import { EXECUTABLE } from '../../support/executable.ts'
import { readMachineStatus } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { publishAddresses } from '../../support/user-data.ts'

export type Trio = [Machine, Machine, Machine]

/** Allows for a setup that fails once, and for several joins on a busy machine. */
export const SETUP_TIMEOUT_MS = 300_000

/** Gives a machine etcd, the file that its user-data downloads, and the addresses of its group. */
export async function prepareImage (machine: Machine, group: readonly Machine[]): Promise<void> {
  await machine.copy(await findTestEtcd(), '/usr/bin/etcd')
  await machine.copy(EXECUTABLE, '/srv/lockkeeper')
  await publishAddresses(machine, group)
}

/** Returns what the template's service has printed, in all boots. */
export async function readSetupLog (machine: Machine): Promise<string> {
  return machine.mustRun('journalctl --unit=lockkeeper-setup --output=cat')
}

/** Waits until the template's service has printed something. */
export async function waitForSetupLog (machine: Machine, pattern: RegExp): Promise<void> {
  await until(`${machine.name} prints ${String(pattern)}`, async () => pattern.test(await readSetupLog(machine)))
}

/** Waits until the setup has ended on each machine, and exactly they are the voters. Returns their clusters' IDs. */
export async function waitForGroup (machines: readonly Machine[]): Promise<string[]> {
  const names = machines.map(({ name }) => name).sort().join()
  for (const machine of machines) {
    const isDone = async (): Promise<boolean> => machine.check('test ! -e /root/lockkeeper-setup')
    await until(`${machine.name} is set up`, isDone, SETUP_TIMEOUT_MS)
      .catch(async (cause: unknown) => { throw new Error(await readSetupLog(machine), { cause }) })
  }
  await until(`the voters are ${names}`, async () => {
    const { members } = await readMachineStatus(machines[0]!)
    return members.every(({ role, health }) => role === 'voter' && health === 'healthy') &&
      members.map(({ name }) => name).sort().join() === names
  }, SETUP_TIMEOUT_MS)
  return [...new Set(await Promise.all(machines.map(readClusterId)))]
}

export async function readClusterId (machine: Machine): Promise<string> {
  return (JSON.parse(await machine.mustRun('cat /var/lib/etcd/member.json')) as { clusterId: string }).clusterId
}

export async function hasData (machine: Machine): Promise<boolean> {
  return machine.check('test -e /var/lib/etcd/etcd/member/wal')
}
