/** Upgrades the etcd of `lockkeeper run`, where no installer checks first. Requires Go. */
import t from 'tap'
import { buildEtcd } from '../../support/etcd-releases.ts'
import { RunNode } from '../../support/run-node.ts'

const VARIABLE = 'LOCKKEEPER_ETCD_BINARY'
const OLD = await buildEtcd('3.5.16')
const PATCHED = await buildEtcd('3.5.33')
const NEW = await buildEtcd('3.6.17')
process.env[VARIABLE] = OLD

async function restart (node: RunNode, binary: string): Promise<void> {
  await node.stop()
  await node.run([], { [VARIABLE]: binary })
}

await t.test('an upgrade on which etcd would exit is refused, and works after the remedy', async t => {
  const nodes = await RunNode.startCluster(t, ['m1', 'm2', 'm3'])
  const [first] = nodes as [RunNode]
  await first.write('value')
  await first.stop()
  const refused = first.start([], { [VARIABLE]: NEW })
  t.equal(await refused.exited, 3)
  t.match(refused.output(), /refusing to upgrade.*3\.5\.26/)

  for (const binary of [PATCHED, PATCHED, NEW]) {
    for (const node of nodes) await restart(node, binary)
  }
  t.equal(await first.read(), 'value')
  t.same(first.process?.logs({ code: 'UpgradeUnsafe' }), [])
})

await t.test('an upgrade that only the guide forbids starts, with a warning', async t => {
  const [first, second] = await RunNode.startCluster(t, ['m1', 'm2']) as [RunNode, RunNode]
  await first.write('value')
  await restart(second, NEW)
  t.match(second.process?.logs({ code: 'UpgradeUnsafe' }), [{ msg: /runs 3\.5\.16/ }])
  t.equal(await second.read(), 'value')
})
