/** Cuts the power during a restore. The original cluster turns out to be alive, and the operator keeps it. */
import assert from 'node:assert/strict'
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, readFindings } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { createToken, transfer } from '../restore/helpers.ts'
import { copyPrograms, installCluster } from './cluster.ts'
import type { Trio } from './cluster.ts'
import { cutWhenWritten } from './moments.ts'

const RESTORE = './lockkeeper restore --yes backup.tgz'

buildExecutable()

async function readRemedy (machine: Machine): Promise<string> {
  const findings = await readFindings(machine, './lockkeeper')
  return findings.find(({ code }) => code === 'RestoreIncomplete')?.remediation ?? assert.fail(JSON.stringify(findings))
}

t.test('an interrupted restore can be abandoned', async t => {
  const machines = await bootMachines(t, 4)
  const [first, second, third, spare] = machines as [...Trio, Machine]
  for (const machine of machines) await copyPrograms(machine)
  const members: Trio = [first, second, third]
  const ledger = await installCluster(members)
  await third.mustRun('lockkeeper backup backup.tgz')
  await transfer(third, spare, 'backup.tgz')
  // This writes a key that the backup lacks.
  await ledger.audit(first)
  const token = await createToken(first)

  function findRejoin (message: string): string {
    const command = /`(lockkeeper install member --rejoin .*?)`/.exec(message)?.[1] ?? assert.fail(message)
    return `echo ${token} | ./${command}`
  }

  await t.test('on a member, although it was forced and is half applied', async t => {
    // A mount point cannot be renamed, so the restore stops right after its commit.
    await third.mustRun('mount --bind /var/lib/etcd/etcd/member /var/lib/etcd/etcd/member')
    t.match(await third.run(`${RESTORE} --force`), { code: 1, output: 'cannot move the restored data into place' })
    await third.reboot()
    t.match(await readRemedy(third), 'omit any --force')

    const { code, output } = await third.run(RESTORE)
    t.equal(code, 3, 'the rerun yields')
    await third.reboot()
    await third.mustRun(findRejoin(output))
    await third.reboot()
    await t.resolves(ledger.auditMembers(members))
  })

  await t.test('on a spare host, where no install starts the restored cluster', async t => {
    const rules = members.map(({ address }) => `prohibit to ${address}`)
    for (const rule of rules) await spare.mustRun(`ip rule add ${rule}`)
    const restore = `${RESTORE} --assume-lost --peer-url=https://${spare.address}:2380`
    await cutWhenWritten(spare, restore, '/etc/lockkeeper/sync-loop.sh')
    for (const rule of rules) await spare.mustRun(`ip rule delete ${rule}`)
    t.match(await spare.run('./lockkeeper install member --json'), { code: 1, output: '"RestoreIncomplete"' })

    const rejoin = findRejoin(await readRemedy(spare))
    await cutWhenWritten(spare, rejoin, '/etc/systemd/system/multi-user.target.wants/etcd.service')
    await t.resolves(ledger.auditSurvivor(first, spare), 'nor does a rejoin that is interrupted')
    await spare.mustRun('./lockkeeper install member')
    await spare.reboot()
    await t.resolves(ledger.auditMembers(machines))
    t.notOk(await spare.check('test -e /var/lib/etcd/restore.json'))
  })
})
