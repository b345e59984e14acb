/** Forces real k0sctl past the guard's refusals. No data may be lost, and the same cluster must come back. */
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  findCommand, hashCa, INSTALL_LOCKKEEPER, readVoterIds, startK0s, stopK0s, waitForKubernetes, waitForProtection,
  waitForRefusal, waitForStatus
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { bootForK0sctl, removeUnit } from './k0sctl.ts'
import type { Changes, K0sctl } from './k0sctl.ts'
import { followSection } from './runbook.ts'

const ETCD_DIR = '/var/lib/k0s/etcd'
const OTHER_DATA_DIR: Changes = { storage: { type: 'etcd', etcd: { extraArgs: { 'data-dir': '/srv/etcd' } } } }
const WAL_ELSEWHERE = 'no longer configured to use etcd\'s data. Change data-dir or wal-dir back.'
const DATA_MISSING = 'data is missing. Mount its disk, or else rejoin or restore this controller.'

buildExecutable()

/** Lists the contents of all files that a reset or the installer could change. */
async function hashFiles ({ mustRun }: Controller): Promise<string> {
  const paths = '/srv /var/lib/k0s/etcd /var/lib/k0s/pki /etc/lockkeeper/k0s/last-start.json /etc/systemd/system'
  return mustRun(`find ${paths} -type f -exec cksum {} + 2> /dev/null | sort`)
}

/** Checks that an apply fails in the hook, shows the cause and the remedy, and changes no host. */
async function expectFailedHook (
  t: Test, hosts: readonly Controller[], apply: () => ReturnType<K0sctl['run']>, summary: string
): Promise<void> {
  const before = await Promise.all(hosts.map(hashFiles))
  const { code, output } = await apply()
  t.equal(code, 1)
  t.match(output, summary)
  t.strictSame(await Promise.all(hosts.map(hashFiles)), before, 'nothing has changed')
}

