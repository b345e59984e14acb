/** Cuts the power of all hosts while a restored spare fences a cluster of three, and while that is undone. */
import assert from 'node:assert/strict'
import type { Machine } from '../../support/machines.ts'
import { bootHosts, findRunningCluster, installCluster, reimage } from './cluster.ts'
import type { Trio } from './cluster.ts'
import { testPowerLoss } from './cuts.ts'

testPowerLoss('two clusters', async (t, cuts) => {
  const machines = await bootHosts(t, cuts.random, 4)
  const [spare, ...members] = cuts.random.shuffle(machines) as [Machine, ...Trio]
  const original = await installCluster(members)

  while (cuts.areDue) {
    const [first, ...others] = cuts.random.shuffle(members) as Trio
    await first.mustRun('./lockkeeper backup backup.tgz')
    await spare.copy(first.toDiskPath('/root/backup.tgz'), '/root/backup.tgz')

    const copy = original.fork()
    await cuts.run({
      name: 'restore (on a new host)',
      host: spare,
      command: './lockkeeper restore --yes --no-fence backup.tgz',
      async checkInterrupted () {
        if (await findRunningCluster(spare) !== undefined) await copy.audit(spare)
        await original.audit(first)
      },
      checkFinished: async () => copy.auditMembers([spare])
    })

    await cuts.run({
      name: 'fence',
      host: spare,
      targets: members,
      command: `./lockkeeper fence --yes --host=${first.address} ${original.clusterId}`,
      checkInterrupted: async () => copy.audit(spare),
      async checkFinished () {
        await copy.auditMembers([spare])
        for (const member of members) await assertFenced(member)
      }
    })

    await cuts.run({
      name: 'member unfence',
      host: first,
      targets: [spare],
      lacksQuorum: true,
      command: './lockkeeper member unfence --yes',
      async checkInterrupted () {
        // The fence may be lifted only once the other cluster stays stopped.
        if (!await isFenced(first)) await assertFenced(spare)
      },
      async checkFinished () {
        await assertFenced(spare)
        assert.equal(await findRunningCluster(first), original.clusterId)
      }
    })
    for (const member of others) await member.mustRun('./lockkeeper member unfence --yes')
    await original.auditMembers(members)
    await reimage(spare)
  }
})

async function isFenced (machine: Machine): Promise<boolean> {
  return machine.check('test -e /var/lib/etcd/fenced.json')
}

async function assertFenced (machine: Machine): Promise<void> {
  assert.equal(await findRunningCluster(machine), undefined, `${machine.name} has started etcd`)
  assert.equal(await isFenced(machine), true, `${machine.name} is not fenced`)
}
