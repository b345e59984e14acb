/** Cuts the power while the server beside a stand-in for k0s is uninstalled, and installed again. */
import assert from 'node:assert/strict'
import { startFakeK0s, waitForK0s } from '../../support/machines.ts'
import { bootHosts, K0S_PKI, Ledger, listInstalledFiles, waitForJoinApi } from './cluster.ts'
import type { Trio } from './cluster.ts'
import { testPowerLoss } from './cuts.ts'

const INSTALL = './lockkeeper install server --k0s'

testPowerLoss('a k0s controller', async (t, cuts) => {
  const machines = await bootHosts(t, cuts.random, 3) as Trio
  const [first, ...others] = machines
  await startFakeK0s(first)
  for (const machine of others) await startFakeK0s(machine, { joinThrough: first })
  for (const machine of machines) await machine.mustRun(`${INSTALL} && sync --file-system / /var/lib`)
  const ledger = new Ledger(K0S_PKI)
  await ledger.audit(first)

  while (cuts.areDue) {
    const host = cuts.random.pick(machines)
    // Neither command may keep k0s from starting.
    const checkInterrupted = async (): Promise<void> => {
      await waitForK0s(host)
      await ledger.audit(host)
    }
    await cuts.run({
      name: 'uninstall server',
      host,
      command: './lockkeeper uninstall server',
      checkInterrupted,
      async checkFinished () {
        await waitForK0s(host)
        await ledger.auditMembers(machines)
        assert.match(await host.mustRun('curl --silent --insecure https://127.0.0.1:9443/readyz'), /^404 page/)
        assert.equal(await listInstalledFiles(host), '')
      }
    })
    await cuts.run({
      name: 'install server',
      host,
      command: INSTALL,
      checkInterrupted,
      async checkFinished () {
        await waitForK0s(host)
        await ledger.auditMembers(machines)
        await waitForJoinApi(host)
        assert.match(await host.mustRun('systemctl cat k0scontroller'), /lockkeeper guard/)
      }
    })
  }
})
