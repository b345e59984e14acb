/** Enables turns beside another tool's etcd.service, as docs/existing-etcd.md says. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, FIND_ETCD } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'

const JOURNAL = 'journalctl --sync; journalctl --identifier=lockkeeper-turn --output=cat --quiet'

buildExecutable()
const hosts = await bootMachines(t, 3)
const initialCluster = hosts.map(({ name, address }) => `${name}=http://${address}:2380`).join()
await Promise.all(hosts.map(async host => {
  const { name, address } = host
  await copyBinaries(host)
  await host.mustRun(`cat > /etc/systemd/system/etcd.service << 'END'
[Service]
Type=notify
ExecStart=/usr/bin/etcd --data-dir=/var/lib/theirs --name=${name} --initial-cluster=${initialCluster} \\
  --listen-peer-urls=http://${address}:2380 --initial-advertise-peer-urls=http://${address}:2380 \\
  --listen-client-urls=http://${address}:2379 --advertise-client-urls=http://${address}:2379
END
systemctl daemon-reload && systemctl start etcd`)
}))
const endpoints = hosts.map(({ address }) => `http://${address}:2379`).join()
for (const host of hosts) await host.mustRun(`./lockkeeper install server --etcd-endpoints ${endpoints}`)

await t.test('the installer changes nothing about their restarts', async t => {
  t.equal(await hosts[0]!.mustRun(`systemctl restart etcd; ${JOURNAL}`), '')
})

await t.test('once the unit is enabled, which restarts nothing, their restarts take turns', async t => {
  const readPids = async (): Promise<string[]> => Promise.all(hosts.map(async host => host.mustRun(FIND_ETCD)))
  const pids = await readPids()
  await followRunbook('existing-etcd.md', 'Restarts and reboots', { 'On each host that runs etcd': hosts })
  t.same(await readPids(), pids)
  const logs = await Promise.all(hosts.map(async host => host.mustRun(`systemctl restart etcd; ${JOURNAL}`)))
  t.match(logs, hosts.map(({ name }) => new RegExp(`${name} \\(\\w+\\) has the turn`)))
})

await t.test('an uninstall removes the unit, and leaves their etcd running', async t => {
  const host = hosts[0]!
  const pid = await host.mustRun(FIND_ETCD)
  await host.mustRun('lockkeeper uninstall server')
  t.equal(await host.mustRun('find /etc/systemd/system -name "lockkeeper-turn*"'), '')
  t.equal(await host.mustRun(FIND_ETCD), pid)
})