t.test('on one controller', async t => {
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

  await t.test('a changed data-dir is undone with --force', async t => {
    t.match(await k0sctl.run('apply', OTHER_DATA_DIR), { code: 1 })
    t.match(await k0sctl.run('apply', OTHER_DATA_DIR), { code: 1, output: /please remove it/ })
    await expectFailedHook(t, controllers, async () => k0sctl.run('apply --force', OTHER_DATA_DIR), WAL_ELSEWHERE)
    await expectReturn(t, 'apply --force')
  })

  const configChanges: ReadonlyArray<readonly [name: string, Changes, summary: string]> = [
    ['a changed data-dir', OTHER_DATA_DIR, WAL_ELSEWHERE],
    ['a change to kine', { storage: { type: 'kine' } }, 'to run etcd. Restore the previous spec.storage.']
  ]
  for (const [name, changes, summary] of configChanges) {
    await t.test(name, async t => {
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
    await t.test(name, async t => {
      await stopK0s(controller)
      await controller.mustRun(cause)
      await startK0s(controller)
      await expectRefusal(t, summary)
      await controller.mustRun(undo)
      await expectReturn(t)
    })
  }

  await t.test('the hook repairs a damaged guard, and still fails', async t => {
    await stopK0s(controller)
    await controller.mustRun(`mv ${ETCD_DIR} /srv/late && install /dev/null /usr/local/bin/lockkeeper`)
    await startK0s(controller)
    await waitForRefusal(controller, /the guard failed/)
    await expectFailedHook(t, controllers, async () => k0sctl.run('apply --force'), DATA_MISSING)
    await waitForRefusal(controller, /neither etcd data nor a join token/)
    await controller.mustRun(`mv -T /srv/late ${ETCD_DIR}`)
    await expectReturn(t, 'apply --force')
  })

  await t.test('a data directory of its own is found without the unit', async t => {
    const changes = { hostFields: { [controller.name]: { dataDir: '/srv/k0s' } } }
    await removeUnit(controller)
    await controller.mustRun('mv /var/lib/k0s /srv/k0s && k0s install controller --data-dir /srv/k0s')
    await k0sctl.mustRun('apply --force', changes)
    await removeUnit(controller)
    await k0sctl.mustRun('apply', changes)
    t.equal(await waitForKubernetes({ ...controller, dataDir: '/srv/k0s' }), clusterUid)
  })

  await t.test('after a manual reset, a new cluster needs an uninstall', async t => {
    await stopK0s(controller)
    await controller.mustRun('k0s reset --data-dir /srv/k0s')
    t.match(await k0sctl.run('apply'), { code: 1, output: /failed to start service/ })
    await controller.mustRun('lockkeeper uninstall server')
    await k0sctl.mustRun('apply')
    t.not(await waitForKubernetes(controller), clusterUid)
    await waitForProtection(controller)
  })
})

t.test('on three controllers', async t => {
  const { controllers, k0sctl } = await bootForK0sctl(t, 3)
  const [first, second, third] = controllers as [Controller, Controller, Controller]
  await k0sctl.mustRun('apply')
  const clusterUid = await waitForKubernetes(first)
  const voterIds = await readVoterIds(first)

  async function expectSameCluster (t: Test): Promise<void> {
    await waitForProtection(first, second, third)
    t.equal(await waitForKubernetes(third), clusterUid)
    t.strictSame(await readVoterIds(first), voterIds)
  }

  await t.test('a changed data-dir is undone with --force', async t => {
    t.match(await k0sctl.run('apply', OTHER_DATA_DIR), { code: 1 })
    await expectFailedHook(t, controllers, async () => k0sctl.run('apply --force', OTHER_DATA_DIR), WAL_ELSEWHERE)
    await k0sctl.mustRun('apply --force')
    await expectSameCluster(t)
  })

  await t.test('a hook that fails on a later controller does not cost the first one its data', async t => {
    t.match(await k0sctl.run('apply', OTHER_DATA_DIR), { code: 1 })
    await third.mustRun(`mv ${ETCD_DIR} /srv/late`)
    const { output } = await k0sctl.run('apply --force')
    t.match(output, DATA_MISSING)
    t.match(output, 'k0s reset failed', 'k0sctl tries to reset the first controller, which is running by then')
    await third.mustRun(`mv -T /srv/late ${ETCD_DIR}`)
    await expectSameCluster(t)
    for (const controller of controllers) await waitForStatus(controller)
  })

  await t.test('without the units, k0sctl does not start a controller that would have no quorum', async t => {
    t.match(await k0sctl.run('apply', OTHER_DATA_DIR), { code: 1 })
    for (const controller of controllers) await removeUnit(controller)
    await expectFailedHook(t, controllers, async () => k0sctl.run('apply', OTHER_DATA_DIR), WAL_ELSEWHERE)
    await expectFailedHook(t, controllers, async () => k0sctl.run('apply'), 'Start k0s by hand on every controller')

    await followSection('If you have removed the service', { 'On every controller without a unit': controllers })
    for (const controller of controllers) await waitForStatus(controller)
    await k0sctl.mustRun('apply')
    await Promise.all(controllers.map(async controller => controller.reboot()))
    await expectSameCluster(t)
  })

  await t.test('--force removes a refused controller from etcd, but it keeps its data and can rejoin', async t => {
    await stopK0s(third)
    await third.mustRun(`mv ${ETCD_DIR} /srv/late`)
    await startK0s(third)
    await expectFailedHook(t, [third], async () => k0sctl.run('apply --force'), DATA_MISSING)
    t.same(Object.keys(await readVoterIds(first)).sort(), [first.name, second.name])

    await stopK0s(third)
    await third.mustRun(`mv -T /srv/late ${ETCD_DIR}`)
    await expectFailedHook(t, [third], async () => k0sctl.run('apply --force'), 'member was removed')
    const { output: remedy } = await third.run(INSTALL_LOCKKEEPER)
    await third.mustRun(findCommand(remedy, 'systemctl stop'))
    await third.mustRun(findCommand(remedy, 'k0s reset --data-dir'))
    await k0sctl.mustRun('apply')
    await waitForProtection(first, second, third)
    t.equal(await waitForKubernetes(third), clusterUid)
  })

  await t.test('k0sctl resets a refused controller that lacks the hooks', async t => {
    await stopK0s(third)
    await third.mustRun(`rm -r ${ETCD_DIR}/member/wal`)
    t.match(await k0sctl.run('apply --force', { hostFields: { [third.name]: { hooks: {} } } }), { code: 1 })
    t.notOk(await third.check('test -e /var/lib/k0s/pki/ca.key'), 'as docs/k0s.md warns')
  })
})
