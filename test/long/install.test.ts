/** `lockkeeper install`, on hosts without Node and npm. Needs root, systemd and iproute2. */
import t from 'tap'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { findTestEtcd } from '../support/etcd.ts'
import { installFakeK0s, bootMachines } from '../support/machines.ts'
import { until } from '../support/until.ts'

const ROOT = join(import.meta.dirname, '..', '..')
const EXECUTABLE = join(ROOT, 'release', `lockkeeper-linux-${process.arch}`)

t.before(() => { execFileSync('npm', ['run', 'executable', process.arch], { cwd: ROOT, stdio: 'pipe' }) })

t.test('three hosts become a cluster, which outlives a power cut, an upgrade and a change of options', async t => {
  const machines = await bootMachines(t, 3)
  for (const machine of machines) {
    await machine.copy(EXECUTABLE, '/root/lockkeeper')
    await machine.copy(await findTestEtcd(), '/usr/bin/etcd')
  }
  const [one, two, three] = machines as [typeof machines[0], typeof machines[0], typeof machines[0]]
  const voters = async (): Promise<string | undefined> =>
    /^(\d voters?): (?:one more may|none|it must)/.exec((await one.run('lockkeeper status')).output)?.[1]

  t.match(await one.mustRun('./lockkeeper install server --max-members=3'), /starts now, and at each boot/)
  t.equal(await one.mustRun('lockkeeper health'), 'ok\n')
  const token = (await one.mustRun('lockkeeper token create')).trim()
  await Promise.all([two, three].map(async machine => machine.mustRun(`./lockkeeper install member ${token}`)))
  await until('there are three voters', async () => await voters() === '3 voters')
  t.notMatch(await two.mustRun('cat /etc/systemd/system/etcd.service; ps aux'), new RegExp(token.slice(0, 30)))

  await two.reboot()
  await until('the member has started by itself', async () => (await two.run('systemctl is-active etcd')).code === 0)
  await until('it is a voter again', async () => await voters() === '3 voters')

  // As with a new version: the file is replaced while the old one runs, and the voter does not notice.
  const etcd = await two.mustRun('pidof etcd')
  await two.mustRun('./lockkeeper install member')
  t.equal(await two.mustRun('pidof etcd'), etcd)
  t.match(await one.mustRun('./lockkeeper install server'), /the options stay as they are: --max-members=3[^]*goes on/)
  await one.mustRun('./lockkeeper install server --hold=5s')
  t.match(await one.mustRun('ps -C lockkeeper,MainThread -o args'), /^\/usr\/local\/bin\/lockkeeper serve --hold=5s$/m)

  // What does not work is undone, and a voter goes on.
  t.match(await two.run('./lockkeeper install member --cert-dir=/nowhere'), {
    code: 1, output: /does not start: .*\/nowhere[^]*with the options of before/
  })
  t.match(await two.mustRun('systemctl is-active etcd'), /^active/)
  t.match(await one.run('./lockkeeper install server --etcd-ca=/no'), { code: 1, output: /give --etcd-endpoints/ })
  t.equal(await one.mustRun('lockkeeper health'), 'ok\n')
  t.match(await one.run('LOCKKEEPER_HOLD=1s ./lockkeeper install server'), { code: 2, output: /LOCKKEEPER_HOLD/ })
  await one.mustRun('ln -s /dev/null /etc/systemd/system/etcd.service')
  t.match(await one.run('./lockkeeper install member xyz'), { code: 2 })
  t.match(await one.mustRun('ls -l /dev/null'), /^c/)
  await one.mustRun('rm /etc/systemd/system/etcd.service')

  t.match(await three.mustRun('lockkeeper uninstall member'), /has left the cluster.*its data stays in \/var\/lib\/etcd/s)
  t.match(await three.run('ls /var/lib/etcd/etcd/member; which lockkeeper; systemctl cat etcd'), {
    code: 1, output: /^snap\nwal\nNo files found for etcd/
  })
  t.equal(await voters(), '2 voters')
  t.match(await one.run('lockkeeper uninstall server'), { code: 2, output: /own etcd member stops as well.*--yes/ })
  t.match(await one.mustRun('lockkeeper uninstall server --yes'), /its data stays in \/var\/lib\/lockkeeper/)
})

t.test('on a k0s controller, one command replaces the join API, and one gives it back', async t => {
  const [machine] = await bootMachines(t, 1) as [Awaited<ReturnType<typeof bootMachines>>[0]]
  await machine.copy(EXECUTABLE, '/root/lockkeeper')
  await installFakeK0s(machine)
  await machine.mustRun(`cat > /etc/systemd/system/k0scontroller.service << 'END'
[Service]
ExecStart=/usr/local/bin/k0s controller --enable-worker=true
[Install]
WantedBy=multi-user.target
END
systemctl enable --now k0scontroller`)
  await until('k0s runs', async () => (await machine.run('ls /var/lib/k0s/token')).code === 0)

  const output = await machine.mustRun('./lockkeeper install server --k0s')
  t.match(output, /restarting k0s without its own join API.*k0s token create/s)
  await machine.mustRun('systemd-run k0s join')
  await until('another controller is a voter', async () =>
    /^controller-2 +(voter|leader)/m.test((await machine.run('lockkeeper status')).output))

  // Another program's etcd is no obstacle to a server that does not run one.
  await machine.mustRun('printf "[Service]\\nExecStart=/bin/sleep infinity\\n" > /etc/systemd/system/etcd.service')
  await machine.mustRun('systemctl start etcd')
  t.match(await machine.mustRun('./lockkeeper install server'), /the options stay as they are: --k0s[^]*goes on as it was/)

  await machine.mustRun('lockkeeper uninstall server')
  t.notMatch(await machine.mustRun('systemctl cat k0scontroller'), /control-api/)
  t.equal((await machine.run('which lockkeeper')).code, 1)
})
