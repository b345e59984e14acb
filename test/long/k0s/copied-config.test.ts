/** Starts a controller with the configuration of another one, and follows the remedy. k0s itself logs no reason. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import {
  bootControllers, createToken, installProtected, restartK0s, runDoctor, startCluster, startK0s, waitForFinding,
  waitForKubernetes, waitForProtection, writeConfig
} from './helpers.ts'
import type { Controller } from './helpers.ts'

buildExecutable()
const [first, second, third] = await bootControllers(t, 3) as [Controller, Controller, Controller]
await startCluster(first, second)
const clusterUid = await waitForKubernetes(first)

function buildConfig ({ address }: Controller): string {
  return `spec: { storage: { type: etcd, etcd: { peerAddress: ${address} } } }`
}

t.test('every controller reports the refusal, until the joiner has its own peer address', async t => {
  await writeConfig(third, buildConfig(second))
  await installProtected(third, await createToken(first))
  await startK0s(third)
  const { message, remediation } = await waitForFinding(first, 'JoinerRefused')
  for (const part of [third.name, third.address, 'PeerURLInUse']) t.match(message, part)
  t.match(remediation, 'spec.storage.etcd.peerAddress')
  t.match(await second.mustRun('lockkeeper status'), message)

  await writeConfig(third, buildConfig(third))
  await restartK0s(third)
  t.equal(await waitForKubernetes(third), clusterUid)
  t.same((await runDoctor(first)).findings.filter(({ code }) => code === 'JoinerRefused'), [])
  await third.reboot()
  await waitForProtection(first, second, third)
})
