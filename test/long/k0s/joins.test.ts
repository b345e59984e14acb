/** Holds up a join with a firewall, and upgrades or uninstalls Lockkeeper in the meantime. */
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  blockPeerPort, bootControllers, createToken, eventually, findCommand, INSTALL_LOCKKEEPER, installK0s,
  installProtected, startCluster, startK0s, unblockPeerPort, waitForEtcdStart, waitForKubernetes, waitForProtection
} from './helpers.ts'
import type { Controller } from './helpers.ts'

buildExecutable()
const [first, second, third, fourth, fifth] =
  await bootControllers(t, 5) as [Controller, Controller, Controller, Controller, Controller]
await startCluster(first)
const clusterUid = await waitForKubernetes(first)
const joined: Controller[] = []

/** Leaves the joiner admitted, with the CA files and an empty database, but unable to reach a peer. */
async function startBlockedJoin (joiner: Controller): Promise<void> {
  await blockPeerPort(joiner)
  await installProtected(joiner, await createToken(first))
  await startK0s(joiner)
  await waitForEtcdStart(joiner)
}

async function expectJoin (t: Test, joiner: Controller): Promise<void> {
  t.equal(await waitForKubernetes(joiner), clusterUid, `${joiner.name} is in the original cluster`)
  joined.push(joiner)
  await waitForProtection(first, ...joined)
}

async function readProperty (controller: Controller, unit: string, property: string): Promise<string> {
  return (await controller.mustRun(`systemctl show --value --property=${property} ${unit}`)).trim()
}

t.test('a blocked joiner creates no cluster when k0s gives up, and joins once the port is open', async t => {
  await startBlockedJoin(second)
  await eventually('k0s has given up, and is running again', async () => {
    const hasRestarted = await readProperty(second, 'k0scontroller', 'NRestarts') !== '0'
    return hasRestarted && await readProperty(second, 'k0scontroller', 'SubState') === 'running'
  })
  await unblockPeerPort(second)
  await expectJoin(t, second)
})

t.test('a join survives an upgrade on the joiner and on the admitting controller', async t => {
  await startBlockedJoin(third)
  for (const controller of [third, first]) {
    const serverPid = await readProperty(controller, 'lockkeeper', 'MainPID')
    const k0sPid = await readProperty(controller, 'k0scontroller', 'MainPID')
    // A trailing byte makes it another executable.
    await controller.mustRun(`echo >> lockkeeper && ${INSTALL_LOCKKEEPER}`)
    t.ok(await controller.check('cmp lockkeeper /usr/local/bin/lockkeeper'), 'the executable was replaced')
    t.not(await readProperty(controller, 'lockkeeper', 'MainPID'), serverPid, 'the server was restarted')
    t.equal(await readProperty(controller, 'k0scontroller', 'MainPID'), k0sPid, 'k0s was not')
  }
  await unblockPeerPort(third)
  await expectJoin(t, third)
})

t.test('an uninstall on the joiner stops k0s, and says how to join without Lockkeeper', async t => {
  await startBlockedJoin(fourth)
  const hint = await fourth.mustRun('lockkeeper uninstall server')
  t.match(await readProperty(fourth, 'k0scontroller', 'SubState'), /dead|failed/)
  await unblockPeerPort(fourth)
  await fourth.mustRun(findCommand(hint, 'k0s reset'))
  await installK0s(fourth, await createToken(first))
  await fourth.mustRun(findCommand(hint, 'systemctl start'))
  t.equal(await waitForKubernetes(fourth), clusterUid)
  await fourth.mustRun(INSTALL_LOCKKEEPER)
  await expectJoin(t, fourth)
})

t.test('an uninstall on the admitting controller waits for the join', async t => {
  await startBlockedJoin(fifth)
  const uninstall = first.run('lockkeeper uninstall server > uninstall.log 2>&1')
  await eventually('the uninstall is waiting', async () => first.check('grep -q "member remove" uninstall.log'))
  t.equal(await readProperty(first, 'lockkeeper', 'SubState'), 'running')
  await unblockPeerPort(fifth)
  t.match(await uninstall, { code: 0 })
  await first.mustRun(INSTALL_LOCKKEEPER)
  await expectJoin(t, fifth)
})
