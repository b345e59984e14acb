/** Runs three controllers behind a load balancer, as k0s's guide to high availability does. Also requires HAProxy. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootControllers, readVoterIds, startCluster, stopK0s, waitForKubernetes, waitForProtection, writeConfig
} from './helpers.ts'
import type { Controller } from './helpers.ts'
import { rejoin } from './runbook.ts'

const BALANCED_PORTS = [6443, 9443]

buildExecutable()
const [balancer, ...controllers] = await bootControllers(t, 4) as [Controller, Controller, Controller, Controller]
const [first, second, third] = controllers

const haproxyConfig = [
  'global', 'maxconn 500', 'defaults', 'mode tcp', 'timeout connect 2s', 'timeout client 75s', 'timeout server 75s',
  ...BALANCED_PORTS.flatMap(port => [
    `listen port-${port}`,
    `bind :${port}`,
    ...controllers.map(({ name, address }) => `server ${name} ${address}:${port} check`)
  ])
].join('\n')
await balancer.mustRun(`echo '${haproxyConfig}' > haproxy.cfg && systemd-run haproxy -db -f /root/haproxy.cfg`)
for (const controller of controllers) {
  await writeConfig(controller, `spec: {api: {externalAddress: ${balancer.address}}}`)
}
await startCluster(first, second, third)

t.test('a controller that has lost its data rejoins by the runbook, although its address is hidden', async t => {
  const oldId = (await readVoterIds(first))[third.name]!
  await stopK0s(third)
  await third.mustRun(`rm -r ${third.dataDir}/etcd`)

  await rejoin(third, first, BigInt(oldId).toString(16))
  await third.reboot()
  await waitForProtection(first, second, third)
  t.equal(await waitForKubernetes(third), await waitForKubernetes(first))
  t.not((await readVoterIds(first))[third.name], oldId)
})
