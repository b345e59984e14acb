/**
 * Runs the chart on several nodes, which are drained, lose power, are cut off and are deleted. It needs what
 * kubernetes/release.ts does, on a disposable cluster with:
 * - a control plane node, and four workers without zone labels
 * - a default storage class whose volumes are local to a node
 * - a program in KUBERNETES_NODE_SWITCH that works like test/long/support/kind-node.sh
 */
import t from 'tap'
import type { Test } from 'tap'
import type { FindingCode } from '../../src/api/schemas/finding-codes.ts'
import type { Finding } from '../../src/api/status/findings.ts'
import { errorMessage } from '../../src/lib/errors.ts'
import { buildWorkload } from '../tools/soak/workload.ts'
import { until } from '../support/until.ts'
import {
  BUSYBOX, ChartRelease, install, listPods, RECOVERY_TIMEOUT_MS, run, StaticRelease
} from './kubernetes/release.ts'

const CONTROL_PLANE = 'node-role.kubernetes.io/control-plane'
const NODE_SWITCH = process.env['KUBERNETES_NODE_SWITCH'] ?? ''
if (NODE_SWITCH === '') throw new Error('this suite deletes a node. To allow that, set KUBERNETES_NODE_SWITCH')

buildWorkload()
const release = new ChartRelease()
const workers = await listNodes(`!${CONTROL_PLANE}`)
if (workers.length !== 4) throw new Error(`this suite needs four workers, but found ${workers.length}`)
release.clientNode = (await listNodes(CONTROL_PLANE))[0]

async function listNodes (selector: string): Promise<string[]> {
  const names = await release.kubectl(`get nodes --selector=${selector} --output=jsonpath={.items[*].metadata.name}`)
  return names.split(' ')
}

async function switchNode (action: 'power-off' | 'power-on' | 'disconnect' | 'connect', node: string): Promise<void> {
  await run(NODE_SWITCH, [action, node])
}

async function readNode (pod: string): Promise<string> {
  return release.kubectl(`get pod/${pod} --output=jsonpath={.spec.nodeName}`)
}

async function countNodesInUse (): Promise<number> {
  return new Set(await Promise.all(listPods(3).map(readNode))).size
}

/** Reserves a third of a node's CPUs, which makes the scheduler prefer the other nodes. */
async function occupy (neighbor: StaticRelease, nodeName: string): Promise<void> {
  const cpus = Number(await release.kubectl(`get node/${nodeName} --output=jsonpath={.status.capacity.cpu}`))
  const resources = { requests: { cpu: `${333 * cpus}m` } }
  const spec = { nodeName, containers: [{ name: 'idle', image: BUSYBOX, command: ['sleep', 'inf'], resources }] }
  await neighbor.kubectl(`run ${nodeName} --image=${BUSYBOX} --overrides`, [JSON.stringify({ spec })])
}

async function readFinding (...codes: readonly FindingCode[]): Promise<Finding | undefined> {
  const output = await release.lockkeeper('etcd-0', 'doctor --json').then(String, errorMessage)
  const { findings } = JSON.parse(output.slice(output.indexOf('{'))) as { findings: Finding[] }
  return findings.find(({ code }) => codes.includes(code))
}

function listCommands ({ remediation }: Finding): string[] {
  return [...remediation.matchAll(/`(.*?)`/g)].map(([, command = '']) => command)
}

async function runCommand (command: string): Promise<void> {
  await run('timeout', [String(RECOVERY_TIMEOUT_MS / 1_000), 'sh', '-c', command])
}

/** Waits until Kubernetes has noticed that a node is away, and the other members have taken a write since. */
async function waitForFailover (node: string): Promise<void> {
  await release.kubectl(`wait node/${node} --for=condition=Ready=Unknown --timeout=${RECOVERY_TIMEOUT_MS}ms`)
  const firstIndex = release.operations.length
  await until('a write succeeds', () =>
    release.operations.slice(firstIndex).some(({ kind, clusterId }) => kind === 'put' && clusterId !== undefined))
}

async function checkIntact (t: Test): Promise<void> {
  const clusterId = await release.waitUntilWhole()
  t.same(release.listClusterIds(), [clusterId], 'there was only one cluster')
  t.same(release.checkHistory(), [], 'no write was lost')
}

const neighbor = new StaticRelease()
await neighbor.createNamespace(t)
for (const node of workers.slice(1)) await occupy(neighbor, node)
await install(t, release)

await t.test('by default, each member gets a node of its own, although one node is less busy', async t => {
  t.equal(await countNodesInUse(), 3)
  t.equal(await readFinding('VotersShareNode', 'CheckIncomplete'), undefined)
})

await t.test('doctor reports two voters on one node, and its remedy separates them', async t => {
  const sharedNode = await readNode('etcd-1')
  await release.kubectl('cordon', workers.filter(node => node !== sharedNode))
  await release.loseVolumes('etcd-2')
  await release.waitUntilWhole()
  await release.kubectl('uncordon', workers)
  const finding = await until('doctor reports it', async () => readFinding('VotersShareNode'))
  t.match(finding.message, `etcd-1, etcd-2 run on the node ${sharedNode}`)
  for (const command of listCommands(finding)) {
    await runCommand(command)
    await checkIntact(t)
  }
  t.equal(await countNodesInUse(), 3)
})

await t.test('only one node can be drained at a time', async t => {
  const [first, second] = [await readNode('etcd-0'), await readNode('etcd-1')]
  const drain = 'drain --pod-selector=app.kubernetes.io/instance=etcd'
  await release.kubectl(`${drain} ${first} --timeout=2m`)
  await t.rejects(release.kubectl(`${drain} ${second} --timeout=10s`), /disruption budget/)
  await release.kubectl('uncordon', workers)
  await checkIntact(t)
})

await t.test('the cluster serves while a node is off, and its member returns', async t => {
  const node = await readNode('etcd-0')
  await switchNode('power-off', node)
  await waitForFailover(node)
  await switchNode('power-on', node)
  await checkIntact(t)
})

await t.test('the cluster serves while a node is cut off, and its member returns', async t => {
  const node = await readNode('etcd-1')
  await switchNode('disconnect', node)
  await waitForFailover(node)
  await switchNode('connect', node)
  await checkIntact(t)
})

await t.test('doctor\'s remedy replaces the member of a node that is permanently lost', async t => {
  const node = await readNode('etcd-2')
  await switchNode('power-off', node)
  await waitForFailover(node)
  const finding = await until('doctor reports it', async () => readFinding('MemberUnreachable', 'MemberDown'))
  for (const command of listCommands(finding)) await runCommand(command.replace('NODE', node))
  await checkIntact(t)
  t.equal(await countNodesInUse(), 3)
})

await t.test('the cluster returns after all of its nodes have lost power', async t => {
  const nodes = await Promise.all(listPods(3).map(readNode))
  await Promise.all(nodes.map(async node => switchNode('power-off', node)))
  for (const node of nodes) await switchNode('power-on', node)
  await checkIntact(t)
})
