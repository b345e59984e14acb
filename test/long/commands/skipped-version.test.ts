/** Starts a member with an etcd that is two minor versions ahead of its data. */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { findTestEtcd } from '../../support/etcd.ts'
import { RunNode } from '../../support/run-node.ts'
import { temporaryDirectory } from '../../support/server.ts'

const directory = await temporaryDirectory(t)
const useEtcd = async (name: string, script: string): Promise<NodeJS.ProcessEnv> => {
  await writeFile(join(directory, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  return { LOCKKEEPER_ETCD_BINARY: join(directory, name) }
}
const REAL = `exec ${await findTestEtcd()} "$@"`
const FUTURE = 'echo "etcd Version: 3.9.0"'

const node = await RunNode.create(t, 'a')
await node.run(['--dev'], await useEtcd('etcd', REAL))
await node.write('precious')
await node.stop()
const lastGoodFile = join(node.dataDir, 'member', 'etcd.env')

for (const [name, canFallBack] of [['other-etcd', true], ['etcd', false]] as const) {
  await t.test(`refuses it, and leaves ${canFallBack ? 'the old' : 'no'} binary to fall back to`, async t => {
    const run = node.start([], await useEtcd(name, FUTURE))
    t.equal(await run.exited, 3)
    t.match(run.output(), 'one minor version')
    t.equal(existsSync(lastGoodFile), canFallBack)
  })
}

await t.test('starts with the old binary again', async t => {
  await node.run([], await useEtcd('etcd', REAL))
  t.equal(await node.read(), 'precious')
})
