/**
 * Cuts the power while the server beside k0s is uninstalled, and installed again. With `K0S_BINARY`, that is real k0s;
 * see ../k0s/helpers.ts. Otherwise it is a stand-in.
 */
import assert from 'node:assert/strict'
import type { Random } from '../../tools/soak/random.ts'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import type { Teardown } from '../../support/etcd.ts'
import { startFakeK0s, waitForK0s } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import type { Controller } from '../k0s/helpers.ts'
import { bootHosts, K0S_PKI, Ledger, listInstalledFiles, waitForJoinApi } from './cluster.ts'
import type { Trio } from './cluster.ts'
import { testPowerLoss } from './cuts.ts'

const INSTALL = './lockkeeper install server --k0s'
const HAS_REAL_K0S = (process.env['K0S_BINARY'] ?? '') !== ''

/** Three protected controllers. */
interface Cluster {
  readonly machines: Trio
  readonly waitUntilServing: (machine: Machine) => Promise<unknown>
}

async function startRealCluster (t: Teardown): Promise<Cluster> {
  // This module fails to load without K0S_BINARY.
  const { bootControllers, startCluster, waitForKubernetes } = await import('../k0s/helpers.ts')
  const machines = await bootControllers(t, 3) as [Controller, Controller, Controller]
  for (const machine of machines) await machine.copy(await buildEtcdTools(), '/usr/bin/etcdctl')
  await startCluster(...machines)
  return { machines, waitUntilServing: async machine => waitForKubernetes(machine as Controller) }
}

async function startFakeCluster (t: Teardown, random: Random): Promise<Cluster> {
  const machines = await bootHosts(t, random, 3) as Trio
  const [first, ...others] = machines
  await startFakeK0s(first)
  for (const machine of others) await startFakeK0s(machine, { joinThrough: first })
  for (const machine of machines) await machine.mustRun(INSTALL)
  return { machines, waitUntilServing: waitForK0s }
}

testPowerLoss(`a controller with ${HAS_REAL_K0S ? 'real' : 'a stand-in for'} k0s`, async (t, cuts) => {
  const startCluster = HAS_REAL_K0S ? startRealCluster : startFakeCluster
  const { machines, waitUntilServing } = await startCluster(t, cuts.random)
  for (const machine of machines) await machine.mustRun('sync --file-system / /var/lib')
  const ledger = new Ledger(K0S_PKI)
  await ledger.audit(machines[0])

  while (cuts.areDue) {
    const host = cuts.random.pick(machines)
    // Neither command may keep k0s from starting.
    const checkInterrupted = async (): Promise<void> => {
      await waitUntilServing(host)
      await ledger.audit(host)
    }
    await cuts.run({
      name: 'uninstall server',
      host,
      command: './lockkeeper uninstall server',
      checkInterrupted,
      async checkFinished () {
        await waitUntilServing(host)
        await ledger.auditMembers(machines)
        const response = await until('the built-in join API responds', async () =>
          host.mustRun('curl --silent --insecure https://127.0.0.1:9443/readyz'))
        assert.match(response, /^404 page/)
        assert.equal(await listInstalledFiles(host), '')
      }
    })
    await cuts.run({
      name: 'install server',
      host,
      command: INSTALL,
      checkInterrupted,
      async checkFinished () {
        await waitUntilServing(host)
        await ledger.auditMembers(machines)
        await waitForJoinApi(host)
        assert.match(await host.mustRun('systemctl cat k0scontroller'), /lockkeeper guard/)
      }
    })
  }
})
