/** Tests clusters over time, on systemd hosts. Requires root, systemd, iproute2 and Go. */
import t from 'tap'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import type { Teardown } from '../../support/etcd.ts'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, readMachineStatus } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'

/** Several lifetimes of the shortest certificate. */
const RENEWAL_TIMEOUT_MS = 240_000

buildExecutable()

async function boot (t: Teardown, count: number): Promise<[Machine, Machine, Machine, ...Machine[]]> {
  const machines = await bootMachines(t, count)
  for (const machine of machines) await copyBinaries(machine)
  return machines as [Machine, Machine, Machine]
}

async function createToken (machine: Machine, options = ''): Promise<string> {
  return (await machine.mustRun(`lockkeeper token create ${options}`)).trim()
}

async function readEtcdPid (machine: Machine): Promise<string> {
  return machine.mustRun('systemctl show --property=MainPID etcd')
}

/** Waits until there are exactly three healthy voters, and returns the expiry times of their certificates. */
async function waitUntilHealthy (machine: Machine, expiringAfterMs = Date.now()): Promise<number[]> {
  return until('three voters are healthy and have current certificates', async () => {
    const { members } = await readMachineStatus(machine)
    const expiries = members.filter(({ role, health }) => role === 'voter' && health === 'healthy')
      .map(({ certificateExpiresAt }) => Date.parse(certificateExpiresAt ?? ''))
    const current = expiries.filter(ms => ms > expiringAfterMs)
    return members.length === 3 && current.length === 3 ? expiries : undefined
  }, RENEWAL_TIMEOUT_MS)
}

t.test('certificates renew unattended, although most members have no CA keys', async t => {
  const machines = await boot(t, 3)
  const [first, second, third] = machines
  await first.mustRun('./lockkeeper install member --init --cert-ttl 60s')
  const token = await createToken(first, '--no-ca-keys')
  await Promise.all([second, third].map(async machine => machine.mustRun(`./lockkeeper install member ${token}`)))
  t.notOk(await third.check('systemctl cat lockkeeper'), 'a member without the keys runs no join API')

  await t.test('commands work on such a member, even if root left a server directory behind', async t => {
    await second.mustRun('mkdir -p -m 700 /var/lib/lockkeeper /var/lib/lockkeeper/members')
    for (const command of ['status', 'member sync', 'settings show']) {
      t.match(await second.run(`lockkeeper ${command}`), { code: 0 }, command)
    }
    t.match(await second.run('lockkeeper cert issue app --out /root/app'), { output: 'does not have the etcd CA key' })
  })

  await t.test('while etcd keeps running', async t => {
    const pids = await Promise.all(machines.map(readEtcdPid))
    // The schedule looks like this after a host's clock has been set back.
    await third.mustRun('echo $(($(date +%s) + 7200)) > /var/lib/etcd/next-sync')
    await waitUntilHealthy(third, Math.max(...await waitUntilHealthy(third)) + 60_000)
    t.same(await Promise.all(machines.map(readEtcdPid)), pids)
    t.match(await first.run('lockkeeper health'), { code: 0 })
  })

  await t.test('after all hosts were off past expiry, when only the server can restore quorum', async t => {
    await Promise.all(machines.map(async machine => machine.cutPower()))
    const expiredAtMs = Date.now() + 61_000
    await until('every certificate has expired', () => Date.now() > expiredAtMs, RENEWAL_TIMEOUT_MS)
    for (const machine of machines.toReversed()) await machine.boot()
    await t.resolves(waitUntilHealthy(third))
  })
})

