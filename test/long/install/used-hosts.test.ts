/** Installs members on hosts that have files and units from an earlier etcd. */
import t from 'tap'
import { bootMachines, copyBinaries, countVoters, readMachineStatus, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import {
  buildRelease, createToken, disableBackups, install, installWithFault, SERVICES, snapshotHost, writeDropIn
} from './helpers.ts'

t.before(buildRelease)

/** Installs and starts etcd with the unit, user and data directory of Debian's etcd-server package. */
async function startPackagedEtcd (machine: Machine, variables: readonly string[] = []): Promise<void> {
  await machine.mustRun(`set -e
systemd-sysusers --inline 'u etcd -'
install -d -o etcd -g etcd -m 700 /var/lib/etcd
cat > /lib/systemd/system/etcd.service << 'END'
[Service]
Environment=ETCD_NAME=%H ETCD_DATA_DIR=/var/lib/etcd/default ${variables.join(' ')}
Type=notify
User=etcd
ExecStart=/usr/bin/etcd
[Install]
WantedBy=multi-user.target
Alias=etcd2.service
END
systemctl enable --now etcd`)
  await machine.flush('/lib/systemd/system/etcd.service')
}

t.test('in a standalone cluster', async t => {
  const machines = await bootMachines(t, 4) as [Machine, Machine, Machine, Machine]
  const [first, second, third, other] = machines
  for (const machine of machines) await copyBinaries(machine)
  await first.mustRun('./lockkeeper install member --init')
  await disableBackups(first)
  const token = await createToken(first)
  const keylessToken = await createToken(first, '--no-ca-keys')

  await t.test('preflight rejects a leftover drop-in', async t => {
    await writeDropIn(second, 'etcd', 'Environment=ETCD_CONFIG_FILE=/etc/etcd.yml')
    t.match(await install(second, `member ${token}`), { code: 2, last: { message: /override\.conf.*CONFIG_FILE/ } })
    await writeDropIn(second, 'etcd', 'Environment=LOCKKEEPER_NAME=other')
    t.match(await install(second, `member ${token}`), { code: 2, last: { message: /override\.conf.*LOCKKEEPER_/ } })
    await writeDropIn(second, 'etcd', 'Nice=1')
  })

  await t.test('a symlinked data directory works once its target exists', async t => {
    await second.mustRun('ln -s /srv/etcd /var/lib/etcd')
    t.match(await install(second, `member ${token}`), { code: 2, last: { code: 'DataDirUnusable' } })
    t.match(await install(second, `member ${keylessToken}`, 'mkdir /srv/etcd;'), { code: 0 })
    t.match(await second.mustRun('ls /srv/etcd/etcd/member'), 'wal')
  })

  await t.test('a member without the CA keys runs the sync service, but no join API', async t => {
    t.equal((await second.run(`systemctl is-active ${SERVICES}`)).output, 'active\ninactive\nactive\n')
    t.equal(await second.mustRun('find /etc/systemd/system -name lockkeeper.service'), '')
  })

  await t.test('--data-dir rejects directories that the service must not own or cannot use', async t => {
    await third.mustRun('install -d -o 4242 /srv/user')
    for (const directory of ['/var/lib', '/home/etcd', '/srv/user/etcd']) {
      t.match(await install(third, `member --data-dir=${directory} ${token}`), { last: { code: 'DataDirUnusable' } })
    }
    t.match(await install(second, 'member --data-dir=/srv/new'), { last: { code: 'DataDirUnusable' } })
  })

  await t.test('--data-dir replaces the throwaway cluster of a new package, and survives a reboot', async t => {
    await startPackagedEtcd(third)
    await third.mustRun('systemctl disable --now etcd')
    t.match(await install(third, `member --data-dir=/srv/disk/etcd ${token}`, 'umask 077;'), { code: 0 })
    await third.reboot()
    await third.mustRun('systemctl start etcd')
    t.match(await install(third, 'member'), { code: 0, last: { changed: false } })
    t.equal(await countVoters(first), 3)
  })

  await t.test('uninstall does not mistake a deleted link for a member that never joined', async t => {
    await third.mustRun('systemctl stop etcd; rm /var/lib/etcd')
    t.match(await third.run('lockkeeper uninstall member --json'), { code: 2, output: /DataUnidentified/ })
  })

  await t.test('a rerun restores a deleted link to the data directory, and a deleted state file', async t => {
    await third.mustRun('rm /srv/disk/etcd/member.json; ./lockkeeper install member')
    t.match(await third.mustRun('readlink /var/lib/etcd'), '/srv/disk/etcd')
  })

  await t.test('a new server finds the relocated member', async t => {
    await third.mustRun('./lockkeeper uninstall server && rm -r /var/lib/lockkeeper && ./lockkeeper install server')
    t.equal(await third.mustRun('lockkeeper health'), 'ok\n')
    t.equal(await countVoters(third), 3)
  })

  await t.test('etcd ignores unsafe variables in a drop-in that was added after the install', async t => {
    await second.mustRun('echo "data-dir: /var/lib/etcd/split" > /etc/etcd.yml')
    await writeDropIn(second, 'etcd', 'Environment=ETCD_CONFIG_FILE=/etc/etcd.yml ETCD_FORCE_NEW_CLUSTER=true')
    await second.mustRun('systemctl restart etcd')
    t.notMatch(await second.mustRun('cat /proc/$(pidof etcd)/environ'), /CONFIG_FILE|FORCE_NEW/)
  })

  await t.test('etcd does not start with a drop-in that overrides ExecStart=', async t => {
    await second.mustRun('echo ETCD_CONFIG_FILE=/etc/etcd.yml > /etc/etcd.env')
    for (const directives of [
      'ExecStartPre=\nExecStart=\nExecStart=/usr/bin/etcd --config-file=/etc/etcd.yml',
      'ExecStart=\nExecStart=/bin/sh -ac \'. /var/lib/etcd/etcd.env && exec "$$0" --config-file=/etc/etcd.yml\' etcd',
      'ExecStart=\nExecStart=/bin/sh -ac \'. /etc/etcd.env && exec "$$0"\' etcd'
    ]) {
      await writeDropIn(second, 'etcd', directives)
      t.not((await second.run('systemctl restart etcd')).code, 0, directives)
    }
    t.match(await second.mustRun('journalctl -u etcd'), /refusing to start.*overrides ExecStart=/)
    await second.mustRun('rm /etc/systemd/system/etcd.service.d/override.conf')
    t.not((await second.run('systemctl restart etcd')).code, 0, 'a deleted drop-in applies until the next reload')
    t.match(await install(second, 'member'), { code: 0 })
    t.notMatch(await second.mustRun('ls /var/lib/etcd/'), 'split')
  })

  await t.test('a rollback keeps the data of a disk that is mounted during the install', async t => {
    await third.mustRun('./lockkeeper uninstall server && rm -r /var/lib/lockkeeper')
    const cases = [[third, 'lockkeeper', 'server'], [other, 'etcd', `member ${token}`]] as const
    for (const [machine, service, args] of cases) {
      await machine.mustRun('mkdir /srv/late; echo data > /srv/late/member.json')
      const mount = `mount --bind /srv/late /var/lib/${service}`
      await writeDropIn(machine, service, 'ExecCondition=/bin/sleep infinity')
      const fault = `require('child_process').execSync('${mount}'); throw new Error()`
      t.match(await installWithFault(machine, args, 'confirm', fault), { last: { code: 'RollbackIncomplete' } })
      t.equal(await machine.mustRun('cat /srv/late/member.json'), 'data\n')
      await machine.mustRun(`systemctl stop ${service}; umount /var/lib/${service}`)
      await machine.mustRun(`rm -r /etc/systemd/system/${service}.*; systemctl daemon-reload`)
    }
  })

  await t.test('--init refuses a host that has tried to join a cluster', async t => {
    t.match(await install(other, 'member --init'), { code: 2, last: { code: 'PreviousClusterFound' } })
    await other.mustRun('rm /etc/lockkeeper/token')
  })

  await t.test('preflight rejects a data directory whose disk is not mounted', async t => {
    for (const [machine, args] of [[first, 'server'], [other, 'member --init']] as const) {
      await machine.mustRun('(echo [Mount]; echo What=/dev/sdz; echo Where=/data) > /etc/systemd/system/data.mount')
      t.match(await install(machine, `${args} --data-dir=/data/new`), { code: 2, last: { message: /not mounted/ } })
    }
  })

  await t.test('a member rejects a token for another cluster', async t => {
    await other.mustRun('./lockkeeper install member --init')
    t.match(await install(second, `member ${await createToken(other)}`), { code: 2, last: { code: 'DataForeign' } })
    await second.mustRun('mv /var/lib/etcd/member.json /root')
    t.match(await install(second, `member ${await createToken(other)}`),
      { last: { code: 'DataForeign', message: /\. To join as a new member/ } }, 'also without its state file')
    await second.mustRun('mv /root/member.json /var/lib/etcd')
    t.match(await install(second, `member ${keylessToken}`), { code: 0, last: { changed: false } })
  })

  await t.test('a rerun does not bootstrap a cluster after the data directory was emptied', async t => {
    await other.mustRun(`systemctl stop ${SERVICES}; mkdir /srv/moved; mv /var/lib/etcd/* /srv/moved`)
    const before = await snapshotHost(other)
    t.match(await install(other, 'member --init'), { code: 2, last: { code: 'PreviousClusterFound' } })
    t.match(await install(other, 'member'), { code: 2, last: { code: 'TokenMissing' } })
    t.match(await install(other, 'server'), { code: 2, last: { code: 'MemberNotFound' } })
    t.equal(await snapshotHost(other), before)
    t.match(await install(other, 'member --data-dir=/srv/moved'), { code: 0 })
  })

  await t.test('--move-aside does not abandon a running voter', async t => {
    const { memberId } = JSON.parse(await second.mustRun('cat /var/lib/etcd/member.json')) as { memberId: string }
    const etcdPid = await second.mustRun('pidof etcd')
    t.match(await install(second, `member --move-aside=${memberId} ${await createToken(other)}`), {
      code: 2, last: { code: 'MemberRunning' }
    })
    t.equal(await second.mustRun('pidof etcd'), etcdPid)
  })
})

t.test('in a cluster that runs Debian\'s package', async t => {
  const machines = await bootMachines(t, 3) as [Machine, Machine, Machine]
  const [first, , member] = machines
  await Promise.all(machines.map(async machine => {
    await copyBinaries(machine)
    await startPackagedEtcd(machine, [
      `ETCD_INITIAL_CLUSTER=${machines.map(({ name, address }) => `${name}=http://${address}:2380`).join()}`,
      ...['LISTEN', 'INITIAL_ADVERTISE'].map(kind => `ETCD_${kind}_PEER_URLS=http://${machine.address}:2380`),
      ...['LISTEN', 'ADVERTISE'].map(kind => `ETCD_${kind}_CLIENT_URLS=http://${machine.address}:2379`)
    ])
  }))
  await first.mustRun(`./lockkeeper install server --etcd-endpoints=http://${first.address}:2379`)
  await waitForVoters(first, 3)
  const listIds = async (): Promise<string[]> => (await readMachineStatus(first)).members.map(({ id }) => id).sort()
  const ids = await listIds()

  await t.test('options that would detach a server from its etcd are rejected in preflight', async t => {
    t.match(await install(first, 'server --defaults'), { code: 2, last: { code: 'MemberNotFound' } })
  })

  await t.test('unreadable keys are reported while the old service is still running', async t => {
    await member.mustRun('install -m 600 /dev/null /etc/etcd.key')
    t.match(await install(member, 'member -- --key-file=/etc/etcd.key'), {
      code: 2, last: { message: /etcd\.key as user lockkeeper.*setfacl.*Hosts that already run etcd/s }
    })
  })

  await t.test('the package\'s etcd starts again after a failed install', async t => {
    await member.mustRun('systemctl stop etcd')
    await writeDropIn(member, 'etcd', 'ExecStartPost=/bin/sh -c "test $(id -un) = etcd"')
    const before = await snapshotHost(member)
    t.match(await install(member, 'member'), { code: 1, last: { code: 'ServiceFailed' } })
    t.equal(await snapshotHost(member), before)
    t.equal(await member.mustRun('find /var/lib/etcd ! -user etcd -o ! -group etcd'), '')
    t.equal((await member.run('systemctl start etcd')).code, 0)
    await writeDropIn(member, 'etcd', '')
  })

  await t.test('the data of an etcd that runs under another unit is left alone', async t => {
    await member.mustRun('systemctl disable --now etcd; ' +
      'cp /lib/systemd/system/etcd.service /run/systemd/system/other.service; systemctl start other')
    t.match(await install(member, 'member'), { code: 2, last: { code: 'MemberRunning' } })
    await member.mustRun('systemctl stop other')
  })

  await t.test('the package\'s member is adopted with its ID', async t => {
    t.match(await install(member, `member ${await createToken(first)}`), { code: 0 })
    t.same(await listIds(), ids)
  })

  await t.test('a reinstalled host rejoins without TLS, like the member that it replaces', async t => {
    await member.mustRun('./lockkeeper uninstall member --force; rm -r /var/lib/etcd')
    t.match(await install(member, `member ${await createToken(first)}`), { code: 0 })
    t.equal(await countVoters(first), 3)
    t.equal((await listIds()).filter(id => ids.includes(id)).length, 2)
  })
})

t.test('on a host with another cluster\'s etcd', async t => {
  const machines = await bootMachines(t, 4) as [Machine, Machine, Machine, Machine]
  const [first, packaged, plain, removed] = machines
  for (const machine of machines) await copyBinaries(machine)
  await first.mustRun('./lockkeeper install member --init')
  const token = await createToken(first)
  const advertise = ({ address }: Machine): string => `ETCD_INITIAL_ADVERTISE_PEER_URLS=http://${address}:2380`
  async function readRefusal (machine: Machine): Promise<string> {
    const { last } = await install(machine, `member ${token}`)
    t.match(last, { code: 'DataForeign' })
    return String(last?.message)
  }

  await t.test('--rejoin is advised only once that etcd has stopped, and keeps its data', async t => {
    await startPackagedEtcd(plain, [advertise(plain), 'ETCD_DATA_DIR=/var/lib/etcd'])
    t.notMatch(await readRefusal(plain), '--rejoin')
    await plain.mustRun('systemctl disable --now etcd && mv /lib/systemd/system/etcd.service /etc/systemd/system')
    await plain.mustRun('systemctl daemon-reload')
    const [, unit = '', command = ''] = /move (\S+) aside.*?`(lockkeeper .*?)`/.exec(await readRefusal(plain)) ?? []
    await plain.mustRun(`mv ${unit} /root && echo ${token} | ./${command}`)
    await plain.reboot()
    await waitForVoters(plain, 2)
    t.ok(await plain.check('find /var/lib/etcd -path "*aside*" -name "*.wal" | grep -q .'))
  })

  await t.test('a package\'s directory is to be moved by hand', async t => {
    await startPackagedEtcd(packaged, [advertise(packaged)])
    await packaged.mustRun('systemctl disable --now etcd')
    const [, directory = ''] = /Then move (\S+) out of/.exec(await readRefusal(packaged)) ?? []
    await packaged.mustRun(`mv ${directory} /var/lib/old-etcd`)
    t.match(await install(packaged, `member ${token}`), { code: 0 })
    t.equal(await countVoters(first), 3)
  })

  await t.test('the etcd of a removed member is to be disabled too, although it has exited', async t => {
    const peerUrl = (index: number): string => `http://127.0.0.1:${index}2380`
    const startEtcd = (index: number, dataDir: string): string => `systemd-run --unit=old-${index} etcd ` +
      `--name=m${index} --data-dir=${dataDir} --initial-cluster=m1=${peerUrl(1)},m2=${peerUrl(2)} ` +
      `--listen-peer-urls=${peerUrl(index)} --initial-advertise-peer-urls=${peerUrl(index)} ` +
      `--listen-client-urls=http://127.0.0.1:${index}2379 --advertise-client-urls=http://127.0.0.1:${index}2379`
    await removed.mustRun(`${startEtcd(1, '/var/lib/etcd')} && ${startEtcd(2, '/srv/etcd')}`)
    await until('the member is removed', async () =>
      removed.mustRun('./lockkeeper member remove m1 --yes --etcd-endpoints=http://127.0.0.1:22379'))
    await until('its etcd has exited', async () => !await removed.check('pgrep -f -- "^/usr/bin/etcd --name=m1"'))

    t.match(await install(removed, `member --dry-run ${token}`), {
      code: 2, last: { code: 'DataUnidentified', message: /disable whatever starts it.*--rejoin/ }
    })
    t.match(await install(removed, `member --rejoin ${token}`), { code: 0 })
  })

  await t.test('a key in a home directory is to be copied, because a running etcd may use it', async t => {
    await packaged.mustRun('touch /root/etcd.key')
    t.match(await install(packaged, 'member -- --key-file=/root/etcd.key'), { code: 2, last: { message: /Copy it/ } })
  })
})
