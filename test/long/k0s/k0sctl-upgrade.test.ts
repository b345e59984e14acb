/**
 * Upgrades k0s on protected controllers, with real k0sctl and by hand.
 *
 * `K0S_OLD_BINARY` (required) is a k0s executable that is older than `K0S_BINARY`, by at most one minor version.
 */
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootControllers, eventually, K0S_BINARY, K0S_VERSION, readK0sVersion, readVoterIds, requireBinary, startCluster,
  startK0s, stopK0s, UNIT_FILE, waitForKubernetes, waitForProtection
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { bootForK0sctl } from './k0sctl.ts'

type Cluster = [Controller, Controller, Controller]

interface ControllerState {
  readonly k0sVersion: string
  readonly clusterUid: string
  readonly voterIds: Record<string, string>
}

const K0S_PATH = '/usr/local/bin/k0s'
const OLD_BINARY = requireBinary('K0S_OLD_BINARY', 'k0s')
const OLD_VERSION = readK0sVersion(OLD_BINARY)
if (OLD_VERSION === K0S_VERSION) throw new Error(`cannot upgrade k0s: K0S_OLD_BINARY is already ${K0S_VERSION}`)

buildExecutable()

async function readState (controller: Controller): Promise<ControllerState> {
  const status = await eventually(`k0s responds on ${controller.name}`, async () =>
    controller.mustRun('k0s status --out json'))
  return {
    k0sVersion: (JSON.parse(status) as { Version: string }).Version,
    clusterUid: await waitForKubernetes(controller),
    voterIds: await readVoterIds(controller)
  }
}

async function expectProtectedCluster (t: Test, cluster: Cluster, state: ControllerState, when: string): Promise<void> {
  await waitForProtection(...cluster)
  for (const controller of cluster) t.strictSame(await readState(controller), state, `${controller.name} ${when}`)
}

/** Checks that `upgrade` changes only the version of k0s, and that the cluster then survives a power cut. */
async function expectUpgrade (t: Test, cluster: Cluster, upgrade: () => Promise<unknown>): Promise<void> {
  const before = { ...await readState(cluster[0]), k0sVersion: OLD_VERSION }
  const after = { ...before, k0sVersion: K0S_VERSION }
  await expectProtectedCluster(t, cluster, before, 'before the upgrade')

  await upgrade()
  await expectProtectedCluster(t, cluster, after, 'after the upgrade')

  // k0sctl and `k0s install` do not flush the files that they replace.
  for (const controller of cluster) await controller.flush(K0S_PATH, UNIT_FILE)
  await Promise.all(cluster.map(async controller => controller.cutPower()))
  await Promise.all(cluster.map(async controller => controller.boot()))
  await expectProtectedCluster(t, cluster, after, 'after a power cut')
}

t.test('an upgrade with k0sctl keeps the cluster, its members and their protection', async t => {
  const { controllers, k0sctl } = await bootForK0sctl(t, 3)
  for (const controller of controllers) await controller.copy(OLD_BINARY, K0S_PATH)
  await k0sctl.mustRun('apply', { k0sVersion: OLD_VERSION })

  const hostFields = Object.fromEntries(controllers.map(({ name }) => [name, { k0sBinaryPath: K0S_BINARY }]))
  await expectUpgrade(t, controllers as Cluster, async () => k0sctl.mustRun('apply', { hostFields }))
})

t.test('an upgrade by hand keeps them too, while the controllers run different versions', async t => {
  const cluster = await bootControllers(t, 3) as Cluster
  for (const controller of cluster) await controller.copy(OLD_BINARY, K0S_PATH)
  await startCluster(...cluster)

  await expectUpgrade(t, cluster, async () => {
    for (const controller of cluster) {
      await stopK0s(controller)
      await controller.copy(K0S_BINARY, K0S_PATH)
      await startK0s(controller)
      await waitForProtection(controller, ...cluster.filter(other => other !== controller))
    }
  })
})