t.test('the cluster does not depend on the host that bootstrapped it', async t => {
  const [first, second, third, fourth = third] = await boot(t, 4)
  await first.mustRun('./lockkeeper install member --init -- --quota-backend-bytes=4294967296')
  const initialToken = await createToken(first)
  for (const machine of [second, third]) await machine.mustRun(`./lockkeeper install member ${initialToken}`)
  const token = await createToken(first)

  await t.test('--init is refused after that host has lost everything', async t => {
    await first.mustRun('./lockkeeper uninstall member --force; rm -r /var/lib/etcd /var/lib/lockkeeper')
    t.match(await first.run('./lockkeeper install member --init --json'), { code: 2, output: '"ExistingCluster"' })
  })

  await t.test('its token admits a replacement, which has the same settings', async t => {
    await first.cutPower()
    await second.mustRun('lockkeeper member remove --yes host-1')
    await fourth.mustRun(`./lockkeeper install member ${token}`)
    await waitUntilHealthy(fourth)
    t.match(await fourth.mustRun('cat /var/lib/etcd/etcd.env'), 'ETCD_QUOTA_BACKEND_BYTES=4294967296')
  })

  await t.test('a member that was down picks up a changed setting when it starts', async t => {
    await third.cutPower()
    await until('a leader stores it', async () => second.mustRun('lockkeeper settings set max-request-bytes=2097152'))
    await third.boot()
    await waitUntilHealthy(second)
    t.match(await third.mustRun('cat /var/lib/etcd/etcd.env'), 'ETCD_MAX_REQUEST_BYTES=2097152')
  })

  await t.test('a node that rejoins without the CA keys stops running the join API', async t => {
    const keylessToken = await createToken(second, '--no-ca-keys')
    await fourth.mustRun('systemctl stop etcd; rm -r /var/lib/etcd/*')
    await fourth.mustRun(`lockkeeper install member ${keylessToken}`)
    t.notOk(await fourth.check('systemctl cat lockkeeper'))
    t.match(await fourth.run('lockkeeper install server'), { code: 1, output: 'does not have the CA keys' })
    await waitUntilHealthy(fourth)
  })

  await t.test('--peer-url moves a node\'s member and its join API to a new address', async t => {
    const address = '10.98.0.42'
    await third.mustRun(`ip address delete ${third.address}/24 dev eth0; ip address add ${address}/24 dev eth0`)
    await third.mustRun(`lockkeeper install member --peer-url https://${address}:2380`)
    await waitUntilHealthy(second)
    await t.resolves(until('the join API has moved', async () => {
      return (await readMachineStatus(second)).admission.replicas.some(replica => replica.address.includes(address))
    }))
  })

  await t.test('a node moves to an address that an operator has already registered', async t => {
    await second.copy(await buildEtcdTools(), '/usr/bin/etcdctl')
    const { memberId } = JSON.parse(await third.mustRun('cat /var/lib/etcd/member.json')) as { memberId: string }
    await second.mustRun('lockkeeper cert issue admin --out /root/etcd && . /root/etcd/etcdctl.env && ' +
      `etcdctl member update ${memberId} --peer-urls=https://${third.address}:2380`)
    await third.mustRun('lockkeeper status') // A linearizable read, after which this member has applied the update.
    await third.mustRun('lockkeeper member sync') // This must not publish the earlier move again.
    await third.mustRun(`ip address flush dev eth0; ip address add ${third.address}/24 dev eth0`)
    await third.mustRun(`lockkeeper install member --peer-url https://${third.address}:2380`)
    await t.resolves(waitUntilHealthy(second))
  })
})

t.test('--init is refused on a host that has a stopped member outside the service', async t => {
  const [first, second] = await boot(t, 2)
  await first.mustRun('./lockkeeper install member --init')
  await second.mustRun(`systemd-run --unit=joiner /root/lockkeeper join ${await createToken(first)}`)
  await until('the joiner is a voter', async () => {
    return (await readMachineStatus(first)).members.filter(({ role }) => role === 'voter').length === 2
  })
  await first.cutPower()
  await second.mustRun('systemctl stop joiner')
  t.match(await second.run('./lockkeeper install member --init --json'), { output: '"PreviousClusterFound"' })
})

