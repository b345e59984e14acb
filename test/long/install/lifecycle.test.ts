/** Tests `lockkeeper install` on hosts without Node or npm. Requires root, systemd and iproute2. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, countVoters, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { createToken, install, snapshotHost } from './helpers.ts'

t.before(buildExecutable)

t.test('on a three-host cluster', async t => {
  const [first, second, third] = await bootMachines(t, 3) as [Machine, Machine, Machine]
  for (const machine of [first, second, third]) await copyBinaries(machine)

  await t.test('install server starts a healthy service', async t => {
    t.match(await first.mustRun('umask 077; ./lockkeeper install server --max-members=3'), /enable lockkeeper\.service/)
    t.equal(await first.mustRun('lockkeeper health'), 'ok\n')
  })

  await t.test('install member returns once the member is a voter, and does not expose the token', async t => {
    const token = (await first.mustRun('lockkeeper token create')).trim()
    const command = `umask 027; ./lockkeeper install member ${token}`
    for (const output of await Promise.all([second, third].map(async machine => machine.mustRun(command)))) {
      t.match(output, /:2379\b/)
    }
    t.equal(await countVoters(first), 3)
    t.notOk((await second.mustRun('cat /etc/systemd/system/etcd.service; ps aux')).includes(token.slice(0, 30)))
  })

  await t.test('a member restarts after a power failure', async t => {
    await second.reboot()
    await until('etcd.service is active', async () => (await second.run('systemctl is-active etcd')).code === 0)
    await t.resolves(waitForVoters(first, 3))
  })

  await t.test('reinstalling a member to upgrade Lockkeeper does not restart etcd', async t => {
    const etcdPid = await second.mustRun('pidof etcd')
    await second.mustRun('echo new-version >> lockkeeper; umask 077; ./lockkeeper install member')
    t.equal(await second.mustRun('pidof etcd'), etcdPid)
    t.equal((await second.run('cmp lockkeeper /usr/local/bin/lockkeeper && systemctl restart etcd')).code, 0)
  })

  await t.test('reinstalling repairs drift, and then has nothing to change', async t => {
    const before = await snapshotHost(second)
    await second.mustRun('systemctl disable --now etcd; chmod 700 /usr/local/bin/lockkeeper; ' +
      'chown -R root: /etc/lockkeeper /var/lib/etcd; sed -i /^Restart=/d /etc/systemd/system/etcd.service')
    t.match(await install(second, 'member'), { code: 0, last: { changed: true } })
    await second.mustRun('chmod 755 /var/lib/etcd; ./lockkeeper install member')
    t.equal(await snapshotHost(second), before)
    t.match(await install(second, 'member'), { code: 0, last: { changed: false } })
  })

  await t.test('a restart that would break quorum needs --yes while another voter is down', async t => {
    await third.mustRun('systemctl stop etcd')
    for (const [machine, args] of [[first, 'server --hold=1s'], [second, 'member -- --metrics=extensive']] as const) {
      const etcdPid = await machine.mustRun('pidof etcd')
      t.match(await install(machine, args), { code: 2, output: /QuorumAtRisk/, last: { code: 'ConfirmationRequired' } })
      t.equal(await machine.mustRun('pidof etcd'), etcdPid)
    }
    t.match(await install(second, 'member --yes -- --metrics=extensive'), { code: 0 })
    await third.mustRun('./lockkeeper install member')
  })

  await t.test('reinstalling a server preserves its options unless new ones are given', async t => {
    t.match(await first.mustRun('./lockkeeper install server'), /--max-members=3.*up to date/s)
    await first.mustRun('./lockkeeper install server --hold=5s')
    const commandLines = await first.mustRun('ps -C lockkeeper,MainThread -o args')
    t.match(commandLines, /^\/usr\/local\/bin\/lockkeeper serve --hold=5s$/m)
  })

  await t.test('install rolls back options that prevent the service from starting', async t => {
    const before = await snapshotHost(second)
    t.match(await install(second, 'member -- --heartbeat-interval=5000'), {
      code: 1, last: { code: 'ServiceFailed', message: /heartbeat-interval/ }
    })
    t.equal(await snapshotHost(second), before)
    t.match(await install(first, 'server --tls-cert=/etc/hosts --tls-key=/etc/hosts'), {
      code: 1, last: { code: 'ServiceFailed' }
    })
    t.equal(await first.mustRun('lockkeeper health'), 'ok\n')
  })

  await t.test('install warns about a restart even if the state file is missing', async t => {
    await second.mustRun('mv /var/lib/etcd/member.json .')
    t.match(await install(second, 'member --dry-run'), { code: 0, output: /QuorumAtRisk/ })
    await second.mustRun('mv member.json /var/lib/etcd')
  })

  await t.test('an explicit etcd binary is recorded even if it is on the PATH', async t => {
    const result = await install(second, 'member --dry-run', 'LOCKKEEPER_ETCD_BINARY=/usr/bin/etcd')
    t.match(result, { last: { changed: true } })
  })

  await t.test('preflight rejects invalid options', async t => {
    t.match(await install(second, 'member -- --snapshot-cuont=5'), { last: { code: 'EtcdFlagInvalid' } })
    t.match(await install(second, 'member --name=other'), { code: 2, last: { code: 'IdentityMismatch' } })
    t.match(await second.run('./lockkeeper install member --cert-dir=/nowhere'), { code: 2, output: /\/nowhere/ })
    t.match(await first.run('./lockkeeper install server --etcd-ca=/no'), { code: 2, output: /--etcd-endpoints/ })
    t.equal(await first.mustRun('lockkeeper health'), 'ok\n')
  })

  await t.test('install rejects options set through the environment', async t => {
    t.match(await first.run('LOCKKEEPER_HOLD=1s ./lockkeeper install server'), { code: 2, output: /LOCKKEEPER_HOLD/ })
  })

  await t.test('install does not replace /dev/null when the unit is masked', async t => {
    await first.mustRun('ln -s /dev/null /etc/systemd/system/etcd.service')
    t.match(await first.run('./lockkeeper install member'), { code: 2, output: /masked/ })
    t.match(await first.mustRun('ls -l /dev/null'), /^c/)
    await first.mustRun('rm /etc/systemd/system/etcd.service')
  })

  await t.test('uninstall member does not stop a voter whose state file is missing', async t => {
    await third.mustRun('rm /var/lib/etcd/member.json')
    t.match(await third.run('lockkeeper uninstall member --json'), { code: 2, output: /DataUnidentified/ })
    t.equal(await third.mustRun('systemctl is-active etcd'), 'active\n')
    t.match(await install(third, 'member'), { code: 0 }, 'the suggested command recreates the file')
  })

  await t.test('uninstall member leaves the cluster and preserves the data', async t => {
    t.match(await third.mustRun('lockkeeper uninstall member'), /left the cluster.*\/var\/lib\/etcd/s)
    t.match(await third.run('ls /var/lib/etcd/etcd/member; which lockkeeper; systemctl cat etcd'), {
      code: 1, output: /^snap\nwal\nNo files found for etcd/
    })
    t.equal(await countVoters(first), 2)
  })

  await t.test('a former member is rejected in preflight, and rejoins with the suggested option', async t => {
    const token = await createToken(first)
    const rejected = await install(third, `member --dry-run ${token}`)
    t.match(rejected, { code: 2, last: { code: 'MemberRemoved' } })
    const [option = ''] = /--move-aside \w+/.exec(rejected.output) ?? []
    t.match(await install(third, `member ${option} ${token}`), { code: 0, output: /member\.aside-/ })
  })

  await t.test('uninstall server requires confirmation to stop the embedded etcd', async t => {
    t.match(await first.run('lockkeeper uninstall server'), { code: 2, output: /etcd member.*--yes/s })
    t.match(await first.mustRun('lockkeeper uninstall server --yes'), '/var/lib/lockkeeper')
  })
})
