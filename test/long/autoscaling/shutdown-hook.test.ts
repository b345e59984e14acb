/** Runs `leave` and `uninstall` as the stop command of a unit, such as the one in docs/autoscaling.md. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootMachines, copyBinaries, countVoters, FIND_ETCD, readMachineStatus, startFakeK0s, waitForVoters
} from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { readSection } from '../support/runbook.ts'
import { until } from '../../support/until.ts'
import type { Trio } from './helpers.ts'

const GUIDE = readSection('autoscaling.md', 'Leave at power-off')
const GUIDE_UNIT = findInGuide(/```ini\n([^`]+)```/)
const FIND_CA_KEYS = 'find /var/lib/etcd/ /var/lib/lockkeeper/ -name ca.key'
const PROBE_API = 'curl -sk https://localhost:9443/livez'

t.before(buildExecutable)

t.test('in a standalone cluster', async t => {
  const machines = await bootMachines(t, 3) as Trio
  const [first, second, third] = machines
  const createToken = async (): Promise<string> => (await first.mustRun('lockkeeper token create 2> /dev/null')).trim()
  for (const machine of machines) await copyBinaries(machine)
  await first.mustRun('./lockkeeper install member --init')
  for (const machine of [second, third]) {
    await machine.mustRun(`echo ${await createToken()} | ./lockkeeper install member --token-file -`)
  }
  async function rejoin (machine: Machine): Promise<void> {
    await machine.mustRun(`echo ${await createToken()} | ${findInGuide(/To rejoin, run `(.+?)`/)}`)
    await waitForVoters(first, 3)
  }
  await installHook(third, GUIDE_UNIT)

  await t.test('the guide\'s unit keeps the member when it is restarted, and when the host reboots', async t => {
    const before = await listMemberIds(first)
    await third.mustRun('systemctl restart lockkeeper-leave')
    await shutDownAndBoot(third, 'reboot')
    await until('the unit is active again', async () => third.mustRun('systemctl is-active lockkeeper-leave'))
    t.same(await listMemberIds(third), before)
    t.not(await third.mustRun(FIND_CA_KEYS), '')
  })

  await t.test('at a power-off, it removes the member and erases the keys', async t => {
    await shutDownAndBoot(third, 'poweroff')
    t.match(await readHookLog(third), /left the cluster.*Erased/s)
    t.equal(await countVoters(first), 2)
    t.equal(await third.mustRun(FIND_CA_KEYS), '')
    t.notOk(await third.check(FIND_ETCD))
    t.equal(await third.mustRun('systemctl is-system-running --wait'), 'running\n')
    await rejoin(third)
  })

  await t.test('`leave` ends in a shutdown, and the next boot starts no etcd', async t => {
    await installHook(second, withStopCommand('etcd.service', 'leave'))
    await shutDownAndBoot(second, 'reboot')
    t.match(await readHookLog(second), /Stopped and disabled.*Erased/s)
    t.equal(await countVoters(first), 2)
    t.equal(await second.mustRun(FIND_CA_KEYS), '')
    t.match(await second.run('systemctl is-active etcd lockkeeper'), { output: 'inactive\ninactive\n' })
    await rejoin(second)
  })

  await t.test('`uninstall member` ends without a shutdown too, in a unit that follows all services', async t => {
    const services = 'etcd.service lockkeeper.service lockkeeper-sync.service'
    await installHook(third, withStopCommand(services, 'uninstall member'))
    await third.mustRun('systemctl stop lockkeeper-leave')
    t.equal(await readHookResult(third), 'success')
    t.equal(await countVoters(first), 2)
    t.equal(await third.mustRun(FIND_CA_KEYS), '')
    t.notOk(await third.check('pgrep --uid lockkeeper'))
  })
})

t.test('on a k0s controller', async t => {
  const [machine] = await bootMachines(t, 1) as [Machine]
  await copyBinaries(machine)
  await startFakeK0s(machine)
  await installHook(machine, withStopCommand('k0scontroller.service lockkeeper.service', 'uninstall server --yes'))
  const stops = {
    'without a shutdown': async () => machine.mustRun('systemctl stop lockkeeper-leave'),
    'in a shutdown': async () => shutDownAndBoot(machine, 'poweroff')
  }
  for (const [situation, stop] of Object.entries(stops)) {
    await t.test(`\`uninstall server\` restores the built-in API ${situation}`, async t => {
      await machine.mustRun('./lockkeeper install server --k0s --yes && systemctl start lockkeeper-leave')
      await stop()
      t.notOk(await machine.check('test -e /etc/systemd/system/lockkeeper.service'))
      t.match(await until('the API responds', async () => machine.mustRun(PROBE_API)), '404')
    })
  }
})

function findInGuide (pattern: RegExp): string {
  const text = pattern.exec(GUIDE)?.[1]
  if (text === undefined) throw new Error(`the guide does not match ${String(pattern)}`)
  return text
}

/** Returns the guide's unit with a command that runs at every stop. */
function withStopCommand (after: string, args: string): string {
  return GUIDE_UNIT.replace(/^After=.*/m, `After=${after}`).replace(/^ExecStop=.*/m, `ExecStop=lockkeeper ${args}`)
}

async function installHook (machine: Machine, unit: string): Promise<void> {
  await machine.mustRun(`cat > ${findInGuide(/Save it as `(.+?)`/)} << 'END'\n${unit}END`)
  await machine.mustRun(findInGuide(/and run `(.+?)`/))
}

async function shutDownAndBoot (machine: Machine, verb: 'poweroff' | 'reboot'): Promise<void> {
  await machine.shutDown(verb)
  await machine.boot()
}

async function listMemberIds (machine: Machine): Promise<string[]> {
  return (await readMachineStatus(machine)).members.map(({ id }) => id).sort()
}

async function readHookLog (machine: Machine): Promise<string> {
  return machine.mustRun('journalctl --unit=lockkeeper-leave --output=cat')
}

async function readHookResult (machine: Machine): Promise<string> {
  return (await machine.mustRun('systemctl show --value --property=Result lockkeeper-leave')).trim()
}
