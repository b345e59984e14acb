/** Boots controllers without one of their disks, and mounts it later. Their data is intact, so they must come back. */
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootControllers, createToken, eventually, hashCa, readVoterIds, startCluster, TOKEN_FILE, waitForKubernetes,
  waitForProtection, waitForRefusal
} from './helpers.ts'
import type { Controller } from './helpers.ts'

const GUARD_DIR = '/etc/lockkeeper/k0s'

buildExecutable()
const [first, second, third] = await bootControllers(t, 3) as [Controller, Controller, Controller]
const mountPoints = new Map([[first, '/var/lib'], [second, '/var/lib/k0s'], [third, '/var/lib/k0s/etcd']])

/** The mount lasts until the next boot. */
async function mountDisk (controller: Controller): Promise<void> {
  const mountPoint = mountPoints.get(controller)
  await controller.mustRun(`mkdir -p /srv/disk ${mountPoint} && mount --bind /srv/disk ${mountPoint}`)
  await controller.flush('/srv/disk')
}

async function expectReturnAfterLateMount (t: Test, controller: Controller): Promise<void> {
  const others = [first, second, third].filter(other => other !== controller)
  const clusterUid = await waitForKubernetes(controller)
  const voterIds = await readVoterIds(controller)
  const ca = await hashCa(controller)

  await controller.reboot()
  // As systemd does outside of containers. Otherwise, a later mount would not reach a sandboxed service.
  await controller.mustRun('mount --make-rshared / && systemctl restart lockkeeper')
  const refusal = await waitForRefusal(controller, /belongs to a cluster|has been an etcd member/)
  t.match(refusal.remediation, /not mounted, mount it/)
  t.notOk(await controller.check('test -e /var/lib/k0s/etcd/member'), 'etcd has not run')
  await mountDisk(controller)

  t.equal(await waitForKubernetes(controller), clusterUid)
  await waitForProtection(controller, ...others)
  t.strictSame(await readVoterIds(controller), voterIds, 'no voter was replaced')
  t.equal(await hashCa(controller), ca, 'the CA is unchanged')
  t.equal(await controller.mustRun('find /var/lib/k0s -name "*.aside-*"'), '', 'nothing was renamed')
}

t.before(async () => {
  for (const controller of mountPoints.keys()) await mountDisk(controller)
  await startCluster(first, second, third)
})

t.test('the data directory of a controller that still has its token', async t => {
  await expectReturnAfterLateMount(t, second)
})

t.test('only the etcd directory', async t => {
  await expectReturnAfterLateMount(t, third)
})

t.test('all of /var/lib, on the first controller', async t => {
  await expectReturnAfterLateMount(t, first)
})

t.test('the data directory of a controller whose token was replaced while it was serving', async t => {
  const readRecord = async (): Promise<string> => second.mustRun(`cat ${GUARD_DIR}/*`)
  const oldRecord = await readRecord()
  // The server's sandbox must not hide a token in a home directory.
  await second.mustRun(`echo ${await createToken(first)} > /root/token && ln -sf /root/token ${TOKEN_FILE}`)
  await second.flush('/root/token', TOKEN_FILE)
  await eventually('the server has recorded the new token', async () => await readRecord() !== oldRecord)
  await expectReturnAfterLateMount(t, second)
})
