/** Where the CAs are not Lockkeeper's to rotate, or a rotation would not be safe. */
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { RunNode } from '../../support/run-node.ts'
import { lockkeeper, startCommand, startServer } from '../../support/server.ts'
import type { CommandResult } from '../../support/server.ts'
import { pkiPath, rotate } from './helpers.ts'

const { dataDir } = await startServer(t)
const START = ['cert', 'rotate-ca', 'start', `--data-dir=${dataDir}`]

/** Tries to start a rotation while one of the node's files has other contents. */
async function startWith (name: string, change: (text: string) => string): Promise<CommandResult> {
  const path = join(dataDir, name)
  const text = await readFile(path, 'utf8')
  await writeFile(path, change(text))
  return lockkeeper(...START).finally(async () => writeFile(path, text))
}

await t.test('in an attached cluster', async t => {
  const result = await startWith('server.json', text => text.replace('"standalone": true', '"standalone": false'))
  t.match(result, { code: 2, stdout: /^$/, stderr: 'with that tool' })
})

await t.test('in a pod', async t => {
  const command = startCommand(t, START, { LOCKKEEPER_POD_STATEFUL_SET: 'etcd' })
  t.equal(await command.exited, 2)
  t.match(command.output(), 'restore --new-ca')
})

await t.test('beside a server from before rotations, which would give the new keys away', async t => {
  const result = await startWith('server.json', text => text.replace(/,\s*"canRotate": true/, ''))
  t.match(result, { code: 3, stderr: 'older version' })
})

await t.test('if etcd trusts a file of the operator\'s', async t => {
  const result = await startWith('member/etcd.env', text => text.replace(/(PEER_TRUSTED_CA_FILE=).*/, '$1/etc/ca.crt'))
  t.match(result, { code: 3, stderr: '--peer-trusted-ca-file' })
})

t.notOk(existsSync(join(dataDir, 'member', 'pki', 'rotation.json')), 'none of these has started one')

await t.test('with two voters, unless the operator agrees', async t => {
  const [first] = await RunNode.startCluster(t, ['m1', 'm2']) as [RunNode]
  t.match(await rotate(first, 'start'), { code: 2, stdout: /^$/, stderr: /two voters.*--yes/s })
  t.notOk(existsSync(pkiPath(first, 'rotation.json')))
  t.match(await rotate(first, 'start', '--yes'), { code: 0, stderr: 'status --open' })
})
