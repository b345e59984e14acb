/** Reboots three hosts with the playbook while a client writes, and has an installer take turns with a maintenance. */
import t from 'tap'
import { pollUntil } from '../../../src/lib/poll.ts'
import { runPlaybook, writeInventory } from '../support/ansible.ts'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, FIND_ETCD, readMachineStatus } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { followRunbook } from '../support/runbook.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { copyPrograms, installCluster } from '../power-loss/cluster.ts'
import type { Trio } from '../power-loss/cluster.ts'
import { writeDuring } from './writes.ts'

const MAX_GAP_MS = 1_000

buildExecutable()
const [client, ...hosts] = await bootMachines(t, 4) as [Machine, ...Trio]
const [first, second] = hosts
for (const host of hosts) {
  await copyPrograms(host)
  // The real `shutdown` goes through logind, which these machines lack.
  await host.mustRun(`rm /sbin/shutdown && cat > /sbin/shutdown << 'END' && chmod 755 /sbin/shutdown
#!/bin/sh
exec systemctl start --no-block --job-mode=replace-irreversibly reboot.target
END`)
}
const ledger = await installCluster(hosts)
const directory = await temporaryDirectory(t)
const inventory = await writeInventory(directory, hosts)

/** Boots a host once its systemd has exited. The machines share a kernel, so it also needs a new boot ID. */
async function powerOnAfterShutdown (host: Machine, playEnded: AbortSignal): Promise<void> {
  const hasExited = async (): Promise<boolean> => (await host.run('true')).code !== 0
  const isDone = await pollUntil(hasExited, { intervalMs: 1_000, signal: playEnded })
  if (!isDone) throw new Error(`${host.name} has not shut down`)
  await host.reboot()
  await host.mustRun('id=/proc/sys/kernel/random; cat $id/uuid > /run/boot-id && mount --bind /run/boot-id $id/boot_id')
}

await t.test('the playbook reboots every host, and the client loses no write and never waits a second', async t => {
  const { count, gapMs, lostKeys } = await writeDuring(t, client, hosts, async () => {
    const playEnded = new AbortController()
    const play = runPlaybook('reboot.yml', inventory).finally(() => { playEnded.abort() })
    await Promise.all([play, ...hosts.map(async host => powerOnAfterShutdown(host, playEnded.signal))])
  })
  t.ok(gapMs <= MAX_GAP_MS, `the longest gap between ${count} writes is ${Math.round(gapMs)} ms`)
  t.same(lostKeys, [], 'no write is lost')
  for (const host of hosts) await ledger.audit(host)
  t.has(await readMachineStatus(first), { failureTolerance: 1 })
})

await t.test('an installer waits for another host\'s turn, but not for its own', async t => {
  const restart = 'lockkeeper install member -- --log-level=warn'
  const readPids = async (): Promise<string[]> => Promise.all(hosts.map(async host => host.mustRun(FIND_ETCD)))
  const oldPids = await readPids()
  const listRestarted = async (): Promise<boolean[]> => (await readPids()).map((pid, index) => pid !== oldPids[index])
  const begin = { 'On the host, before it goes down': [first], 'On the host, once it is back': [] }
  await followRunbook('runbooks.md', 'Patch or reboot the hosts', begin)
  const waiting = second.run(`${restart} > install.log 2>&1`)
  await until('the installer waits', async () => second.check('grep --quiet "is in maintenance" install.log'))
  await first.mustRun(restart)
  t.same(await listRestarted(), [true, false, false])

  const end = { 'On the host, before it goes down': [], 'On the host, once it is back': [first] }
  await followRunbook('runbooks.md', 'Patch or reboot the hosts', end)
  t.has(await waiting, { code: 0 })
  t.same(await listRestarted(), [true, true, false])
})

await t.test('a host that was removed while it was off does not wait to end its turn', async t => {
  await first.mustRun('lockkeeper maintenance begin')
  await first.cutPower()
  await second.mustRun(`lockkeeper member remove --yes ${first.name}`)
  await first.boot()
  t.match(await first.run('lockkeeper maintenance end --timeout=2m'), { output: /removed/ })
  t.notMatch(await second.mustRun('lockkeeper status'), /maintenance/)
})

await t.test('with two voters, the playbook fails instead of waiting at a prompt', async t => {
  await t.rejects(runPlaybook('reboot.yml', inventory, `--limit=${second.name}`), /--yes/)
})
