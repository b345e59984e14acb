/** Takes away a controller's data, membership or CA. `doctor` must name the fault, and its remedy must work. */
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  addTokenFlag, bootControllers, createBackup, findCommand, hashCa, installProtected, leaveCluster, readVoterIds,
  removeGuard, renewToken, startCluster, startK0s, stopK0s, TOKEN_FILE, UNIT_FILE, waitForFinding,
  waitForKubernetes, waitForProtection, waitForRefusal, waitForRemedy
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { followSection, rejoin, rejoinWithoutRecord, startOver } from './runbook.ts'

const ETCD_DIR = '/var/lib/k0s/etcd'

buildExecutable()
const controllers = await bootControllers(t, 3) as [Controller, Controller, Controller]
const [first, second, third] = controllers
await startCluster(...controllers)
const clusterUid = await waitForKubernetes(first)

async function loseData (controller: Controller): Promise<void> {
  await stopK0s(controller)
  await controller.mustRun(`rm -r ${ETCD_DIR}`)
  await startK0s(controller)
}

/** Checks that the controller is back in the original cluster, and that it also returns after a power cut. */
async function expectRecovery (t: Test, controller: Controller): Promise<void> {
  const others = controllers.filter(other => other !== controller)
  t.equal(await waitForKubernetes(controller), clusterUid)
  await waitForProtection(controller, ...others)
  const voterIds = await readVoterIds(controller)
  await controller.reboot()
  await waitForProtection(controller, ...others)
  t.strictSame(await readVoterIds(controller), voterIds, 'the voters are the same after a power cut')
}

t.test('a stopped controller leaves no etcd running', async t => {
  await waitForProtection(...controllers)
  for (const controller of controllers) {
    await stopK0s(controller)
    t.notOk(await controller.check('pgrep --exact etcd'), controller.name)
    await startK0s(controller)
    await waitForProtection(...controllers)
  }
})

t.test('a joiner that has lost its data waits, and rejoins with a new token', async t => {
  const voterIds = await readVoterIds(first)
  await loseData(second)
  await waitForRefusal(second, /old token/)
  t.strictSame(await readVoterIds(first), voterIds, 'its old token does not replace its member')
  await renewToken(second, first)
  await expectRecovery(t, second)
})

t.test('the first controller does not bootstrap after losing its data, and rejoins with a token', async t => {
  await loseData(first)
  await waitForRefusal(first, /neither etcd data nor a join token/)
  await renewToken(first, second)
  await addTokenFlag(first)
  t.not((await first.run('systemctl restart k0scontroller')).code, 0, 'a token that systemd has not loaded is ignored')
  t.notOk(await first.check(`test -e ${ETCD_DIR}`), 'etcd has not run')
  await first.mustRun('systemctl daemon-reload')
  await expectRecovery(t, first)
})

t.test('a controller whose token file k0sctl has overwritten rejoins with a new token', async t => {
  await third.mustRun(`echo '# overwritten by k0sctl after join' > ${TOKEN_FILE}`)
  await loseData(third)
  const { remediation } = await waitForRefusal(third, /has no controller join token/)
  t.match(remediation, '"If the guard refuses"')
  await rejoin(third, first)
  await expectRecovery(t, third)
})

t.test('a controller that has lost its data and the guard\'s record rejoins', async t => {
  await stopK0s(second)
  await second.mustRun(`rm -r ${ETCD_DIR} /etc/lockkeeper/k0s`)
  await startK0s(second)
  await waitForRefusal(second, /record of its past/)
  await rejoinWithoutRecord(second, first)
  await expectRecovery(t, second)
})

t.test('a controller whose member was removed is told so, and rejoins', async t => {
  await leaveCluster(third)
  const { remediation } = await waitForFinding(third, 'MemberRemoved')
  t.match(remediation, '"Rejoin a controller"')
  await rejoin(third, first)
  await expectRecovery(t, third)
})

t.test('a controller that has left rejoins with the same token after k0s reset', async t => {
  const token = await third.mustRun(`cat ${TOKEN_FILE}`)
  await leaveCluster(third)
  await stopK0s(third)
  await third.mustRun('k0s reset')
  await installProtected(third, token.trim())
  await startK0s(third)
  await expectRecovery(t, third)
})

t.test('a controller that has generated another CA is unprotected until it has the cluster\'s CA', async t => {
  await stopK0s(second)
  await second.mustRun('rm /var/lib/k0s/pki/ca.key')
  await startK0s(second)
  const remediation = await waitForRemedy(second, 'CaMismatch')
  t.not(await hashCa(second), await hashCa(first))
  t.match(remediation, 'Copy pki/ca.crt and pki/ca.key')
  for (const file of ['/var/lib/k0s/pki/ca.crt', '/var/lib/k0s/pki/ca.key']) {
    await second.copy(join(first.diskDir, file), file)
  }
  await second.mustRun(findCommand(remediation, 'systemctl restart'))
  await expectRecovery(t, second)
  t.equal(await hashCa(second), await hashCa(first))
})

t.test('a controller that has bootstrapped again without its guard returns to its cluster', async t => {
  await second.mustRun(`sed -i -E 's, "?--token-file=[^ ]+,,' ${UNIT_FILE}`)
  await removeGuard(second)
  await loseData(second)
  const remediation = await waitForRemedy(second, 'Rebootstrapped')
  t.match(remediation, '"A controller that has bootstrapped again"')
  await rejoin(second, first)
  await expectRecovery(t, second)
})

t.test('the guide\'s procedures for a refusal work as printed', async t => {
  async function loseAllData (): Promise<void> {
    await Promise.all(controllers.map(stopK0s))
    await Promise.all(controllers.map(loseData))
    for (const controller of controllers) await waitForRefusal(controller, /old token/)
  }

  await t.test('Use the existing data', async t => {
    await stopK0s(second)
    await second.mustRun(`mv ${ETCD_DIR} /srv/late`)
    await startK0s(second)
    await waitForRefusal(second, /old token/)
    await second.mustRun(`mv -T /srv/late ${ETCD_DIR}`)
    t.same(await followSection('Use the existing data', { 'On the refused controller': [second] }), ['ok'])
  })

  await t.test('Restore a backup', async t => {
    const backup = await createBackup(third)
    await loseAllData()
    const targets = { 'On every controller': controllers, 'On the one controller to restore': [third] }
    t.equal((await followSection('Restore a backup', targets, { FILE: backup })).at(-1), 'ok')
    await third.reboot()
    await waitForProtection(third)
    for (const joiner of [first, second]) await rejoin(joiner, third)
    await expectRecovery(t, third)
  })

  await t.test('Create a new, empty cluster', async t => {
    await loseAllData()
    t.match(await startOver(first, [second, third]), /\nok$/)
    const newUid = await waitForKubernetes(first)
    t.not(newUid, clusterUid)
    await first.reboot()
    await waitForProtection(first)
    for (const joiner of [second, third]) await rejoin(joiner, first)
    await waitForProtection(...controllers)
    t.equal(await waitForKubernetes(third), newUid)
  })
})
