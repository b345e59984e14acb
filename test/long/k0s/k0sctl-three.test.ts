/** Forces real k0sctl past the guard's refusals on three controllers. The same cluster must come back. */
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  readVoterIds, startK0s, stopK0s, UNUSED_COMPONENTS, waitForKubernetes,
  waitForProtection, waitForStatus
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { bootForK0sctl, DATA_MISSING, expectFailedHook, OTHER_DATA_DIR, removeUnit, WAL_ELSEWHERE } from './k0sctl.ts'
import { followSection } from './runbook.ts'

const ETCD_DIR = '/var/lib/k0s/etcd'
const WAL_DIR = `${ETCD_DIR}/member/wal`
const WAL_MISSING = 'has a database, but no WAL. Mount its disk'

buildExecutable()
const { controllers, k0sctl } = await bootForK0sctl(t, 3)
const [first, second, third] = controllers as [Controller, Controller, Controller]
await k0sctl.mustRun('apply')
const clusterUid = await waitForKubernetes(first)
const voterIds = await readVoterIds(first)
// Three applies restart a controller that cannot come back, and the others wait until its turn has expired.
await first.mustRun('lockkeeper settings set turn-timeout=2m')

async function expectSameCluster (t: Test): Promise<void> {
  await waitForProtection(first, second, third)
  t.equal(await waitForKubernetes(third), clusterUid)
  t.strictSame(await readVoterIds(first), voterIds)
}

/** Leaves every controller refused by its guard. From version 0.33 on, k0sctl restarts none after the first failure. */
async function applyOtherDataDir (t: Test): Promise<void> {
  t.match(await k0sctl.run('apply', OTHER_DATA_DIR), { code: 1 })
  await Promise.all(controllers.map(stopK0s))
  await Promise.all(controllers.map(startK0s))
}

t.test('a changed data-dir is undone with --force', async t => {
  await applyOtherDataDir(t)
  await expectFailedHook(t, controllers, async () => k0sctl.run('apply --force', OTHER_DATA_DIR), WAL_ELSEWHERE)
  await k0sctl.mustRun('apply --force')
  await expectSameCluster(t)
})

t.test('a hook that fails on a later controller does not cost the first one its data', async t => {
  await applyOtherDataDir(t)
  await third.mustRun(`mv ${WAL_DIR} /srv/late`)
  const { output } = await k0sctl.run('apply --force')
  t.match(output, WAL_MISSING)
  // Before version 0.35, k0sctl tries to reset the first controller, which is running by then.
  t.equal(output.includes('k0s reset failed'), output.includes('cleaning up'), 'no reset succeeds')
  await third.mustRun(`mv -T /srv/late ${WAL_DIR}`)
  await expectSameCluster(t)
  for (const controller of controllers) await waitForStatus(controller)
})

t.test('late disks on all controllers stop a forced apply, although their servers respond', async t => {
  await Promise.all(controllers.map(stopK0s))
  for (const controller of controllers) await controller.mustRun(`mv ${ETCD_DIR} /srv/late`)
  await expectFailedHook(t, controllers, async () => k0sctl.run('apply --force'), DATA_MISSING)
  for (const controller of controllers) await controller.mustRun(`mv -T /srv/late ${ETCD_DIR}`)
  await Promise.all(controllers.map(startK0s))
  await expectSameCluster(t)
  for (const controller of controllers) await waitForStatus(controller)
})

t.test('without the units, k0sctl does not start a controller that would have no quorum', async t => {
  await applyOtherDataDir(t)
  for (const controller of controllers) await removeUnit(controller)
  await expectFailedHook(t, controllers, async () => k0sctl.run('apply', OTHER_DATA_DIR), WAL_ELSEWHERE)
  await expectFailedHook(t, controllers, async () => k0sctl.run('apply'), 'This may be the last copy.')

  const values = { FLAGS: `--disable-components=control-api,${UNUSED_COMPONENTS.join(',')}` }
  const targets = { 'On every stopped controller that has its etcd data': controllers }
  await followSection('If you have removed the service', targets, values)
  for (const controller of controllers) await waitForStatus(controller)
  await k0sctl.mustRun('apply')
  await Promise.all(controllers.map(async controller => controller.reboot()))
  await expectSameCluster(t)
})

t.test('--force removes a refused controller from etcd, but it keeps its data and can rejoin', async t => {
  await stopK0s(third)
  await third.mustRun(`mv ${WAL_DIR} /srv/late`)
  await startK0s(third)
  await expectFailedHook(t, [third], async () => k0sctl.run('apply --force'), WAL_MISSING)
  t.same(Object.keys(await readVoterIds(first)).sort(), [first.name, second.name])

  await stopK0s(third)
  await third.mustRun(`mv -T /srv/late ${WAL_DIR}`)
  await expectFailedHook(t, [third], async () => k0sctl.run('apply --force'), 'member was removed')
  await third.mustRun('systemctl stop k0scontroller && k0s reset')
  await k0sctl.mustRun('apply')
  await waitForProtection(first, second, third)
  t.equal(await waitForKubernetes(third), clusterUid)
})

t.test('k0sctl resets a refused controller that lacks the hooks', async t => {
  await stopK0s(third)
  await third.mustRun(`rm -r ${WAL_DIR}`)
  t.match(await k0sctl.run('apply --force', { hostFields: { [third.name]: { hooks: {} } } }), { code: 1 })
  t.notOk(await third.check('test -e /var/lib/k0s/pki/ca.key'), 'as docs/k0s-runbooks.md warns')
})
