/** Forces real k0sctl past the guard's refusals on a cluster of one controller. The same cluster must come back. */
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  hashCa, INSTALL_LOCKKEEPER, installK0s, startK0s, stopK0s, UNUSED_COMPONENTS, waitForKubernetes,
  waitForProtection, waitForRefusal, waitForStatus
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import {
  bootForK0sctl, DATA_MISSING, expectFailedHook, OTHER_DATA_DIR, removeUnit, resetAndUploadCa, WAL_ELSEWHERE
} from './k0sctl.ts'
import type { Changes } from './k0sctl.ts'
import { followSection } from './runbook.ts'

const ETCD_DIR = '/var/lib/k0s/etcd'
const STORAGE_CHANGED = 'no longer configured to run etcd. Revert spec.storage, and remove --single'

buildExecutable()
const { controllers, k0sctl } = await bootForK0sctl(t, 1)
const [controller] = controllers as [Controller]
await k0sctl.mustRun('apply')
const clusterUid = await waitForKubernetes(controller)
const ca = await hashCa(controller)

/** Tries both ways past k0sctl's own error, and ends without a unit. */
async function expectRefusal (t: Test, summary: string, changes?: Changes): Promise<void> {
  await expectFailedHook(t, controllers, async () => k0sctl.run('apply --force', changes), summary)
  await removeUnit(controller)
  await expectFailedHook(t, controllers, async () => k0sctl.run('apply', changes), summary)
}
async function expectReturn (t: Test, args = 'apply'): Promise<void> {
  await k0sctl.mustRun(args)
  t.equal(await waitForKubernetes(controller), clusterUid)
  t.equal(await hashCa(controller), ca)
}

t.test('a changed data-dir is undone with --force', async t => {
  t.match(await k0sctl.run('apply', OTHER_DATA_DIR), { code: 1 })
  t.match(await k0sctl.run('apply', OTHER_DATA_DIR), { code: 1, output: /please remove it/ })
  await expectFailedHook(t, controllers, async () => k0sctl.run('apply --force', OTHER_DATA_DIR), WAL_ELSEWHERE)
  await expectReturn(t, 'apply --force')
})

const configChanges: ReadonlyArray<readonly [name: string, Changes, summary: string]> = [
  ['a changed data-dir', OTHER_DATA_DIR, WAL_ELSEWHERE],
  ['a change to kine', { storage: { type: 'kine' } }, STORAGE_CHANGED]
]
for (const [name, changes, summary] of configChanges) {
  t.test(name, async t => {
    t.match(await k0sctl.run('apply', changes), { code: 1 })
    await expectRefusal(t, summary, changes)
    await expectReturn(t)
  })
}

const faults: ReadonlyArray<readonly [name: string, cause: string, undo: string, summary: string]> = [
  ['a late disk with etcd\'s data', `mv ${ETCD_DIR} /srv/late`, `mv -T /srv/late ${ETCD_DIR}`, DATA_MISSING],
  ['a late disk with all data', 'mv /var/lib/k0s /srv/late', 'mv -T /srv/late /var/lib/k0s', DATA_MISSING],
  [
    'a late disk with the WAL', `mv ${ETCD_DIR}/member/wal /srv/late`, `mv -T /srv/late ${ETCD_DIR}/member/wal`,
    'has a database, but no WAL. Mount its disk'
  ],
  [
    'a link to a late disk', `mv ${ETCD_DIR} /srv/late && ln -s /mnt/etcd ${ETCD_DIR}`,
    `rm ${ETCD_DIR} && mv /srv/late ${ETCD_DIR}`, 'cannot find etcd\'s data. Mount its disk'
  ],
  [
    'a late disk and a lost record', `mv ${ETCD_DIR} /srv/late && rm /etc/lockkeeper/k0s/last-start.json`,
    `mv -T /srv/late ${ETCD_DIR}`, 'record are missing. Mount the disk'
  ]
]
for (const [name, cause, undo, summary] of faults) {
  t.test(name, async t => {
    await stopK0s(controller)
    await controller.mustRun(cause)
    await startK0s(controller)
    await expectRefusal(t, summary)
    await controller.mustRun(undo)
    await expectReturn(t)
  })
}

t.test('the hook repairs a damaged guard, and still fails', async t => {
  await stopK0s(controller)
  await controller.mustRun(`mv ${ETCD_DIR} /srv/late && install /dev/null /usr/local/bin/lockkeeper`)
  await startK0s(controller)
  await waitForRefusal(controller, /the guard failed/)
  await expectFailedHook(t, controllers, async () => k0sctl.run('apply --force'), DATA_MISSING)
  await waitForRefusal(controller, /neither etcd data nor a join token/)
  await controller.mustRun(`mv -T /srv/late ${ETCD_DIR}`)
  await expectReturn(t, 'apply --force')
})

