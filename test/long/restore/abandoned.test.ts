/** Goes back to the cluster that an interrupted restore has fenced. Requires root, systemd, iproute2 and Go. */
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { FIND_ETCD, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { bootCluster, createToken, killAtStep, readKey, waitUntilFenced, writeKey } from './helpers.ts'

buildExecutable()

t.test('a forced restore that has fenced the old members can be abandoned', async t => {
  const [first, ...others] = await bootCluster(t, { etcdVersion: '3.6.17' })

  /** Leaves the old cluster fenced, with a write that the backup lacks. */
  async function interruptRestore (step: string): Promise<void> {
    await writeKey(first, 'k', 'saved')
    await first.mustRun('lockkeeper backup backup.tgz')
    await writeKey(first, 'k', `'${step}'`)
    await killAtStep(first, 'lockkeeper restore --yes --force backup.tgz', step)
    await first.mustRun('test -e /var/lib/etcd/restore.json')
    await Promise.all(others.map(waitUntilFenced))
  }

  /** Follows "If the restore does not finish" in docs/backup.md. */
  async function keepOldCluster (unfenceOptions: string): Promise<void> {
    for (const machine of others) await machine.mustRun(`lockkeeper member unfence --yes ${unfenceOptions}`)
    const token = await until('the old cluster serves', async () => createToken(others[0]))
    await first.mustRun('systemctl disable --now etcd && sync -f /etc')
    await first.mustRun(`./lockkeeper install member --rejoin ${token}`)
    await waitForVoters(first, 3)
  }

  async function checkMember (t: Test, machine: Machine, value: string): Promise<void> {
    t.equal(await readKey(machine), value, `${machine.name} has the write that followed the backup`)
    await t.resolves(until(`doctor passes on ${machine.name}`, async () => machine.check('lockkeeper doctor')))
    t.ok(await machine.check('systemctl is-active lockkeeper-sync'), `${machine.name} runs its sync service`)
  }

  await t.test('before the restored member has started', async t => {
    const step = 'set up the services'
    await interruptRestore(step)
    t.notOk(await first.check(FIND_ETCD), 'no cluster serves')
    await keepOldCluster('--assume-lost')
    for (const machine of [first, ...others]) await checkMember(t, machine, step)
  })

  await t.test('while the restored member serves', async t => {
    const step = 'confirm that no other cluster has quorum'
    await interruptRestore(step)
    t.equal(await readKey(first), 'saved', 'it has the data of the backup')
    await keepOldCluster('')
    for (const machine of [first, ...others]) await checkMember(t, machine, step)
  })
})
