/** Tests the installer's own checks and steps, beside a stand-in for k0s. test/long/k0s/ runs real k0s. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootMachines, copyBinaries, installFakeK0s, startFakeK0s, waitForK0s, waitForVoters
} from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { install, snapshotHost, writeDropIn } from './helpers.ts'

const K0S_PID = 'systemctl show --property=MainPID k0scontroller'
const PROBE_API = 'curl -sk https://localhost:9443/livez'

t.before(buildExecutable)

t.test('on three controllers', async t => {
  const machines = await bootMachines(t, 3) as [Machine, Machine, Machine]
  const [first, second, third] = machines
  for (const machine of machines) await copyBinaries(machine)
  await startFakeK0s(first)

  await t.test('mistyped options are rejected before k0s is touched', async t => {
    const before = await snapshotHost(first) + await first.mustRun(K0S_PID)
    for (const args of ['--k0s /srv/k0s', '--k0s --listen 192.0.2.1:9443', '--k0s --listen :9444']) {
      t.match(await install(first, `server ${args}`), { code: 2 }, args)
    }
    t.equal(await snapshotHost(first) + await first.mustRun(K0S_PID), before)
  })

  await t.test('a crashing server fails the install, and the built-in API returns', async t => {
    await writeDropIn(first, 'lockkeeper', 'RuntimeMaxSec=1500ms')
    t.match(await install(first, 'server --k0s'), { code: 1, last: { code: 'ServiceFailed' } })
    t.match(await first.mustRun(PROBE_API), '404')
    await writeDropIn(first, 'lockkeeper', '')
  })

  await t.test('install warns about the restart, and returns once tokens can be created', async t => {
    const result = await first.run('./lockkeeper install server --k0s --hold=7s --json && k0s token create')
    t.match(result, { code: 0, output: /QuorumAtRisk/ })
    for (const machine of [second, third]) await startFakeK0s(machine, { joinThrough: first })
    await waitForVoters(first, 3)
  })

  await t.test('parallel installs restart one controller at a time', async t => {
    const intervals = await Promise.all([second, third].map(async machine => {
      await machine.mustRun('./lockkeeper install server --k0s')
      const read = async (unit: string, property: string): Promise<number> =>
        Number(await machine.mustRun(`systemctl show --value --property=${property}TimestampMonotonic ${unit}`))
      return { down: await read('k0scontroller', 'ActiveExit'), up: await read('lockkeeper', 'ActiveEnter') }
    }))
    t.ok(Math.min(...intervals.map(({ up }) => up)) < Math.max(...intervals.map(({ down }) => down)))
  })

  await t.test('a rerun restores a dropped flag without restarting k0s or discarding options', async t => {
    const pid = await first.mustRun(K0S_PID)
    await first.mustRun('k0s install controller --force; ./lockkeeper install server --k0s')
    t.match(await first.mustRun('systemctl cat k0scontroller; cat /etc/lockkeeper/*.yaml'), /control-api.*hold: 7s/s)
    t.equal(await first.mustRun(K0S_PID), pid)
  })

  await t.test('a rerun names the file with a --listen address that k0s no longer uses', async t => {
    await second.mustRun('./lockkeeper install server --k0s --listen=:9443; mkdir -p /etc/k0s; ' +
      'echo "spec: {api: {k0sApiPort: 9444}}" > /etc/k0s/k0s.yaml; systemctl restart k0scontroller')
    await waitForK0s(second)
    t.match(await install(second, 'server --k0s'), { code: 2, last: { message: /remove it from \S+server\.yaml/ } })
    await second.mustRun('sed -i /^listen:/d /etc/lockkeeper/server.yaml')
    t.match(await install(second, 'server --k0s'), { code: 0, last: { message: /:9444/ } })
  })

  await t.test('an unrelated etcd.service does not conflict with the server', async t => {
    await first.mustRun('printf "[Service]\\nExecStart=/bin/sleep infinity\\n" > /etc/systemd/system/etcd.service')
    await first.mustRun('systemctl start etcd')
    t.match(await install(first, 'server'), { code: 0, last: { changed: false } })
  })

  await t.test('uninstall restores the built-in API even if another tool wrote the flag', async t => {
    await first.mustRun('k0s install controller --force --disable-components=helm,control-api')
    await first.mustRun('lockkeeper uninstall server')
    t.match(await first.mustRun('systemctl cat k0scontroller'), /controller --disable-components=helm$/m)
    t.match(await first.mustRun(PROBE_API), '404')
    t.match(await first.mustRun('lockkeeper uninstall server --json'), '"changed":false', 'it can be repeated')
    t.notMatch(await first.mustRun('systemctl cat k0scontroller; ls /var/lib/lockkeeper'), /lockkeeper guard|k0s\.json/)
  })

  await t.test('uninstall works after k0s has been removed', async t => {
    await third.mustRun('systemctl disable --now k0scontroller; rm -r /etc/systemd/system/k0s* /var/lib/k0s')
    t.match(await third.run('lockkeeper uninstall server'), { code: 0 })
  })
})

t.test('before the first start of k0s', async t => {
  const [first] = await bootMachines(t, 1) as [Machine]
  await copyBinaries(first)
  await installFakeK0s(first)

  await t.test('install works without a unit, and the server follows the data directory that k0s gets', async t => {
    t.match(await install(first, 'server --k0s'), { code: 0, last: { changed: true } })
    t.match(await install(first, 'server --k0s'), { code: 0, last: { changed: false } })
    t.equal((await first.run('lockkeeper doctor')).code, 1, 'nothing is protected yet')
    await first.mustRun('k0s install controller --data-dir=/srv/k0s --disable-components=control-api')
    await first.mustRun('systemctl start k0scontroller')
    t.match(await until('doctor passes', async () => first.mustRun('lockkeeper doctor')), 'Protected: 1 of 1')
  })

  await t.test('install refuses if the next start of k0s would not use the data', async t => {
    await first.mustRun('k0s install controller --force; systemctl daemon-reload')
    t.match(await install(first, 'server --k0s'), { code: 2, last: { code: 'K0sUnitUnsupported' } })
  })
})
