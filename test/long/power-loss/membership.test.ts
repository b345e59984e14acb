/** Cuts the power while a host joins a cluster, leaves it, rejoins it, and is uninstalled. */
import assert from 'node:assert/strict'
import { readFindings } from '../../support/machines.ts'
import { createToken } from '../restore/helpers.ts'
import { bootHosts, installCluster, listInstalledFiles, reimage } from './cluster.ts'
import type { Trio } from './cluster.ts'
import { testPowerLoss } from './cuts.ts'

testPowerLoss('changes of membership', async (t, cuts) => {
  const machines = await bootHosts(t, cuts.random, 3) as Trio
  const ledger = await installCluster(machines)
  const token = await createToken(machines[0], '--ttl=0')

  while (cuts.areDue) {
    const [host, ...others] = cuts.random.shuffle(machines) as Trio
    const job = { host, token, checkInterrupted: async () => ledger.auditSurvivor(others[0], host) }
    const checkJoined = async (): Promise<void> => ledger.auditMembers(machines)

    await cuts.run({
      ...job,
      name: 'leave',
      command: './lockkeeper leave',
      async checkFinished () {
        await ledger.auditMembers(others)
        assert.match(await host.mustRun('./lockkeeper leave'), /already left/)
      }
    })
    await cuts.run({
      ...job,
      name: 'install member --rejoin',
      command: `./lockkeeper install member --rejoin ${token}`,
      refusal: /finish that with `(.+?)`/,
      checkFinished: checkJoined
    })
    await cuts.run({
      ...job,
      name: 'uninstall member',
      command: './lockkeeper uninstall member',
      async checkFinished () {
        await ledger.auditMembers(others)
        assert.equal(await listInstalledFiles(host), '')
        const errors = (await readFindings(host, './lockkeeper')).filter(({ severity }) => severity === 'error')
        assert.deepEqual(errors.map(({ code }) => code), ['MemberRemoved'])
      }
    })
    await reimage(host)
    await cuts.run({
      ...job,
      name: 'install member (joining)',
      command: `./lockkeeper install member ${token}`,
      checkFinished: checkJoined
    })
  }
})
