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

/** Leaves a member with a half-applied restore, and cuts its power. */
async function interruptForcedRestore (member: Machine): Promise<void> {
  // A mount point cannot be renamed, so the restore stops right after its commit.
  await member.mustRun('mount --bind /var/lib/etcd/etcd/member /var/lib/etcd/etcd/member')
  assert.match((await member.run(`${RESTORE} --force`)).output, /cannot move the restored data into place/)
  await member.reboot()
}

t.test('an interrupted restore can be abandoned', async t => {
  const machines = await bootMachines(t, 4)
  const [first, second, third, spare] = machines as [...Trio, Machine]
  for (const machine of machines) await copyPrograms(machine)
  const members: Trio = [first, second, third]
  let ledger = await installCluster(members)
  await third.mustRun('lockkeeper backup backup.tgz')
  await transfer(third, spare, 'backup.tgz')
  // This writes a key that the backup lacks.
  await ledger.audit(first)
  let token = await createToken(first)

  function findRejoin (message: string): string {
    const command = /`(lockkeeper install member --rejoin .*?)`/.exec(message)?.[1] ?? assert.fail(message)
    return `echo ${token} | ./${command}`
  }

  await t.test('on a member, although it was forced and is half applied', async t => {
    await interruptForcedRestore(third)
    t.match(await readRemedy(third), 'omit any --force')

    await second.cutPower()
    t.match(await third.run(RESTORE), { code: 3, output: 'cannot abandon' }, 'the old cluster must have quorum first')
    await second.boot()
    await ledger.audit(second)

    const { code, output } = await third.run(RESTORE)
    t.equal(code, 3, 'the rerun yields')
    await third.reboot()
    await third.mustRun(findRejoin(output))
    await third.reboot()
    await t.resolves(ledger.auditMembers(members))
  })

  await t.test('on a member that the old cluster needs for its quorum', async t => {
    await second.cutPower()
    await interruptForcedRestore(third)
    const { output: refusal } = await third.run(RESTORE)
    const remedy = /`(lockkeeper restore .*?)`/.exec(refusal)?.[1] ?? assert.fail(refusal)
    await first.mustRun(`${remedy} --yes --assume-lost`)
    ledger = ledger.fork()
    token = await createToken(first)

    await third.mustRun('systemctl disable --now etcd && sync -f /etc')
    const rejoin = findRejoin((await third.run(RESTORE)).output)
    await third.mustRun(rejoin)
    await third.reboot()
    await second.boot()
    // The cluster has two voters, so the reboot has cost it its quorum. Until that returns, a rejoin is refused.
    await ledger.auditMembers([first, third])
    await second.mustRun(rejoin)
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
