/** Loses quorum on k0s. `doctor` must lead to docs/k0s-runbooks.md, whose procedures must work as printed. */
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  blockPeerPort, bootControllers, callEtcd, createBackup, createToken, eventually, INSTALL_LOCKKEEPER, installK0s,
  installProtected, listMembers, readVoterIds, reinstallHost, startCluster, startK0s, stopK0s, unblockPeerPort,
  UNUSED_COMPONENTS, waitForEtcdStart, waitForFinding, waitForKubernetes, waitForProtection
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { followSection, rejoin } from './runbook.ts'

const QUORUM_RUNBOOK = /"Quorum is lost" in .*docs\/k0s-runbooks\.md/
const SPLIT_RUNBOOK = '"The cluster has split" in docs/k0s-runbooks.md'
const CREATE_OBJECT = 'k0s kubectl create configmap latest-write'
const READ_OBJECT = 'k0s kubectl get configmap latest-write'

type Trio = [Controller, Controller, Controller]

buildExecutable()

async function recoverFrom (t: Test, survivor: Controller): Promise<void> {
  const targets = { 'On every survivor': [], 'On the chosen survivor': [survivor] }
  // There is no terminal at which to confirm the plan.
  await followSection('Recover from a survivor', targets, { 'local-data': 'local-data --yes --assume-lost' })
  t.same(Object.keys(await readVoterIds(survivor)), [survivor.name])
  t.match(await survivor.run('lockkeeper doctor'), { code: 0, output: 'Protected: 1 of 1' })
}

async function readLastIndex (survivor: Controller): Promise<number> {
  const targets = { 'On every survivor': [survivor], 'On the chosen survivor': [] }
  const [output = ''] = await followSection('Recover from a survivor', targets)
  return Number(/term \d+, index (\d+)/.exec(output)?.[1])
}

/** Follows "The cluster has split". Returns the marker that each controller has read. */
async function findClusters (controllers: readonly Controller[], toStop: readonly Controller[]): Promise<string[]> {
  const targets = { 'On every controller': controllers, 'On every controller outside the cluster to keep': toStop }
  const outputs = await followSection('The cluster has split', targets)
  return outputs.slice(controllers.length, 2 * controllers.length)
}

/** Cuts the power of all controllers at once, and checks that the same cluster returns with the latest write. */
async function expectDurableCluster (
  t: Test, clusterUid: string, controllers: [Controller, ...Controller[]]
): Promise<void> {
  const voterIds = await readVoterIds(controllers[0])
  await Promise.all(controllers.map(async controller => controller.reboot()))
  await waitForProtection(...controllers)
  t.strictSame(await readVoterIds(controllers[0]), voterIds, 'the voters are the same after a power cut')
  for (const controller of controllers) {
    t.equal(await waitForKubernetes(controller), clusterUid, controller.name)
    await t.resolves(controller.mustRun(READ_OBJECT), 'it has the latest write')
  }
}

t.test('two of three controllers are lost, and one of them returns after all', async t => {
  const controllers = await bootControllers(t, 3) as Trio
  const [returning, survivor, destroyed] = controllers
  await startCluster(...controllers)
  const clusterUid = await waitForKubernetes(survivor)
  await returning.mustRun('sync')
  await returning.cutPower()
  await eventually('the write succeeds', async () => survivor.mustRun(`${READ_OBJECT} || ${CREATE_OBJECT}`))
  await survivor.mustRun('sync')
  await destroyed.wipe()

  t.match((await waitForFinding(survivor, 'MemberDown')).remediation, QUORUM_RUNBOOK)
  t.match(await survivor.run('lockkeeper restore --from-local-data'), { code: 3, output: '--assume-lost' })
  await survivor.reboot()
  t.match((await waitForFinding(survivor, 'EtcdUnavailable')).remediation, QUORUM_RUNBOOK, 'also after a reboot')

  // They run in turn, because together they would have quorum.
  const latestIndex = await readLastIndex(survivor)
  await stopK0s(survivor)
  await returning.boot()
  t.ok(await readLastIndex(returning) < latestIndex, 'the controller that missed a write has a lower number')
  await returning.mustRun('sync')
  await returning.cutPower()

  await recoverFrom(t, survivor)
  await survivor.reboot()
  await waitForProtection(survivor)

  await reinstallHost(destroyed)
  await installProtected(destroyed, await createToken(survivor))
  await startK0s(destroyed)
  await waitForProtection(survivor, destroyed)

  const voterIds = await readVoterIds(survivor)
  await returning.boot()
  await waitForFinding(returning, 'MemberRemoved')
  t.strictSame(await readVoterIds(survivor), voterIds, 'its return changes nothing')
  await rejoin(returning, survivor)
  await expectDurableCluster(t, clusterUid, controllers)
})