t.test('the quota of a full database can be raised without losing quorum', async t => {
  const machines = await boot(t, 3)
  const [first, second, third] = machines
  await first.mustRun('./lockkeeper install member --init -- --quota-backend-bytes=3000000')
  const token = await createToken(first)
  for (const machine of [second, third]) await machine.mustRun(`./lockkeeper install member ${token}`)
  await first.copy(await buildEtcdTools(), '/usr/bin/etcdctl')
  await first.mustRun('lockkeeper cert issue admin --out /root/etcd')
  const etcdctl = '. /root/etcd/etcdctl.env; etcdctl'
  await first.mustRun(`head -c 500000 /dev/zero | tr '\\0' x > value; while (${etcdctl} put k < value); do :; done`)

  const quota = 'quota-backend-bytes=8589934592'
  t.match(await first.run(`lockkeeper settings set ${quota}`), { code: 1, output: 'lockkeeper status' })
  t.match(await first.run(`lockkeeper install member --json -- --${quota}`), { output: '"ConfirmationRequired"' })
  for (const machine of machines) await machine.mustRun(`lockkeeper install member --yes -- --${quota}`)
  await first.mustRun(`lockkeeper defrag && lockkeeper settings set ${quota}`)
  await Promise.all(machines.map(async machine => machine.mustRun('lockkeeper install member --defaults')))
  t.match(await first.run('lockkeeper doctor'), { code: 0 })
})

t.test('a host without etcd or internet access is told what to install', async t => {
  const [first] = await boot(t, 1)
  await first.mustRun('rm /usr/bin/etcd')
  const result = await first.run('XDG_CACHE_HOME=/root/empty ./lockkeeper install member --init')
  t.match(result, { code: 2, output: /cannot download https:.*etcd-server.*LOCKKEEPER_ETCD_MIRROR/ })
})

t.test('members of an attached cluster inherit flags that etcd does not expose', async t => {
  const [first, second, third] = await boot(t, 3)
  const [clientUrl, peerUrl] = [`http://${first.address}:2379`, `http://${first.address}:2380`]
  const config = {
    'name': 'm1',
    'data-dir': '/srv/m1',
    'listen-client-urls': clientUrl,
    'advertise-client-urls': clientUrl,
    'listen-peer-urls': peerUrl,
    'initial-advertise-peer-urls': peerUrl,
    'initial-cluster': `m1=${peerUrl}`,
    'quota-backend-bytes': 8589934592,
    'heartbeat-interval': 250,
    'election-timeout': 2500
  }
  await first.mustRun(`echo '${JSON.stringify(config)}' > /etc/m1.yaml; systemd-run etcd --config-file=/etc/m1.yaml`)
  await first.mustRun(`./lockkeeper install server --etcd-endpoints=${clientUrl}`)
  const token = await createToken(first)

  await second.mustRun(`./lockkeeper install member ${token}`)
  const environment = await second.mustRun('cat /var/lib/etcd/etcd.env')
  t.match(environment, /QUOTA_BACKEND_BYTES=8589934592$[^]*HEARTBEAT_INTERVAL=250$[^]*ELECTION_TIMEOUT=2500$/m)
  t.match(environment, `ADVERTISE_CLIENT_URLS=http://${second.address}:2379`)

  await second.mustRun('systemctl stop etcd; cd /var/lib/etcd; rm member.json cluster.json /etc/lockkeeper/token')
  await second.mustRun('lockkeeper install member')
  const adopted = await second.mustRun('cat /var/lib/etcd/etcd.env')
  t.match(adopted, /QUOTA_BACKEND_BYTES=8589934592$[^]*HEARTBEAT_INTERVAL=250$/m, 'also when adopted')

  await first.mustRun('lockkeeper settings unset heartbeat-interval election-timeout')
  await third.mustRun(`./lockkeeper install member ${token}`)
  t.match(await third.mustRun('cat /var/lib/etcd/etcd.env'), /HEARTBEAT_INTERVAL=250$[^]*ELECTION_TIMEOUT=2500$/m,
    'also without the settings, because the server has read the flags itself')
  await third.mustRun('lockkeeper install member --yes -- --heartbeat-interval=100')
  t.match(await first.run('lockkeeper doctor --json'),
    { code: 1, output: /"SettingDrift".*different values of --heartbeat-interval/s })
})
