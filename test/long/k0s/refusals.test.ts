/** Causes the start guard's refusals that need no peers, and carries out their remedies. */
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { flushTree } from '../../support/machines.ts'
import {
  bootControllers, createBackup, eventually, findCommand, INSTALL_LOCKKEEPER, installProtected, removeGuard,
  restartK0s, startCluster, startK0s, stopK0s, UNIT_FILE, waitForKubernetes, waitForProtection, waitForReason,
  waitForRefusal, waitForRemedy, writeConfig
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { startOver } from './runbook.ts'

const ETCD_DIR = '/var/lib/k0s/etcd'

buildExecutable()
const [controller, other] = await bootControllers(t, 2) as [Controller, Controller]
await startCluster(controller)
const clusterUid = await waitForKubernetes(controller)

/** Runs a shell command while k0s is stopped. */
async function restartAfter (command: string): Promise<void> {
  await stopK0s(controller)
  await controller.mustRun(command)
  await startK0s(controller)
}

async function restartWithConfig (yaml: string): Promise<void> {
  await stopK0s(controller)
  await writeConfig(controller, yaml)
  await startK0s(controller)
}

/** Checks that systemd's next attempt brings back the original cluster. */
async function expectRecovery (t: Test): Promise<void> {
  t.equal(await waitForKubernetes(controller), clusterUid)
  await waitForProtection(controller)
}

t.test('a data-dir under keys in another letter case is refused until the data is there', async t => {
  await restartWithConfig('spec: { Storage: { Etcd: { ExtraArgs: { data-dir: /srv/etcd } } } }')
  const { remediation } = await waitForRefusal(controller, /no longer configured to use/)
  t.match(remediation, 'move the data to the new location')
  await controller.mustRun(`mv ${ETCD_DIR} /srv/etcd`)
  await expectRecovery(t)
  await controller.reboot()
  await expectRecovery(t)

  const hasMarker = async (): Promise<boolean> => controller.check(`test -e ${ETCD_DIR}/member/snap/db`)
  t.ok(await hasMarker())
  t.match(await controller.mustRun('lockkeeper uninstall server'), 'remove the token from its unit')
  t.notOk(await hasMarker(), 'the uninstall leaves nothing that k0s would take as proof of a join')
  await controller.mustRun(INSTALL_LOCKKEEPER)

  await restartAfter(`rm -r /etc/k0s/k0s.yaml ${ETCD_DIR} && mv /srv/etcd ${ETCD_DIR}`)
  await expectRecovery(t)
})

t.test('a change to kine is refused until it is undone', async t => {
  await restartWithConfig('spec: { storage: { type: kine } }')
  const { remediation } = await waitForRefusal(controller, /kine|no longer configured to use/)
  t.match(remediation, /Restore the previous .*spec\.storage/)
  await writeConfig(controller, 'spec: {}')
  await expectRecovery(t)
})

t.test('a database without its WAL is refused until the WAL is back', async t => {
  await restartAfter(`mv ${ETCD_DIR}/member/wal /srv/wal`)
  await waitForRefusal(controller, /may be the last copy/)
  await controller.mustRun(`mv -T /srv/wal ${ETCD_DIR}/member/wal`)
  await expectRecovery(t)
})

t.test('a separate WAL is refused while k0s\'s data directory is missing', async t => {
  await stopK0s(controller)
  await controller.mustRun(`mv ${ETCD_DIR}/member/wal /srv/wal && mv /var/lib/k0s /srv/k0s`)
  await restartWithConfig('spec: { storage: { etcd: { extraArgs: { wal-dir: /srv/wal } } } }')
  await waitForRefusal(controller, /its database or the certificates/)
  t.notOk(await controller.check('test -e /var/lib/k0s'), 'k0s has generated no CA')
  await controller.mustRun('mv -T /srv/k0s /var/lib/k0s')
  await expectRecovery(t)

  await restartAfter(`rm /etc/k0s/k0s.yaml && mv /srv/wal ${ETCD_DIR}/member/wal`)
  await expectRecovery(t)
})

t.test('a link to a disk that is not mounted is refused until the disk is there', async t => {
  await restartAfter(`mv ${ETCD_DIR} /srv/etcd && ln -s /srv/late ${ETCD_DIR}`)
  const { remediation } = await waitForRefusal(controller, /cannot tell whether/)
  t.match(remediation, 'Mount that disk')
  await controller.mustRun('mv /srv/etcd /srv/late')
  await expectRecovery(t)

  await restartAfter(`rm ${ETCD_DIR} && mv /srv/late ${ETCD_DIR}`)
  await expectRecovery(t)
})

t.test('a CA that was replaced on purpose is accepted once Kubernetes has forgotten the old one', async t => {
  await restartAfter('rm /var/lib/k0s/pki/ca.crt /var/lib/k0s/pki/ca.key')
  const remediation = await waitForRemedy(controller, 'CaMismatch')
  t.match(remediation, '"A controller with another CA"')
  await controller.mustRun('k0s kubectl --namespace kube-system delete configmap extension-apiserver-authentication')
  await expectRecovery(t)
})

t.test('a controller whose CA certificate is damaged is unverified until it has an intact copy', async t => {
  const certFile = '/var/lib/k0s/pki/ca.crt'
  await waitForProtection(controller)
  await controller.mustRun(`cp ${certFile} /srv/ca.crt && truncate --size 300 ${certFile}`)
  const { findings } = await waitForReason(controller, controller, 'ClusterUnconfirmed')
  t.match(findings.find(({ code }) => code === 'ControllerUnverified'), { remediation: 'pki/ca.crt' })
  t.notOk(await controller.check(`openssl x509 -noout -in ${certFile}`))
  await controller.mustRun(`cp /srv/ca.crt ${certFile} && systemctl restart k0scontroller`)
  await expectRecovery(t)
  t.ok(await controller.check(`openssl x509 -noout -in ${certFile}`))
})

t.test('a damaged guard holds back a controller without data, and a new copy repairs it', async t => {
  await restartAfter(`mv ${ETCD_DIR} /srv/etcd && install /dev/null /usr/local/bin/lockkeeper`)
  const { remediation } = await waitForRefusal(controller, /the guard failed/)
  const repair = await controller.run(`./${findCommand(remediation, 'lockkeeper install')}`)
  t.match(repair, { code: 3, output: /data is missing/ }, 'the installer fails, because k0s still cannot start')
  await waitForRefusal(controller, /neither etcd data nor a join token/)
  t.ok(await eventually('systemctl status shows the remedy', async () =>
    controller.check('systemctl status k0scontroller | grep -q "If the guard refuses"')))
  await controller.mustRun(`mv -T /srv/etcd ${ETCD_DIR}`)
  await expectRecovery(t)
})

t.test('a controller that has lost its data creates a new cluster once Lockkeeper is uninstalled', async t => {
  await restartAfter(`rm -r ${ETCD_DIR}`)
  await waitForRefusal(controller, /neither etcd data nor a join token/)
  await controller.mustRun('lockkeeper uninstall server')
  t.match(await controller.mustRun('systemctl show --property=SubState k0scontroller'), /dead|failed/)
  t.notOk(await controller.check(`test -e ${ETCD_DIR}`), 'the uninstall alone creates no cluster')
  await controller.mustRun('lockkeeper install server --k0s && systemctl start k0scontroller')
  t.not(await waitForKubernetes(controller), clusterUid)
  await waitForProtection(controller)
})

t.test('a controller without data or a record creates a new cluster once Lockkeeper is reinstalled', async t => {
  const previousUid = await waitForKubernetes(controller)
  await restartAfter(`rm -r ${ETCD_DIR} /etc/lockkeeper/k0s`)
  await waitForRefusal(controller, /record of its past/)
  t.equal((await controller.run(INSTALL_LOCKKEEPER)).code, 3, 'a rerun does not take it for a new controller')
  await startOver(controller)
  t.not(await waitForKubernetes(controller), previousUid)
  await waitForProtection(controller)
})

t.test('a controller that has bootstrapped again is an error until the operator uninstalls', async t => {
  await removeGuard(controller)
  await restartAfter(`rm -r ${ETCD_DIR}`)
  const remediation = await waitForRemedy(controller, 'Rebootstrapped')
  t.equal((await controller.run(INSTALL_LOCKKEEPER)).code, 3, 'a rerun of the installer does not accept the cluster')
  t.match(remediation, '"A controller that has bootstrapped again"')
  await controller.mustRun('lockkeeper uninstall server && lockkeeper install server --k0s')
  await waitForProtection(controller)
})

t.test('a new controller in a sandbox starts once the guard can write its record', async t => {
  const dropIn = `${UNIT_FILE}.d/override.conf`
  await installProtected(other)
  await other.mustRun(`printf '[Service]\\nProtectSystem=full\\n' > ${dropIn} && systemctl daemon-reload`)
  await startK0s(other)
  const { remediation } = await waitForRefusal(other, /cannot record this start/)
  const [directive] = /ReadWritePaths=\S+/.exec(remediation) ?? []
  await other.mustRun(`echo ${directive} >> ${dropIn} && systemctl daemon-reload`)
  await waitForProtection(other)

  await other.mustRun('lockkeeper uninstall server')
  await t.resolves(restartK0s(other), 'the directive does no harm once the directory is gone')
})

t.test('k0s reset and a restore of another cluster\'s backup are not a second bootstrap', async t => {
  const otherUid = await waitForKubernetes(other)
  await controller.copy(join(other.diskDir, await createBackup(other)), '/root/backup.tar.gz')
  await other.cutPower()

  await stopK0s(controller)
  await controller.mustRun('k0s reset && k0s restore backup.tar.gz')
  await flushTree(controller, `${controller.dataDir}/pki`)
  await installProtected(controller)
  await startK0s(controller)
  t.equal(await waitForKubernetes(controller), otherUid)
  await waitForProtection(controller)
  await controller.reboot()
  await waitForProtection(controller)
})
