/** Tests an old majority that returns after a restore, and the undo. Requires root, systemd, iproute2 and Go. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { buildExecutable, REPO_ROOT } from '../../support/executable.ts'
import { waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { bootCluster, readKey, rejoin, waitUntilFenced, writeKey } from './helpers.ts'

buildExecutable()

/** Returns the first shell block after a heading in docs/backup.md. */
function readRecipe (heading: string): string {
  const [, section = ''] = readFileSync(join(REPO_ROOT, 'docs', 'backup.md'), 'utf8').split(`### ${heading}\n`)
  return `set -e\n${/^```sh\n([^]*?)^```$/m.exec(section)?.[1] ?? 'false'}`
}

async function listFindings (machine: Machine): Promise<string> {
  return (await machine.run('lockkeeper doctor --json')).output
}

t.test('an old majority that returns after a restore', async t => {
  const machines = await bootCluster(t, { etcdVersion: '3.6.17' })
  const [first, second, third] = machines
  const majority = [first, second]
  await Promise.all(majority.map(async machine => machine.cutPower()))
  await third.mustRun('lockkeeper restore --from-local-data --assume-lost --yes')

  await t.test('keeps running while the successor is down, although its server sends the notice', async t => {
    await third.mustRun('systemctl stop etcd')
    await Promise.all(majority.map(async machine => machine.boot()))
    await until('the notice is ignored', async () => first.mustRun('journalctl -u lockkeeper | grep notice-ignored'))
    await until('the old cluster takes a write', async () => writeKey(first, 'k', 'late'))
    t.match(await listFindings(first), '"NoticeIgnored"')
  })

  await t.test('stops once the successor serves, and says how to read the writes that it took', async t => {
    await third.mustRun('systemctl start etcd')
    await Promise.all(majority.map(waitUntilFenced))
    t.match(await listFindings(first), '"ServedAfterRestore"')
    await first.mustRun(readRecipe('Read the data of a fenced member'))
    t.match(await first.mustRun('cat fenced/keys.txt'), /^k\nlate$/m)
  })

  await t.test('is not chosen again while that would leave no cluster', async t => {
    await second.cutPower()
    t.match(await first.run('lockkeeper member unfence --yes'), { code: 3, output: second.address })
    t.equal(await readKey(third), 'saved')
    await second.boot()
    await until('its server is back', async () => second.mustRun('curl -sk https://127.0.0.1:9443/v1beta1/fences'))
  })

  await t.test('replaces the successor after an undo, even once every host has rebooted', async t => {
    for (const machine of majority) await machine.mustRun(readRecipe('Undo a fence').replace('unfence', '$& --yes'))
    await Promise.all(machines.map(async machine => machine.reboot()))
    t.equal(await until('the old cluster is back', async () => readKey(second)), 'late')
    await waitUntilFenced(third)
    await rejoin(first, [third])
    await Promise.all(machines.map(async machine => machine.reboot()))
    await waitForVoters(third, 3)
    t.equal(await readKey(third), 'late')
  })
})
