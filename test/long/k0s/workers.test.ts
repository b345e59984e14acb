/**
 * Runs the set-up of k0s issue 5149: controllers that are also workers, with another data directory and dynamic
 * configuration, join concurrently. The kubelets are real, but run no pods, because the machines reach no registry.
 */
import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { buildExecutable, EXECUTABLE } from '../../support/executable.ts'
import { bootMachines } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import {
  eventually, hashCa, readVoterIds, startCluster, UNUSED_COMPONENTS, waitForKubernetes, waitForProtection
} from './helpers.ts'
import type { Controller, ControllerOptions } from './helpers.ts'

interface KubernetesNode {
  readonly spec: { readonly taints?: readonly unknown[] }
  readonly status: { readonly conditions: ReadonlyArray<{ readonly type: string, readonly status: string }> }
}

/** These authorize a kubelet and issue its certificates. */
const KUBELET_COMPONENTS = ['csr-approver', 'kube-controller-manager', 'system-rbac']
const REPORTED_FLAGS = '--enable-worker --no-taints --enable-dynamic-config'
/** k0s's preflight checks reject cgroup v1. So does the kubelet from 1.35, but an older one in `K0S_BIN_DIR` runs. */
const HAS_CGROUP_V2 = existsSync('/sys/fs/cgroup/cgroup.controllers')
const OPTIONS: ControllerOptions = {
  dataDir: '/srv/k0s',
  disabledComponents: UNUSED_COMPONENTS.filter(name => !KUBELET_COMPONENTS.includes(name)),
  flags: HAS_CGROUP_V2 ? REPORTED_FLAGS : `${REPORTED_FLAGS} --ignore-pre-flight-checks`
}
/** A node is not ready without a network configuration, which k0s's network provider would write from a pod. */
const CNI_CONFIG = JSON.stringify({ cniVersion: '0.4.0', name: 'pods', plugins: [{ type: 'loopback' }] })

async function prepareController (machine: Machine): Promise<Controller> {
  const { K0S_BINARY = '', K0S_BIN_DIR = '' } = process.env
  await machine.copy(EXECUTABLE, '/root/lockkeeper')
  await machine.copy(K0S_BINARY, '/usr/local/bin/k0s')
  if (K0S_BIN_DIR !== '') await machine.mustRun(`ln -s '${resolve(K0S_BIN_DIR)}'/* /usr/local/bin/`)
  await machine.mustRun(`mkdir -p /etc/cni/net.d && echo '${CNI_CONFIG}' > /etc/cni/net.d/10-pods.conflist`)
  await machine.flush('/etc/cni/net.d/10-pods.conflist')
  return { ...machine, ...OPTIONS }
}

buildExecutable()
const machines = await bootMachines(t, 4, undefined, { canRunKubelet: true })
const cluster = await Promise.all(machines.map(prepareController)) as [Controller, Controller, ...Controller[]]
const [first, second] = cluster

/** Reads a resource through the second controller, which keeps running. */
async function getResource <T> (resource: string): Promise<T> {
  const kubectl = `k0s kubectl --kubeconfig=${second.dataDir}/pki/admin.conf`
  return JSON.parse(await second.mustRun(`${kubectl} get ${resource} --output=json 2> /dev/null`)) as T
}

/** Waits until the controller's kubelet sends a new heartbeat, and its node is ready and has no taints. */
async function waitForNode ({ name }: Controller): Promise<void> {
  const startMs = Date.now()
  await eventually(`the kubelet on ${name} renews its lease`, async () => {
    const lease = await getResource<{ spec: { renewTime: string } }>(`lease/${name} --namespace=kube-node-lease`)
    return Date.parse(lease.spec.renewTime) > startMs
  })
  await eventually(`the node ${name} is ready and has no taints`, async () => {
    const { spec, status } = await getResource<KubernetesNode>(`node/${name}`)
    const isReady = status.conditions.some(({ type, status }) => type === 'Ready' && status === 'True')
    return isReady && spec.taints === undefined
  })
}

async function expectProtectedCluster (t: Test): Promise<void> {
  const clusterUid = await waitForKubernetes(second)
  const voterIds = await readVoterIds(second)
  t.same(Object.keys(voterIds).sort(), cluster.map(({ name }) => name), 'all controllers are voters')
  for (const controller of cluster) {
    const { name } = controller
    await waitForProtection(controller, ...cluster.filter(other => other !== controller))
    t.equal(await waitForKubernetes(controller), clusterUid, `${name} serves the same Kubernetes`)
    t.same(await readVoterIds(controller), voterIds, `${name} has the same voters`)
    t.match(await controller.mustRun('lockkeeper doctor'), 'Protected: 4 of 4 controllers', `doctor passes on ${name}`)
  }
}

await t.test('three controllers with kubelets join concurrently, and form one protected cluster', async t => {
  await startCluster(...cluster)
  await Promise.all(cluster.map(waitForNode))
  await expectProtectedCluster(t)
})

await t.test('the first controller returns from a power cut as the same voter, with its kubelet', async t => {
  const voterIds = await readVoterIds(second)
  const ca = await hashCa(first)
  // k0s 1.36 does not flush this file, and keeps restarting if a power cut leaves it empty.
  await first.flush(`${first.dataDir}/kubelet.conf`)
  await first.reboot()
  await waitForNode(first)
  await expectProtectedCluster(t)
  t.same(await readVoterIds(first), voterIds, 'no member was replaced')
  t.equal(await hashCa(first), ca, 'the CA is unchanged')
})
