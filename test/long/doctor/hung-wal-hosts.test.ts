/** Runs the commands that stop a host's member, just after another's WAL has hung. Requires root, systemd, strace. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, countVoters, readMachineStatus, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { delayWalCommand, HANG_MS, isTracedCommand } from './wal-delay.ts'

const RESTART = 'lockkeeper install member -- --log-level=warn'

buildExecutable()

const machines = await bootMachines(t, 3)
const [first, second, third] = machines as [Machine, Machine, Machine]
for (const machine of machines) await copyBinaries(machine)
await first.mustRun('./lockkeeper install member --init')
const token = (await first.mustRun('lockkeeper token create')).trim()
for (const machine of [second, third]) {
  await machine.mustRun(`echo ${token} | ./lockkeeper install member --token-file -`)
}

async function readEtcdPid (machine: Machine): Promise<number> {
  return Number(await machine.mustRun('systemctl show -P MainPID etcd'))
}

async function awaitHealthy (): Promise<void> {
  await until('all members are healthy', async () => {
    return (await readMachineStatus(first)).members.every(({ health }) => health === 'healthy')
  })
}

t.beforeEach(awaitHealthy)

for (const command of ['lockkeeper leave --timeout 8s', 'lockkeeper uninstall member --yes --timeout 8s', RESTART]) {
  t.test(`\`${command}\` names the voter whose WAL hangs, and changes nothing`, async t => {
    const [ownPid, hungPid] = await Promise.all([readEtcdPid(second), readEtcdPid(third)])
    await third.mustRun('lockkeeper member handover --data-dir=/var/lib/etcd')
    await third.mustRun(`systemd-run --collect --unit=hang -p KillSignal=SIGKILL ${delayWalCommand(hungPid, HANG_MS)}`)
    t.teardown(async () => third.run('systemctl stop hang'))
    await until('strace is attached', async () => third.check(isTracedCommand(hungPid)))

    const { code, output } = await second.run(command)
    t.not(code, 0, output)
    t.match(output, `${third.name} (`)
    t.notMatch(output, '--force')
    t.equal(await readEtcdPid(second), ownPid)
    t.equal(await countVoters(first), 3)
    t.ok(await first.check('lockkeeper token create'), 'the cluster takes writes')
  })
}

t.test('once the WAL is back, the member restarts and leaves', async t => {
  const pid = await readEtcdPid(second)
  await second.mustRun(RESTART)
  t.not(await readEtcdPid(second), pid)
  await second.mustRun('lockkeeper uninstall member --yes')
  t.equal(await countVoters(first), 2)
})

t.test('the remedy for a broken member of three holds after a power cut', async t => {
  await second.wipe()
  await second.boot()
  await copyBinaries(second)
  await second.mustRun(`echo ${token} | ./lockkeeper install member --token-file -`)
  await second.mustRun('systemctl stop etcd')
  t.match(await second.run('lockkeeper uninstall member --yes'), { code: 1, output: /member remove.*--force/s })
  await first.mustRun(`lockkeeper member remove ${second.name} --yes`)
  await second.mustRun('lockkeeper uninstall member --yes --force')

  await Promise.all(machines.map(async machine => machine.reboot()))
  await waitForVoters(first, 2)
  t.notOk(await second.check('systemctl cat etcd'))
})

t.test('the remedy for a stopped member of two keeps the cluster', async t => {
  await third.mustRun('systemctl stop etcd')
  t.match(await third.run('lockkeeper uninstall member --yes'), { code: 1, output: /start it first.*two voters/s })
  await third.mustRun('systemctl start etcd && lockkeeper uninstall member --yes')
  await Promise.all([first.reboot(), third.reboot()])
  await waitForVoters(first, 1)
  t.notOk(await third.check('systemctl cat etcd'))
})
