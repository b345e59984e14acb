/** Grows a cluster whose controllers are each behind NAT without hairpinning. Also requires nftables. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootControllers, createToken, installProtected, readVoterIds, startK0s, waitForFinding, waitForProtection,
  waitForStatus, writeConfig
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { followSection } from './runbook.ts'

buildExecutable()
const controllers = await bootControllers(t, 3) as [Controller, Controller, Controller]
const [first, second, third] = controllers
for (const controller of controllers) {
  const { address } = controller
  await controller.moveBehindNat()
  const etcd = `{peerAddress: ${address}, extraArgs: {listen-peer-urls: "https://0.0.0.0:2380"}}`
  const privateAddress = await controller.mustRun('k0s config create | awk \'$1 == "address:" { print $2 }\'')
  const api = `{address: ${privateAddress.trim()}, externalAddress: ${first.address}, sans: [${address}]}`
  await writeConfig(controller, `spec: {api: ${api}, storage: {etcd: ${etcd}}}`)
}

async function join (controller: Controller): Promise<void> {
  await installProtected(controller, await createToken(first))
  await startK0s(controller)
}

t.test('doctor\'s remedy lets the cluster grow to three, and outlasts a power cut', async t => {
  await installProtected(first)
  await startK0s(first)
  await join(second)
  await waitForStatus(second)
  await join(third)

  const { remediation } = await waitForFinding(first, 'PeerUrlUnreachable')
  const [, heading = ''] = /NAT, follow "([^"]+)" in docs\/k0s-runbooks\.md/.exec(remediation) ?? []
  for (const controller of controllers) {
    const targets = { 'On every controller whose peer address is its public address': [controller] }
    await followSection(heading, targets, { PUBLIC: controller.address })
  }
  await waitForProtection(first, second, third)
  const voterIds = await readVoterIds(first)

  // A simulated machine would keep its addresses.
  await third.mustRun(`ip addr delete ${third.address}/32 dev lo`)
  await third.reboot()
  await waitForProtection(third, first, second)
  t.strictSame(await readVoterIds(third), voterIds)
})
