/** Brings back controllers that have no data, with the k0sctl commands that work on plain k0s. */
import { readdir } from 'node:fs/promises'
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  blockPeerPort, createToken, eventually, installProtected, leaveCluster, readVoterIds, startK0s, stopK0s,
  unblockPeerPort, waitForEtcdStart, waitForKubernetes, waitForProtection, waitForStatus
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { bootForK0sctl, DATA_MISSING, removeUnit, resetAndUploadCa } from './k0sctl.ts'

const HASH_CA_KEY = 'cksum /var/lib/k0s/pki/ca.key'

buildExecutable()
const { controllers, k0sctl } = await bootForK0sctl(t, 3)
const [first, second, third] = controllers as [Controller, Controller, Controller]
await k0sctl.mustRun('apply')
await waitForProtection(first, second, third)
const clusterUid = await waitForKubernetes(first)
await k0sctl.mustRun('backup')
const backup = (await readdir(k0sctl.directory)).find(name => name.startsWith('k0s_backup_'))

/** Compares the members too, because two restores of one backup have the same UID. */
async function expectOneCluster (t: Test): Promise<void> {
  await waitForProtection(first, second, third)
  const voterIds = await readVoterIds(first)
  for (const controller of controllers) {
    t.equal(await waitForKubernetes(controller), clusterUid)
    t.strictSame(await readVoterIds(controller), voterIds)
    await waitForStatus(controller)
  }
}

t.test('a backup brings back controllers that have all lost their data, one of them with its CA', async t => {
  await Promise.all(controllers.map(stopK0s))
  for (const controller of controllers) await controller.mustRun('rm -r /var/lib/k0s/etcd')
  await third.mustRun('rm -r /var/lib/k0s')
  await k0sctl.mustRun(`apply --force --restore-from ${backup}`)
  await expectOneCluster(t)
})

/** From version 0.33 on, k0sctl gives each controller only its own addresses. This makes an older one do the same. */
const ONLY_OWN_SANS = {
  afterConfiguring: `test "$(uname -n)" = ${first.name} || sed -i '/- ${first.address}$/d' /etc/k0s/k0s.yaml`
}

/** Leaves the first host as a new one, and the others without data and without a record of it. */
async function loseClusterWithoutFirst (): Promise<void> {
  await leaveCluster(first)
  await k0sctl.mustRun('apply', { hostFields: { [first.name]: { reset: true } } })
  for (const controller of [second, third]) {
    await eventually(`${controller.name} has forgotten ${first.name}`, async () =>
      controller.check(`! grep -F ${first.address} /etc/lockkeeper/k0s/last-start.json`))
  }
  await Promise.all([second, third].map(stopK0s))
  for (const controller of [second, third]) await controller.mustRun('rm -r /var/lib/k0s/etcd')
}

t.test('a backup on a host that the others have no record of brings them back too', async t => {
  await loseClusterWithoutFirst()
  await k0sctl.mustRun(`apply --force --restore-from ${backup}`, ONLY_OWN_SANS)
  t.notOk(await second.check(`grep -F ${first.address} /etc/k0s/k0s.yaml`), 'nor does their configuration name it')
  await expectOneCluster(t)
})

t.test('a controller that the backup does not name needs the new host in spec.api.sans', async t => {
  await loseClusterWithoutFirst()
  // This hides the restored host from the third, as if that had joined after the backup.
  await third.mustRun(`ip rule add to ${first.address} sport 2380 blackhole`)
  const refused = await k0sctl.run(`apply --force --restore-from ${backup}`, ONLY_OWN_SANS)
  t.match(refused, { code: 1, output: DATA_MISSING })
  t.equal(await waitForKubernetes(first), clusterUid, 'the restored cluster stays')
  // Now only the configuration can lead the third to the restored host.
  await first.mustRun(`k0s kubectl delete etcdmember ${third.name}`)
  await third.mustRun('ip rule delete sport 2380 blackhole')
  await k0sctl.mustRun('apply --force', { api: { sans: [first.address] } })
  await expectOneCluster(t)
})

t.test('--force brings back the first controller after it has lost its data', async t => {
  await stopK0s(first)
  await first.mustRun('rm -r /var/lib/k0s/etcd')
  await startK0s(first)
  t.match(await first.run('lockkeeper install server --k0s'), { code: 0, output: /\. However, .* would refuse/ })
  await k0sctl.mustRun('apply --force')
  await expectOneCluster(t)
})

t.test('a joiner that has the CA files, but never had data, joins after its unit was removed', async t => {
  await stopK0s(third)
  await third.mustRun('k0s reset && lockkeeper uninstall server --yes')
  await first.mustRun(`k0s etcd leave --peer-address ${third.address}`)
  await blockPeerPort(third)
  await installProtected(third, await createToken(first))
  await startK0s(third)
  await waitForEtcdStart(third)
  await removeUnit(third)
  await unblockPeerPort(third)
  await k0sctl.mustRun('apply --force')
  await expectOneCluster(t)
})

t.test('a reset controller with an uploaded CA joins again', async t => {
  await resetAndUploadCa(third)
  await first.mustRun(`k0s etcd leave --peer-address ${third.address}`)
  await k0sctl.mustRun('apply')
  await expectOneCluster(t)
})

t.test('a reset controller creates no cluster while a former peer is silent', async t => {
  await Promise.all(controllers.map(stopK0s))
  await third.mustRun(`ip rule add to ${first.address} sport 2380 blackhole`)
  t.teardown(async () => third.mustRun('ip rule delete sport 2380 blackhole'))
  await first.mustRun('k0s reset')
  t.match(await k0sctl.run('apply --force'), { code: 1, output: /failed to start service/ })
  t.notOk(await first.check('test -e /var/lib/k0s/etcd/member'))
})

t.test('a reset controller creates no cluster while its former peers are stopped, and have data', async t => {
  t.match(await k0sctl.run('apply --force'), { code: 1, output: /stopped controllers have the cluster's data/ })
  t.notOk(await first.check('test -e /var/lib/k0s/etcd/member'))
})

t.test('a backup brings back controllers that have all been reset', async t => {
  for (const controller of [second, third]) await controller.mustRun('k0s reset')
  await k0sctl.mustRun(`apply --restore-from ${backup}`)
  await expectOneCluster(t)
})

t.test('an apply after the reset of every controller creates a new cluster with the CA on the first', async t => {
  const caHash = await first.mustRun(HASH_CA_KEY)
  await resetAndUploadCa(first)
  for (const controller of [second, third]) await controller.mustRun('systemctl stop k0scontroller && k0s reset')
  await k0sctl.mustRun('apply')
  await waitForProtection(first, second, third)
  t.not(await waitForKubernetes(third), clusterUid)
  t.equal(await third.mustRun(HASH_CA_KEY), caHash)
})