t.test('an unprotected cluster has a voter that never started, and a controller that runs alone', async t => {
  const controllers = await bootControllers(t, 3) as Trio
  const [first, alone, unstarted] = controllers
  await installK0s(first)
  await startK0s(first)
  const clusterUid = await waitForKubernetes(first)
  const token = await createToken(first)
  await eventually('the write succeeds', async () => first.mustRun(CREATE_OBJECT))

  // k0s takes the leftovers of an interrupted join as proof that it has joined, and bootstraps at its next start.
  await blockPeerPort(alone)
  await installK0s(alone, token)
  await startK0s(alone)
  await waitForEtcdStart(alone)
  await stopK0s(alone)
  await first.mustRun(`k0s etcd leave --peer-address ${alone.address}`)
  await unblockPeerPort(alone)
  await startK0s(alone)
  const otherUid = await waitForKubernetes(alone)
  t.not(otherUid, clusterUid, 'the cluster has split')
  // Up to 1.35.4, k0s's join API adds a voter like this.
  await installK0s(unstarted, token)
  await callEtcd(first, 'cluster/member/add', { peerURLs: [`https://${unstarted.address}:2380`] })
  t.equal((await listMembers(first)).length, 2)

  t.match(await first.run('./lockkeeper doctor'), { code: 1, output: QUORUM_RUNBOOK })
  const install = await first.run(INSTALL_LOCKKEEPER)
  t.not(install.code, 0)
  t.match(install.output, QUORUM_RUNBOOK)
  await alone.mustRun(INSTALL_LOCKKEEPER)
  t.match((await waitForFinding(alone, 'SingleVoter')).remediation, SPLIT_RUNBOOK)

  await followSection('Before you start', { 'On a controller without the command': [first, unstarted] }, {
    FILE: '/root/lockkeeper'
  })
  t.match(await findClusters(controllers, [alone, unstarted]), ['not serving', `${alone.name}-`, 'not serving'])
  await recoverFrom(t, first)
  for (const controller of [alone, unstarted]) await rejoin(controller, first)
  await expectDurableCluster(t, clusterUid, controllers)
})

t.test('one backup is restored on two controllers, and the third is lost', async t => {
  const disabledComponents = UNUSED_COMPONENTS.filter(name => name !== 'autopilot')
  const controllers = await bootControllers(t, 3, { disabledComponents }) as Trio
  const [founder, kept, lost] = controllers
  const listObjects = 'k0s kubectl get controlnode,etcdmember --output name'
  await startCluster(...controllers)
  await eventually('the objects exist', async () => founder.check(`k0s kubectl get controlnode ${lost.name}`))
  t.equal(new Set(await findClusters(controllers, [])).size, 1, 'one cluster has one marker, which the backup keeps')
  const backup = join(founder.diskDir, await createBackup(founder))
  await lost.cutPower()
  await Promise.all([founder, kept].map(stopK0s))
  for (const controller of [founder, kept]) {
    await controller.copy(backup, '/root/backup.tar.gz')
    const targets = { 'On every controller': [], 'On the one controller to restore': [controller] }
    await followSection('Restore a backup', targets, { FILE: '/root/backup.tar.gz' })
  }
  t.equal(await waitForKubernetes(founder), await waitForKubernetes(kept), 'both clusters have the same UID')
  t.match((await waitForFinding(kept, 'SplitBrain')).remediation, SPLIT_RUNBOOK)

  t.match(await findClusters([founder, kept], [founder]), [`${founder.name}-`, `${kept.name}-`])
  await kept.mustRun('lockkeeper install server --k0s')
  await rejoin(founder, kept)
  await waitForProtection(kept, founder)
  t.match(await findClusters([founder, kept], []), [`${kept.name}-`, `${kept.name}-`])

  t.match(await kept.mustRun(listObjects), lost.name)
  const targets = { 'On a controller of the cluster': [kept] }
  await followSection('Clean up after a lost controller', targets, { NAME: lost.name })
  t.notMatch(await kept.mustRun(listObjects), lost.name)
})

t.test('a reimaged first controller has an empty cluster, and the only survivor has the data', async t => {
  const controllers = await bootControllers(t, 3) as Trio
  const [reimaged, survivor, destroyed] = controllers
  await startCluster(...controllers)
  const clusterUid = await waitForKubernetes(survivor)
  await survivor.mustRun(`k0s kubectl create namespace production && ${CREATE_OBJECT}`)
  await stopK0s(survivor)
  await Promise.all([reimaged.wipe(), destroyed.wipe()])
  await reinstallHost(reimaged)
  await startCluster(reimaged)

  t.match((await survivor.run(INSTALL_LOCKKEEPER)).output, /last copy.*"Compare the data"/s)
  const [empty, original] = await followSection('Compare the data', { 'On every controller': [reimaged, survivor] })
  t.match(empty, '/registry/namespaces/kube-system')
  t.notMatch(empty, 'production')
  t.match(original, '/registry/namespaces/production')

  await findClusters([reimaged, survivor], [reimaged])
  await recoverFrom(t, survivor)
  await rejoin(reimaged, survivor)
  await expectDurableCluster(t, clusterUid, [reimaged, survivor])
})
