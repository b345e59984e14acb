/** Tests `lockkeeper install` on hosts without Node or npm. Requires root, systemd and iproute2. */
import t from 'tap'
import { buildExecutable, EXECUTABLE } from '../support/executable.ts'
import {
  bootMachines, copyBinaries, countVoters, installFakeK0s, readMachineStatus, waitForVoters
} from '../support/machines.ts'
import type { Machine } from '../support/machines.ts'
import { until } from '../support/until.ts'

t.before(buildExecutable)

t.test('on a three-host cluster', async t => {
  const [first, second, third] = await bootMachines(t, 3) as [Machine, Machine, Machine]
  for (const machine of [first, second, third]) await copyBinaries(machine)

  await t.test('install server starts a healthy service', async t => {
    t.match(await first.mustRun('./lockkeeper install server --max-members=3'), /enabled.*lockkeeper\.service/)
    t.equal(await first.mustRun('lockkeeper health'), 'ok\n')
  })

  await t.test('install member joins without exposing the token', async t => {
    const token = (await first.mustRun('lockkeeper token create')).trim()
    await Promise.all([second, third].map(async machine => machine.mustRun(`./lockkeeper install member ${token}`)))
    await waitForVoters(first, 3)
    t.notOk((await second.mustRun('cat /etc/systemd/system/etcd.service; ps aux')).includes(token.slice(0, 30)))
  })

  await t.test('a member restarts after a power failure', async t => {
    await second.reboot()
    await until('etcd.service is active', async () => (await second.run('systemctl is-active etcd')).code === 0)
    await t.resolves(waitForVoters(first, 3))
  })

  await t.test('reinstalling a member to upgrade Lockkeeper does not restart etcd', async t => {
    const etcdPid = await second.mustRun('pidof etcd')
    await second.mustRun('./lockkeeper install member')
    t.equal(await second.mustRun('pidof etcd'), etcdPid)
  })

  await t.test('reinstalling a server preserves its options unless new ones are given', async t => {
    t.match(await first.mustRun('./lockkeeper install server'), /--max-members=3.*up to date/s)
    await first.mustRun('./lockkeeper install server --hold=5s')
    const commandLines = await first.mustRun('ps -C lockkeeper,MainThread -o args')
    t.match(commandLines, /^\/usr\/local\/bin\/lockkeeper serve --hold=5s$/m)
  })

  await t.test('install rolls back options that prevent the service from starting', async t => {
    t.match(await second.run('./lockkeeper install member --cert-dir=/nowhere'), {
      code: 1, output: /\/nowhere.*rolled back/is
    })
    t.match(await second.mustRun('systemctl is-active etcd'), /^active/)
    t.match(await first.run('./lockkeeper install server --etcd-ca=/no'), { code: 1, output: /--etcd-endpoints/ })
    t.equal(await first.mustRun('lockkeeper health'), 'ok\n')
  })

  await t.test('install rejects options set through the environment', async t => {
    t.match(await first.run('LOCKKEEPER_HOLD=1s ./lockkeeper install server'), { code: 2, output: /LOCKKEEPER_HOLD/ })
  })

  await t.test('install does not replace /dev/null when the unit is masked', async t => {
    await first.mustRun('ln -s /dev/null /etc/systemd/system/etcd.service')
    t.match(await first.run('./lockkeeper install member xyz'), { code: 2 })
    t.match(await first.mustRun('ls -l /dev/null'), /^c/)
    await first.mustRun('rm /etc/systemd/system/etcd.service')
  })

  await t.test('uninstall member leaves the cluster and preserves the data', async t => {
    t.match(await third.mustRun('lockkeeper uninstall member'), /left the cluster.*\/var\/lib\/etcd/s)
    t.match(await third.run('ls /var/lib/etcd/etcd/member; which lockkeeper; systemctl cat etcd'), {
      code: 1, output: /^snap\nwal\nNo files found for etcd/
    })
    t.equal(await countVoters(first), 2)
  })

  await t.test('uninstall server requires confirmation to stop the embedded etcd', async t => {
    t.match(await first.run('lockkeeper uninstall server'), { code: 2, output: /etcd member.*--yes/ })
    t.match(await first.mustRun('lockkeeper uninstall server --yes'), '/var/lib/lockkeeper')
  })
})

t.test('on a k0s controller, install replaces the built-in join API and uninstall restores it', async t => {
  const [machine] = await bootMachines(t, 1) as [Machine]
  await machine.copy(EXECUTABLE, '/root/lockkeeper')
  await installFakeK0s(machine)
  await machine.mustRun(`cat > /etc/systemd/system/k0scontroller.service << 'END'
[Service]
ExecStart=/usr/local/bin/k0s controller --enable-worker=true
[Install]
WantedBy=multi-user.target
END
systemctl enable --now k0scontroller`)
  await until('k0s is running', async () => (await machine.run('ls /var/lib/k0s/token')).code === 0)

  const output = await machine.mustRun('./lockkeeper install server --k0s')
  t.match(output, /restarting k0s.*k0s token create/s)
  await machine.mustRun('systemd-run k0s join')
  await until('controller-2 is a voter', async () =>
    (await readMachineStatus(machine)).members.some(({ name, role }) => name === 'controller-2' && role === 'voter'))

  // An unrelated etcd.service does not conflict with a server that has no embedded etcd.
  await machine.mustRun('printf "[Service]\\nExecStart=/bin/sleep infinity\\n" > /etc/systemd/system/etcd.service')
  await machine.mustRun('systemctl start etcd')
  t.match(await machine.mustRun('./lockkeeper install server'), /--k0s.*up to date/s)

  await machine.mustRun('lockkeeper uninstall server')
  t.notMatch(await machine.mustRun('systemctl cat k0scontroller'), /control-api/)
  t.equal((await machine.run('which lockkeeper')).code, 1)
})
