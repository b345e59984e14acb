/**
 * Runs the examples in docs/provisioning.md on hosts. Requires root, systemd, iproute2, curl, ansible-core,
 * openssh-server and cloud-init.
 */
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { findLoggedTokens, runPlaybook, writeInventory } from '../support/ansible.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { SSHD } from '../support/sshd.ts'
import { createUserData } from '../../support/user-data.ts'
import { SERVICES } from './helpers.ts'

const run = promisify(execFile)

type Machines = [first: Machine, second: Machine, third: Machine]

t.before(buildExecutable)

// The suite `autoscaling` runs the template on hosts.
t.test('cloud-init accepts the template', async t => {
  const { text, directory } = await createUserData(t, '--bootstrap-expect 3')
  await writeFile(join(directory, 'member.yaml'), text)
  await t.resolves(run('cloud-init', ['schema', '--config-file', join(directory, 'member.yaml')]))
})

t.test('Ansible', async t => {
  const machines = await bootMachines(t, 3) as Machines
  const [first, second, third] = machines
  for (const machine of machines) await machine.copy(await findTestEtcd(), '/usr/bin/etcd')
  const directory = await temporaryDirectory(t)
  const inventory = await writeInventory(directory, machines)
  const play = async (...args: readonly string[]): Promise<number[]> => runPlaybook('etcd.yml', inventory, ...args)
  const readStarts = async (): Promise<string[]> =>
    Promise.all(machines.map(async machine => machine.mustRun(`systemctl show --property=InvocationID ${SERVICES}`)))
  const bootstrap = '--extra-vars=lockkeeper_bootstrap=true'
  const newFlag = '--extra-vars={"etcd_flags": ["--metrics=extensive"]}'

  await t.test('creates a cluster only if asked to, and not in check mode', async t => {
    await t.rejects(play('--check'), /lockkeeper_bootstrap=true/)
    t.same(await play('--check', bootstrap), [1, 2, 2])
    t.notOk(await first.check('test -e /root/lockkeeper'))
    await play(bootstrap, `--limit=${first.name},${second.name}`)
    await waitForVoters(first, 2)
  })

  await t.test('restarts one of two voters without waiting at a prompt', async t => {
    const limit = `--limit=${second.name}`
    t.same(await play(limit, newFlag), [1])
    t.same(await play(limit), [1])
  })

  await t.test('a join that fails shows its error, and not its token', async t => {
    const badOption = '--extra-vars={"lockkeeper_options": ["--peer-url=nonsense"]}'
    await t.rejects(play(`--limit=${third.name}`, badOption, '-vvvv'), /"msg": "[^"]*--peer-url/)
  })

  await t.test('with --limit, a new host joins, and creates no cluster while the members are silent', async t => {
    const limit = `--limit=${third.name}`
    for (const machine of [first, second]) await machine.mustRun(`systemctl stop ${SSHD}`)
    await t.rejects(play(limit, bootstrap), /may have the only members/)
    t.notOk(await third.check('test -e /var/lib/etcd/member.json'))
    await second.mustRun(`systemctl start ${SSHD}`)
    await play(limit, bootstrap, '-vvvv')
    await waitForVoters(first, 3)
    await first.mustRun(`systemctl start ${SSHD}`)
  })

  await t.test('no journal has a token', async t => {
    t.same(await findLoggedTokens(machines), [])
  })

  await t.test('a second run changes nothing, and check mode only reports a new flag', async t => {
    const starts = await readStarts()
    t.same(await play(bootstrap), [0, 0, 0])
    t.same(await play('--check'), [0, 0, 0])
    t.same(await play('--check', newFlag), [1, 1, 1])
    t.same(await readStarts(), starts)
  })

  await t.test('applies a new flag once', async t => {
    t.same(await play(newFlag), [1, 1, 1])
    for (const machine of machines) t.match(await machine.mustRun('cat /run/etcd/etcd.env'), /METRICS=.?extensive/)
    t.same(await play(newFlag), [0, 0, 0])
  })

  await t.test('starts a stopped cluster, one host at a time', async t => {
    for (const machine of machines) await machine.mustRun(`systemctl stop ${SERVICES}`)
    t.same(await play(newFlag, '--forks=1'), [1, 1, 1])
    await waitForVoters(first, 3)
  })
})
