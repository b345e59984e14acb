/** Follows the remedies for restores that were done in the wrong order. Requires root, systemd, iproute2 and Go. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { capture } from '../../support/capture.ts'
import { buildExecutable, REPO_ROOT } from '../../support/executable.ts'
import { waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { bootCluster, createToken, ETCDCTL, readKey, rejoin, transfer, waitUntilFenced, writeKey } from './helpers.ts'

buildExecutable()

const SAN = '"etcd-san=other.example.com, etcd.example.com"'
const machines = await bootCluster(t, { etcdVersion: '3.6.17', afterInit: `lockkeeper settings set ${SAN}` })
const [first, second, third] = machines
const guide = readFileSync(join(REPO_ROOT, 'docs', 'backup.md'), 'utf8')
const restoreOldData = capture(/^# On a fenced host that has not rejoined\n(.*)$/m, guide)

async function cutAndBoot (): Promise<void> {
  await Promise.all(machines.map(async machine => machine.cutPower()))
  await Promise.all(machines.map(async machine => machine.boot()))
  await waitForVoters(first, 3)
}

async function readByName (machine: Machine): Promise<string> {
  await machine.mustRun('grep -q example /etc/hosts || echo 127.0.0.1 etcd.example.com >> /etc/hosts')
  const etcdctl = ETCDCTL.replace('127.0.0.1', 'etcd.example.com')
  return (await machine.mustRun(`${etcdctl} get k --print-value-only`)).trim()
}

await t.test('doctor warns while a host has no etcdutl', async t => {
  await first.mustRun('mv /usr/bin/etcdutl .')
  const report = await first.mustRun('lockkeeper doctor')
  await first.mustRun(`mv etcdutl ${capture(/EtcdutlMissing.*\n.* into (\S+),/, report)}; sync`)
  t.notMatch(await first.mustRun('lockkeeper doctor'), 'EtcdutlMissing')
})

await t.test('the old data can be restored after a host has rejoined the wrong backup', async t => {
  await third.mustRun('lockkeeper backup backup.tgz')
  await writeKey(first, 'k', 'current')
  t.notMatch(await third.mustRun('lockkeeper restore --yes --force backup.tgz'), 'is unknown')
  await waitUntilFenced(first)
  await second.mustRun(`./lockkeeper install member --rejoin ${await createToken(third)}`)
  const mistakenRevision = await writeKey(second, 'k', 'mistaken')

  const refusal = await first.run('lockkeeper member unfence --yes')
  t.match(refusal, { code: 3, output: '"Undo a fence" in docs/backup.md' })
  const unnamed = await first.run(`${restoreOldData} --yes`)
  t.equal(unnamed.code, 3)
  await first.mustRun(`${restoreOldData} --yes ${capture(/add (--replace-cluster \w+)/, unnamed.output)}`)
  await Promise.all([second, third].map(waitUntilFenced))
  await rejoin(first, [second, third])
  await cutAndBoot()
  t.equal(await readKey(third), 'current')
  const revision = await writeKey(third, 'other', 'x')
  t.ok(revision > mistakenRevision && revision < 1e14, `the revision is ${revision}`)
})

await t.test('the same works after --new-ca, once the mistaken cluster has been stopped as documented', async t => {
  await third.mustRun('lockkeeper restore --yes --force --new-ca backup.tgz')
  await waitUntilFenced(first)
  await second.mustRun(`./lockkeeper install member --rejoin ${await createToken(third)}`)

  t.match(await first.run('lockkeeper member unfence --yes'), { code: 3, output: '"Undo a fence" in docs/backup.md' })
  t.match(await first.run(`${restoreOldData} --yes`), { code: 3, output: 'lacks the CA key that could stop it' })
  const stop = capture(/has other CAs, first run `([^`]+)`.* the same for `lockkeeper`/, guide)
  for (const machine of [second, third]) await machine.mustRun(`${stop} && ${stop.replace('etcd', 'lockkeeper')}`)
  await first.mustRun(`${restoreOldData} --yes`)
  await rejoin(first, [second, third])
  await cutAndBoot()
  t.equal(await readKey(third), 'current')
})

await t.test('a plain snapshot keeps the settings of the node, and names those of its own that differ', async t => {
  await first.mustRun(`lockkeeper settings set max-members=5 && ${ETCDCTL} snapshot save snapshot.db`)
  await first.mustRun('lockkeeper settings unset max-members')
  const output = await first.mustRun('lockkeeper restore --yes --force snapshot.db')
  t.match(output, /of the restored data: max-members=5\. /)
  t.notMatch(output, 'is unknown')
  await rejoin(first, [second, third])
  t.equal(await readByName(third), 'current')
})

await t.test('a backup on hosts that were provisioned again names the settings to set again', async t => {
  await first.mustRun('lockkeeper backup lost.tgz')
  for (const machine of machines) {
    await machine.mustRun('lockkeeper uninstall member --force && rm -rf /var/lib/etcd /var/lib/lockkeeper')
  }
  await transfer(first, second, 'lost.tgz')
  await second.mustRun('./lockkeeper install member --init')
  await rejoin(second, [first, third])

  const refusal = await second.run('lockkeeper restore --yes lost.tgz')
  t.match(refusal, { code: 3, output: 'The result is a copy' })
  t.notMatch(refusal.output, 'newest')
  const plan = await second.mustRun('lockkeeper restore --yes --force --keep-ca lost.tgz')
  await second.mustRun(`lockkeeper settings set ${capture(/Discard these settings of the restored data: (.*)/, plan)}`)
  await rejoin(second, [first, third])
  await cutAndBoot()
  for (const machine of machines) t.equal(await until('it serves the name', async () => readByName(machine)), 'current')
})
