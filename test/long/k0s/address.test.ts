/** Gives a controller a new address, and follows the remedies. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootControllers, createBackup, findCommand, INSTALL_LOCKKEEPER, readVoterIds, restartK0s, runDoctor, startCluster,
  waitForDoctor, waitForFinding, waitForProtection
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { followSection, rejoin } from './runbook.ts'

buildExecutable()
const [first, second, third] = await bootControllers(t, 3) as [Controller, Controller, Controller]
const moved = { ...third, address: '10.98.0.113' }
await startCluster(first, second, third)
const voterIds = await readVoterIds(first)

async function move (from: Controller, to: Controller): Promise<void> {
  await from.mustRun(`ip address delete ${from.address}/24 dev eth0 && ip address add ${to.address}/24 dev eth0`)
  await from.mustRun(`sed -i 's/^${from.address} /${to.address} /' /etc/hosts`)
  await restartK0s(to)
}

async function updateMember (controller: Controller): Promise<void> {
  const { message, remediation } = await waitForFinding(controller, 'PeerUrlUnreachable')
  const [, id = ''] = /\((\w+)\)/.exec(message) ?? []
  const [, heading = ''] = /has changed, see "([^"]+)" in docs\/k0s-runbooks\.md/.exec(remediation) ?? []
  const values = { '0xID': `0x${id}`, 'ADDRESS': controller.address }
  await followSection(heading, { 'On the controller with the new address': [controller] }, values)
}

t.test('doctor\'s remedies lead the server and the member to the new address', async t => {
  // This records the old URL as the installed one.
  await third.mustRun(INSTALL_LOCKKEEPER)
  await move(third, moved)
  const { remediation } = await waitForFinding(moved, 'JoinApiUnreachable')
  t.match(remediation, `https://${moved.address}:9443`)
  await moved.mustRun(findCommand(remediation, 'systemctl restart'))
  await waitForDoctor(moved, 'only the peer URL as an error', ({ findings }) =>
    findings.every(({ code, severity }) => severity !== 'error' || code === 'PeerUrlUnreachable'))

  await updateMember(moved)
  await moved.reboot()
  await waitForProtection(moved, first, second)
  await waitForProtection(first, second, moved)
  t.strictSame(await readVoterIds(first), voterIds)
})

t.test('the installer restarts a server with an old URL, although its files are current', async t => {
  await move(moved, third)
  t.match(await third.mustRun(INSTALL_LOCKKEEPER), `ready at https://${third.address}:9443`)
  t.notOk((await runDoctor(third)).findings.some(({ code }) => code === 'JoinApiUnreachable'))
})

t.test('a backup that is restored at another address is reported, and admits controllers once corrected', async t => {
  const backup = await createBackup(first, `spec: {storage: {etcd: {peerAddress: ${first.address}}}}`)
  await second.copy(first.toDiskPath(backup), '/root/backup.tar.gz')
  const targets = { 'On every controller': [first, second, third], 'On the one controller to restore': [second] }
  await followSection('Restore a backup', targets, { FILE: '/root/backup.tar.gz' })
  t.match((await waitForFinding(second, 'PeerUrlUnreachable')).message, first.address)
  t.match((await second.run('lockkeeper status')).output, /PeerUrlUnreachable/)

  await updateMember(second)
  await second.reboot()
  await waitForProtection(second)
  await rejoin(third, second)
  await waitForProtection(second, third)
})
