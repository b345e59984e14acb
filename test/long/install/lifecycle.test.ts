/** Tests `lockkeeper install` on hosts without Node or npm. Requires root, systemd and iproute2. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { buildExecutable, REPO_ROOT } from '../../support/executable.ts'
import { bootMachines, copyBinaries, countVoters, readMachineStatus, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { createToken, disableBackups, install, SERVICES, snapshotHost, writeDropIn } from './helpers.ts'

const ALL_ACTIVE = 'active\nactive\nactive\n'
const SERVER_PID = 'systemctl show --property=MainPID lockkeeper'

t.before(buildExecutable)

t.test('on a three-host cluster', async t => {
  const [first, second, third] = await bootMachines(t, 3) as [Machine, Machine, Machine]
  for (const machine of [first, second, third]) await copyBinaries(machine)

  await t.test('install server refuses a host without a member', async t => {
    const before = await snapshotHost(first)
    t.match(await install(first, 'server'), { code: 2, last: { code: 'MemberNotFound', message: /--init/ } })
    t.equal(await snapshotHost(first), before)
  })

  await t.test('install does not replace /dev/null when a unit is masked', async t => {
    for (const service of SERVICES.split(' ')) {
      await first.mustRun(`ln -s /dev/null /etc/systemd/system/${service}.service`)
      t.match(await first.run('./lockkeeper install member --init'), { code: 2, output: /masked/ }, service)
      t.match(await first.mustRun('ls -l /dev/null'), /^c/)
      await first.mustRun(`rm /etc/systemd/system/${service}.service`)
    }
  })

  await t.test('install member --init starts a healthy node with the given cluster settings', async t => {
    const output = await first.mustRun('umask 077; ./lockkeeper install member --init --max-members=3 --verbose')
    t.match(output, /enable lockkeeper\.service/)
    t.equal(await first.mustRun(`systemctl is-active ${SERVICES}`), ALL_ACTIVE)
    t.equal(await first.mustRun('lockkeeper health'), 'ok\n')
    t.equal((await readMachineStatus(first)).admission.policy.maxMembers, 3)
  })
  await disableBackups(first)

  await t.test('no unit or config file contains --init or a cluster setting', async t => {
    t.notMatch(await first.mustRun(`systemctl cat ${SERVICES}`), /--init|LOCKKEEPER_INIT|--max-members/)
    t.notMatch(await first.mustRun('cat /etc/lockkeeper/*.yaml'), /init|max-members/)
  })

  await t.test('the units are verbatim copies, without drop-ins', async t => {
    for (const service of [...SERVICES.split(' '), 'lockkeeper-turn']) {
      const unit = await readFile(join(REPO_ROOT, 'deploy', 'systemd', `${service}.service`), 'utf8')
      const path = `/etc/systemd/system/${service}.service`
      t.equal(await first.mustRun(`cat ${path} && test ! -e ${path}.d`), unit)
    }
  })

  await t.test('repeating --init changes nothing', async t => {
    const snapshot = async (): Promise<string> =>
      await snapshotHost(first) + await first.mustRun(`systemctl show --property=InvocationID ${SERVICES}`)
    // Otherwise a periodic sync could add the new server to the member's cache between the snapshots.
    await first.mustRun('lockkeeper member sync')
    const before = await snapshot()
    t.match(await install(first, 'member --init --max-members=3'), { code: 0, last: { changed: false } })
    t.match(await install(first, 'member --init --max-members=5'), {
      code: 0, output: /OptionIgnored/, last: { changed: false }
    })
    t.equal(await snapshot(), before)
    t.equal((await readMachineStatus(first)).admission.policy.maxMembers, 3)
  })

  await t.test('install member returns once the member is a voter, and does not expose the token', async t => {
    const token = (await first.mustRun('lockkeeper token create')).trim()
    const command = `umask 027; ./lockkeeper install member ${token}`
    for (const output of await Promise.all([second, third].map(async machine => machine.mustRun(command)))) {
      t.match(output, /:2379\b/)
    }
    t.equal(await countVoters(first), 3)
    t.notOk((await second.mustRun('cat /etc/lockkeeper/*.yaml; ps aux')).includes(token.slice(0, 30)))
  })

  await t.test('a member with the CA keys also runs the join API', async t => {
    for (const machine of [second, third]) {
      t.equal(await machine.mustRun(`systemctl is-active ${SERVICES}`), ALL_ACTIVE)
      t.equal(await machine.mustRun('lockkeeper health'), 'ok\n')
    }
  })

  await t.test('a member restarts after a power failure', async t => {
    await second.reboot()
    await until('all services are active', async () =>
      await second.mustRun(`systemctl is-active ${SERVICES}`) === ALL_ACTIVE)
    await t.resolves(waitForVoters(first, 3))
  })

  await t.test('reinstalling a member to upgrade Lockkeeper does not restart etcd', async t => {
    const etcdPid = await second.mustRun('pidof etcd')
    const serverPid = await second.mustRun(SERVER_PID)
    const output = await second.mustRun('echo new-version >> lockkeeper; umask 077; ./lockkeeper install member')
    t.match(output, /Replaced Lockkeeper \S+ with another build/)
    t.notMatch(output, '[apply]')
    t.equal(await second.mustRun('pidof etcd'), etcdPid)
    t.not(await second.mustRun(SERVER_PID), serverPid, 'the join API runs the new build')
    t.equal((await second.run('cmp lockkeeper /usr/local/bin/lockkeeper && systemctl restart etcd')).code, 0)
  })

  await t.test('reinstalling repairs drift, and then has nothing to change', async t => {
    const before = await snapshotHost(second)
    await second.mustRun(`systemctl disable --now ${SERVICES}; chmod 700 /usr/local/bin/lockkeeper; ` +
      'chown -R root: /etc/lockkeeper /var/lib/etcd; sed -i /^Restart=/d /etc/systemd/system/etcd.service')
    t.match(await install(second, 'member'), { code: 0, last: { changed: true } })
    await second.mustRun('chmod 755 /var/lib/etcd; ./lockkeeper install member')
    t.equal(await snapshotHost(second), before)
    t.match(await install(second, 'member'), { code: 0, last: { changed: false } })
  })

  await t.test('a restart that would break quorum needs --yes while another voter is down', async t => {
    await third.mustRun('systemctl stop etcd')
    for (const machine of [first, second]) {
      const etcdPid = await machine.mustRun('pidof etcd')
      t.match(await install(machine, 'member -- --metrics=extensive'), {
        code: 2, output: /QuorumAtRisk/, last: { code: 'ConfirmationRequired' }
      })
      t.equal(await machine.mustRun('pidof etcd'), etcdPid)
    }
    t.match(await install(first, 'server --hold=1s'), { code: 0 }, 'restarting the join API needs no confirmation')
    t.match(await install(second, 'member --yes -- --metrics=extensive'), { code: 0 })
    await third.mustRun('./lockkeeper install member')
  })

  await t.test('reinstalling a server changes only the given options', async t => {
    t.match(await first.mustRun('./lockkeeper install server'), /"hold":"1s".*up to date/s)
    t.match(await install(first, 'member'), { code: 0, last: { changed: false } })
    const etcdPid = await first.mustRun('pidof etcd')
    await first.mustRun('./lockkeeper install server --log-level=debug')
    t.equal(await first.mustRun('pidof etcd'), etcdPid, 'etcd is not restarted')
    t.match(await first.mustRun('cat /etc/lockkeeper/server.yaml'), /^hold: 1s\nlog-level: debug$/m)
  })

  await t.test('a rerun restarts etcd without an option that was deleted from the config file', async t => {
    const readEnvironment = async (): Promise<string> => second.mustRun('cat /proc/$(pidof etcd)/environ')
    await second.mustRun('./lockkeeper install member -- --snapshot-count 5000')
    t.match(await readEnvironment(), 'ETCD_METRICS=extensive')
    await second.mustRun('sed -i /metrics:/d /etc/lockkeeper/member.yaml; ./lockkeeper install member')
    t.notMatch(await readEnvironment(), 'ETCD_METRICS')
    t.match(await readEnvironment(), 'ETCD_SNAPSHOT_COUNT=5000')
  })

  await t.test('a rerun restarts an etcd that fell back to its last configuration', async t => {
    await second.mustRun('mv /etc/lockkeeper/member.yaml .; systemctl restart etcd; mv member.yaml /etc/lockkeeper')
    t.match(await install(second, 'member'), { code: 0, output: /restart etcd\.service/ })
  })

  await t.test('install fails with the joiner\'s error if etcd falls back to its last configuration', async t => {
    await writeDropIn(second, 'etcd', 'InaccessiblePaths=/etc/lockkeeper/member.yaml')
    t.match(await install(second, 'member -- --metrics=extensive'), {
      code: 1, last: { code: 'ServiceFailed', message: /fell back.*cannot load config file/ }
    })
    t.notMatch(await second.mustRun('cat /etc/lockkeeper/member.yaml'), 'metrics')
    await second.mustRun('rm -r /etc/systemd/system/etcd.service.d; ./lockkeeper install member')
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

  await t.test('the etcd binary is recorded even if it is on the PATH, and an explicit one replaces it', async t => {
    t.match(await second.mustRun('cat /etc/lockkeeper/member.yaml'), 'etcd-binary: /usr/bin/etcd')
    const result = await install(second, 'member --dry-run', 'cp /usr/bin/etcd /opt; LOCKKEEPER_ETCD_BINARY=/opt/etcd')
    t.match(result, { last: { changed: true } })
  })

  await t.test('preflight rejects invalid options', async t => {
    t.match(await install(second, 'member -- --snapshot-cuont=5'), { last: { code: 'EtcdFlagInvalid' } })
    t.match(await install(second, 'member -- metrics=basic'), { last: { code: 'EtcdFlagInvalid' } })
    t.match(await install(second, 'member --name=other'), { code: 2, last: { code: 'IdentityMismatch' } })
    t.match(await second.run('./lockkeeper install member --max-members=5'), { code: 2, output: /requires --init/ })
    t.match(await second.run('./lockkeeper install member --cert-dir=/nowhere'), { code: 2, output: /\/nowhere/ })
    t.match(await first.run('./lockkeeper install server --etcd-ca=/no'), { code: 2, output: /--etcd-endpoints/ })
    t.equal(await first.mustRun('lockkeeper health'), 'ok\n')
  })

  await t.test('install rejects options set through the environment', async t => {
    t.match(await first.run('LOCKKEEPER_HOLD=1s ./lockkeeper install server'), { code: 2, output: /LOCKKEEPER_HOLD/ })
  })

  await t.test('uninstall member does not stop a voter whose state file is missing', async t => {
    await third.mustRun('rm /var/lib/etcd/member.json')
    t.match(await third.run('lockkeeper uninstall member --json'), { code: 2, output: /DataUnidentified/ })
    t.equal(await third.mustRun('systemctl is-active etcd'), 'active\n')
    t.match(await install(third, 'member --yes'), { code: 1, last: { code: 'RestartUnsafe' } })
    await third.mustRun('systemctl stop etcd')
    t.match(await install(third, 'member'), { code: 0 }, 'the suggested commands recreate the file')
  })

  await t.test('uninstall member leaves the cluster, removes all services, and preserves the data', async t => {
    t.match(await third.mustRun('lockkeeper uninstall member'), /left the cluster.*\/var\/lib\/etcd/s)
    t.equal(await third.mustRun('find /var/lib/etcd/ /var/lib/lockkeeper/ -name "*.key"'), '', 'the keys are erased')
    // The executable stays, because it is the one that ran.
    t.match(await third.run('ls /var/lib/etcd/etcd/member; which lockkeeper; systemctl cat etcd'), {
      code: 1, output: /^snap\nwal\n\/usr\/local\/bin\/lockkeeper\nNo files found for etcd/
    })
    t.equal(await third.mustRun('find /etc/systemd/system -name "etcd*" -o -name "lockkeeper*"'), '')
    t.equal(await third.mustRun('ls /etc/lockkeeper'), '')
    t.equal((await third.run(`systemctl is-active ${SERVICES}`)).output, 'inactive\ninactive\ninactive\n')
    t.equal(await countVoters(first), 2)
  })

  await t.test('a former member is rejected in preflight, and rejoins with the suggested option', async t => {
    const token = await createToken(first)
    const rejected = await install(third, `member --dry-run ${token}`)
    t.match(rejected, { code: 2, last: { code: 'MemberRemoved' } })
    t.match(rejected.output, 'install member --rejoin --token-file -')
    t.match(await install(third, `member --rejoin ${token}`), { code: 0, output: /member\.aside-/ })
    t.notMatch(await third.mustRun('cat /etc/lockkeeper/member.yaml'), 'move-aside')
  })

  await t.test('doctor reports a stopped sync, and its advice works', async t => {
    await third.mustRun('systemctl stop lockkeeper-sync')
    t.match(await third.run('lockkeeper doctor --json'), { code: 1, output: /SyncStopped.*install member/s })
    t.match(await install(third, 'member'), { code: 0 })
    t.notMatch((await third.run('lockkeeper doctor --json')).output, 'SyncStopped')
  })

  await t.test('leave stops etcd.service, and the host can rejoin', async t => {
    t.match(await third.mustRun('lockkeeper leave'), /left the cluster.*disabled etcd\.service and lockkeeper\.s/s)
    t.notOk(await third.check('systemctl is-enabled lockkeeper'), 'its server would keep restarting')
    t.equal((await third.run('systemctl is-active etcd; systemctl is-enabled etcd')).output, 'inactive\ndisabled\n')
    t.equal(await third.mustRun('find /var/lib/etcd/ ! -user lockkeeper'), '')
    t.match(await install(third, `member --rejoin ${await createToken(first)}`), { code: 0 })
    t.equal(await third.mustRun('systemctl is-enabled etcd lockkeeper'), 'enabled\nenabled\n')
  })

  await t.test('uninstall server leaves the member running', async t => {
    const etcdPid = await first.mustRun('pidof etcd')
    t.match(await first.mustRun('lockkeeper uninstall server'), '/var/lib/lockkeeper')
    t.equal((await first.run(`systemctl is-active ${SERVICES}`)).output, 'active\ninactive\nactive\n')
    t.equal(await first.mustRun('pidof etcd'), etcdPid)
    t.equal(await countVoters(first), 3)
  })
})
