/** Runs a cluster with real k0sctl, as docs/k0s.md describes. */
import { readdir } from 'node:fs/promises'
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { leaveCluster, readVoterIds, stopK0s, waitForKubernetes, waitForProtection, waitForStatus } from './helpers.ts'
import type { Controller } from './helpers.ts'
import { bootForK0sctl } from './k0sctl.ts'

buildExecutable()
const { controllers, k0sctl } = await bootForK0sctl(t, 3)
const [first, second, third] = controllers as [Controller, Controller, Controller]

async function listInvocations (): Promise<string[]> {
  const command = 'systemctl show --property=InvocationID k0scontroller lockkeeper'
  return Promise.all(controllers.map(async controller => controller.mustRun(command)))
}

async function hasLockkeeper (controller: Controller): Promise<boolean> {
  const paths = '/etc/lockkeeper/k0s /etc/systemd/system/lockkeeper.service /opt/lockkeeper'
  return controller.check(`for path in ${paths}; do test -e $path && exit 0; done`)
}

t.test('creates a cluster whose controllers are protected', async t => {
  await k0sctl.mustRun('apply')
  await t.resolves(waitForProtection(first, second, third))
})

t.test('restarts nothing at the next apply', async t => {
  const before = await listInvocations()
  await k0sctl.mustRun('apply')
  t.strictSame(await listInvocations(), before)
})

t.test('removes a controller together with its Lockkeeper', async t => {
  await leaveCluster(third)
  await k0sctl.mustRun('apply', { hostFields: { [third.name]: { reset: true } } })
  await waitForProtection(first, second)
  t.notOk(await hasLockkeeper(third))
})

t.test('gives up on a joiner that has to wait, which then joins by itself', async t => {
  const voterIds = await readVoterIds(first)
  await first.mustRun('lockkeeper pause --yes')
  t.match(await k0sctl.run('apply'), { code: 1, output: /did not reach ready state/ })
  t.strictSame(await readVoterIds(first), voterIds)
  await first.mustRun('lockkeeper resume')
  // k0s refuses a reset while it runs, but k0sctl's may have come between two of its starts.
  if (await third.check('systemctl cat k0scontroller')) await waitForStatus(third)
  await k0sctl.mustRun('apply')
  await waitForProtection(first, second, third)
})

t.test('adds a controller again after a manual k0s reset', async t => {
  await stopK0s(third)
  await third.mustRun('k0s reset')
  await first.mustRun(`k0s etcd leave --peer-address ${third.address}`)
  await k0sctl.mustRun('apply')
  await t.resolves(waitForProtection(first, second, third))
})

t.test('resets the cluster, and restores its backup', async t => {
  const clusterUid = await waitForKubernetes(first)
  await k0sctl.mustRun('backup')
  await k0sctl.mustRun('reset --force')
  for (const controller of controllers) t.notOk(await hasLockkeeper(controller), controller.name)

  const backup = (await readdir(k0sctl.directory)).find(name => name.startsWith('k0s_backup_'))
  await k0sctl.mustRun(`apply --restore-from ${backup}`)
  await waitForProtection(first, second, third)
  t.equal(await waitForKubernetes(third), clusterUid)
})
