/** Cuts the power while the only survivor of three members restores a backup, or its own data. */
import assert from 'node:assert/strict'
import { rejoin, waitUntilFenced } from '../restore/helpers.ts'
import { bootHosts, findRunningCluster, installCluster } from './cluster.ts'
import type { Trio } from './cluster.ts'
import { testPowerLoss } from './cuts.ts'

testPowerLoss('a lost quorum', async (t, cuts) => {
  const machines = await bootHosts(t, cuts.random, 3) as Trio
  let ledger = await installCluster(machines)

  while (cuts.areDue) {
    const [host, ...others] = cuts.random.shuffle(machines) as Trio
    const source = cuts.random.pick(['backup.tgz', '--from-local-data'])
    const oldId = ledger.clusterId
    // A linearizable read has the host catch up, so that either source has every key.
    await ledger.audit(host)
    await host.mustRun('./lockkeeper backup backup.tgz')
    await Promise.all(others.map(async machine => machine.cutPower()))

    const restored = ledger.fork()
    await cuts.run({
      name: 'restore',
      host,
      command: `./lockkeeper restore --yes --assume-lost ${source}`,
      lacksQuorum: true,
      refusal: /has quorum/,
      async checkInterrupted () {
        // A restored member that starts at boot takes writes, so the rerun must keep its cluster.
        const clusterId = await findRunningCluster(host)
        if (clusterId === undefined || clusterId === oldId) return
        await restored.audit(host)
        assert(!await host.check('test -e /etc/lockkeeper/token'), 'the restored member has the old cluster\'s token')
      },
      checkFinished: async () => restored.auditMembers([host])
    })

    await Promise.all(others.map(async machine => machine.boot()))
    await Promise.all(others.map(waitUntilFenced))
    await rejoin(host, others)
    await restored.auditMembers(machines)
    ledger = restored
  }
})