t.test('a unit that is created again while the disk is late is no sign of a reset', async t => {
  await removeUnit(controller)
  await controller.mustRun('mv /var/lib/k0s /srv/late && k0s install controller')
  await expectFailedHook(t, controllers, async () => k0sctl.run('apply --force'), DATA_MISSING)
  await controller.mustRun('mv -T /srv/late /var/lib/k0s')
  await expectReturn(t, 'apply --force')
})

t.test('a refusal is remembered together with the flags of a unit that is then removed', async t => {
  const installFlags = [`--disable-components=control-api,${UNUSED_COMPONENTS.join(',')}`, '--config=/etc/k0s/own.yaml']
  const ownConfig = { hostFields: { [controller.name]: { installFlags } } }
  await removeUnit(controller)
  await k0sctl.mustRun('apply', ownConfig)
  t.match(await k0sctl.run('apply', { ...ownConfig, ...OTHER_DATA_DIR }), { code: 1 })
  await expectRefusal(t, WAL_ELSEWHERE, { ...ownConfig, ...OTHER_DATA_DIR })
  await k0sctl.mustRun('apply', ownConfig)
  t.equal(await waitForKubernetes(controller), clusterUid)

  // A reset of the parent directory would delete the data too.
  const parentDir = { hostFields: { [controller.name]: { dataDir: '/var/lib' } } }
  await stopK0s(controller)
  await controller.mustRun('k0s install controller --force --data-dir=/var/lib')
  await startK0s(controller)
  await waitForRefusal(controller, /no longer configured to use/)
  await expectRefusal(t, WAL_ELSEWHERE, parentDir)
  const targets = { 'On every stopped controller that has its etcd data': [controller] }
  const values = { FLAGS: `--disable-components=control-api,${UNUSED_COMPONENTS.join(',')}` }
  await followSection('If you have removed the service', targets, values)
  await waitForStatus(controller)
  await expectReturn(t)
})

t.test('a reset of a mistaken, unrelated data directory deletes no data', async t => {
  await removeUnit(controller)
  t.match(await k0sctl.run('apply', { hostFields: { [controller.name]: { dataDir: '/srv/typo' } } }), { code: 1 })
  await expectReturn(t)
})

t.test('a data directory of its own is found without the unit', async t => {
  const changes = { hostFields: { [controller.name]: { dataDir: '/srv/k0s' } } }
  await removeUnit(controller)
  await controller.mustRun('mv /var/lib/k0s /srv/k0s && k0s install controller --data-dir /srv/k0s')
  await k0sctl.mustRun('apply --force', changes)
  await removeUnit(controller)
  await k0sctl.mustRun('apply', changes)
  t.equal(await waitForKubernetes({ ...controller, dataDir: '/srv/k0s' }), clusterUid)
})

t.test('after a manual reset, k0sctl creates a new cluster', async t => {
  await stopK0s(controller)
  await controller.mustRun('k0s reset --data-dir /srv/k0s && k0s install controller')
  t.match(await controller.run(INSTALL_LOCKKEEPER), { output: DATA_MISSING }, 'with a new unit, the disk may be late')
  await controller.mustRun('k0s reset')
  await k0sctl.mustRun('apply')
  t.not(await waitForKubernetes(controller), clusterUid)
  await waitForProtection(controller)
})

t.test('after a manual reset, k0sctl creates a new cluster with an uploaded CA', async t => {
  const ownCa = await hashCa(controller)
  await resetAndUploadCa(controller)
  await k0sctl.mustRun('apply')
  await controller.mustRun('sync --file-system /var/lib')
  await controller.reboot()
  await waitForProtection(controller)
  t.equal(await hashCa(controller), ownCa)
})

t.test('after a manual reset, an install before that of k0s lets it create a new cluster by hand', async t => {
  const previousUid = await waitForKubernetes(controller)
  await stopK0s(controller)
  await controller.mustRun(`k0s reset && ${INSTALL_LOCKKEEPER}`)
  await installK0s({ ...controller, disabledComponents: ['control-api', ...UNUSED_COMPONENTS] })
  await startK0s(controller)
  t.not(await waitForKubernetes(controller), previousUid)
  await waitForProtection(controller)
})

t.test('a first apply that has failed on a bad flag succeeds after a correction and a reset', async t => {
  await k0sctl.mustRun('reset --force')
  const api = { extraArgs: { 'audit-policy-file': '/etc/k0s/missing.yaml' } }
  t.match(await k0sctl.run('apply', { api }), { code: 1, output: /kubernetes not ready/ })
  // k0sctl's own reset succeeds only between two starts of k0s.
  await controller.mustRun('systemctl stop k0scontroller; k0s reset')
  await k0sctl.mustRun('apply')
  await waitForProtection(controller)
})
