/** Restarts and reboots the hosts of a standalone cluster with systemd's own commands, and nothing else. */
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, FIND_ETCD } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { copyPrograms, installCluster } from '../power-loss/cluster.ts'
import type { Trio } from '../power-loss/cluster.ts'
import { waitForFreeTurn, writeDuring } from './writes.ts'

/** Three members that stop together cause a gap of over 10 s. The benchmark has the figure for an idle machine. */
const MAX_GAP_MS = 5_000
const DROP_IN = '/etc/systemd/system/etcd.service.d/hook.conf'

buildExecutable()
const [client, ...hosts] = await bootMachines(t, 4) as [Machine, ...Trio]
const [first, second, third] = hosts
for (const host of hosts) await copyPrograms(host)
const ledger = await installCluster(hosts)

/** Runs a command, and returns what lockkeeper-turn.service has logged meanwhile. */
async function logDuring (host: Machine, command: string): Promise<string> {
  const journal = 'journalctl --sync; journalctl --identifier=lockkeeper-turn --output=cat --quiet'
  const before = await host.mustRun(journal)
  await host.mustRun(command)
  return (await host.mustRun(journal)).slice(before.length)
}

async function waitForLog (host: Machine, text: string): Promise<void> {
  const invocation = '$(systemctl show --value --property=InvocationID lockkeeper-turn)'
  await until(`${host.name} logs "${text}"`, async () =>
    host.check(`journalctl --output=cat _SYSTEMD_INVOCATION_ID=${invocation} | grep --quiet '${text}'`))
}

await t.test('three restarts at once take turns', async t => {
  const logs: string[] = []
  const writes = await writeDuring(t, client, hosts, async () => Promise.all(hosts.map(async host => {
    logs.push(await logDuring(host, 'systemctl restart etcd'))
  })))
  t.ok(writes.gapMs < MAX_GAP_MS, `the longest gap is ${Math.round(writes.gapMs)} ms`)
  t.same(writes.lostKeys, [])
  t.match(logs[0], /^asking for a turn before the restart$/m)
  t.match(logs, [/has the turn/, /is restarting.*has the turn/s, /is restarting.*has the turn/s])
  await waitForFreeTurn(hosts)
})

await t.test('three reboots at once take turns, and `doctor` finds no problem in that', async t => {
  const events: string[] = []
  const writes = await writeDuring(t, client, hosts, async () => Promise.all(hosts.map(async host => {
    await host.shutDown('reboot')
    events.push('down')
    await host.cutPower()
    if (events.length === 5) {
      const other = hosts.find(candidate => candidate !== host)!
      t.match(await other.run('lockkeeper status'), { code: 0, output: `${host.name} is restarting` })
      t.match(await other.run('lockkeeper doctor'), { code: 0, output: /^(?!.*(warning|error))/is })
    }
    await sleep(2_000)
    events.push('up')
    await host.boot()
  })))
  t.same(events, ['down', 'up', 'down', 'up', 'down', 'up'])
  t.ok(writes.gapMs < MAX_GAP_MS, `the longest gap is ${Math.round(writes.gapMs)} ms`)
  t.same(writes.lostKeys, [])
  await waitForFreeTurn(hosts)
  await ledger.audit(first)
})

await t.test('a stop ends the wait of a restart, and a crash does not wait', async t => {
  await first.mustRun('lockkeeper maintenance begin')
  await second.mustRun('systemctl restart --no-block etcd')
  await waitForLog(second, 'is in maintenance')
  t.match(await logDuring(second, 'systemctl stop etcd'), 'the restart has become a stop')
  await second.mustRun('systemctl start etcd')

  const pid = await second.mustRun(FIND_ETCD)
  await second.mustRun(`kill -KILL ${pid}`)
  await until('systemd has started etcd again', async () => await second.mustRun(FIND_ETCD) !== pid)
  await until('the unit is active again', async () => second.mustRun('systemctl is-active lockkeeper-turn'))
})

await t.test('a restart waits for an operator\'s turn only as long as turn-timeout says', async t => {
  await first.mustRun('lockkeeper settings set turn-timeout=5s')
  t.match(await logDuring(second, 'systemctl restart etcd'), /continuing without a turn: .* is in maintenance/)
  await first.mustRun('lockkeeper settings set turn-timeout=0')
  t.match(await logDuring(second, 'systemctl restart etcd'), 'continuing without a turn: the setting turn-timeout is 0')
  await first.mustRun('lockkeeper settings set turn-timeout=10m')
})

await t.test('a Lockkeeper that hangs or is missing does not hold up a restart', async t => {
  const program = '/usr/local/bin/lockkeeper'
  await second.mustRun(`mv ${program} /root/kept
    printf '#!/bin/sh\\nsleep 1000\\n' > ${program} && chmod 755 ${program}`)
  t.match(await logDuring(second, 'timeout 120 systemctl restart etcd'), 'lockkeeper hangs')
  t.match(await logDuring(second, `rm ${program} && timeout 60 systemctl restart etcd`), 'not found')
  await second.mustRun(`mv /root/kept ${program}`)
  t.match(await first.mustRun('lockkeeper maintenance end'), 'has caught up')
})

await t.test('`begin` in a stop hook takes over the turn of the installer on its host', async t => {
  await waitForFreeTurn(hosts)
  await third.mustRun(`mkdir -p $(dirname ${DROP_IN}) && cat > ${DROP_IN} << 'END' && systemctl daemon-reload
[Service]
ExecStop=+/usr/local/bin/lockkeeper maintenance begin --reason hook --timeout 1m
END`)
  await third.mustRun('lockkeeper install member -- --log-level=warn')
  t.match(await first.mustRun('lockkeeper status'), new RegExp(`In maintenance: ${third.name}, .*: hook`))
  await third.mustRun(`rm ${DROP_IN} && systemctl daemon-reload && lockkeeper maintenance end`)
})

await t.test('an uninstall removes the unit', async t => {
  await third.mustRun('lockkeeper uninstall member --yes')
  t.equal(await third.mustRun('find /etc/systemd/system -name "lockkeeper-turn*"'), '')
  t.notOk(await third.run('systemctl is-active --quiet lockkeeper-turn').then(({ code }) => code === 0))
  t.match(await third.run('./lockkeeper maintenance end'), { code: 0, output: 'no turn' })
  t.match(await logDuring(second, 'systemctl restart etcd'), 'continuing without a turn: the cluster has two voters')
})
