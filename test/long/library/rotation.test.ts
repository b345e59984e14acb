/** A member that a program runs through `lockkeeper/client` takes part in a rotation of the CAs. */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { requestMembership, runMember } from '../../../src/client.ts'
import { freeUrl } from '../../support/free-url.ts'
import { RunNode } from '../../support/run-node.ts'
import { lockkeeper, startProcess, temporaryDirectory } from '../../support/server.ts'
import type { Command } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { mustRun, on, rotate, serves, start } from '../rotation/helpers.ts'

await t.test('a rotation completes once the program has restarted its etcd', async t => {
  const [first, second] = await RunNode.startCluster(t, ['m1', 'm2']) as [RunNode, RunNode]
  const token = await mustRun(on(first, 'token', 'create'))
  const options = { token, name: 'lib', peerUrl: await freeUrl('https'), dataDir: await temporaryDirectory(t) }
  async function startEtcd (): Promise<Command> {
    const member = await requestMembership(options)
    const etcd = startProcess(t, [member.etcdBinary, ...member.etcdArgs], {}, 'SIGKILL')
    await member.waitUntilVoter()
    return etcd
  }
  const etcd = await startEtcd()

  const tokenFile = await start(first, [second])
  const rotateMember = async (...args: string[]): Promise<string> =>
    mustRun(lockkeeper('cert', 'rotate-ca', ...args, `--data-dir=${options.dataDir}`))
  await rotateMember('start', `--token-file=${tokenFile}`)
  const finished = rotateMember('finish')
  const recordFile = join(options.dataDir, 'pki', 'rotation.json')
  await until('the old CAs are removed', async () => (await readFile(recordFile, 'utf8')).includes('"finishing"'))
  await etcd.stop()
  await startEtcd()
  t.match(await finished, 'lib trusts only the new CAs')

  for (const node of [first, second]) await mustRun(rotate(node, 'finish'))
  await until('its own sync has erased the old keys', () => !existsSync(recordFile), 120_000)
  t.match(await on(first, 'doctor'), { code: 0 })
})

await t.test('a member of runMember follows a rotation while its program does nothing', async t => {
  const [first, second] = await RunNode.startCluster(t, ['m1', 'm2']) as [RunNode, RunNode]
  const token = await mustRun(on(first, 'token', 'create'))
  const dataDir = await temporaryDirectory(t)
  const peerUrl = await freeUrl('https')
  const member = await runMember({ token, name: 'lib', peerUrl, dataDir, onWarning () {}, onEtcdLog () {} })
  t.teardown(member.stop)
  const before = member.connection
  let isClosed = false
  const closed = member.closed.finally(() => { isClosed = true })

  const tokenFile = await start(first, [second])
  await mustRun(lockkeeper('cert', 'rotate-ca', 'start', `--token-file=${tokenFile}`, `--data-dir=${dataDir}`))
  t.match(await mustRun(lockkeeper('cert', 'rotate-ca', 'finish', `--data-dir=${dataDir}`)), 'lib trusts only the new')
  for (const node of [first, second]) await mustRun(rotate(node, 'finish'))
  await until('its own sync has ended the rotation', () => !existsSync(join(dataDir, 'pki', 'rotation.json')), 120_000)

  t.notOk(isClosed)
  t.ok(await serves(first, member.connection), 'the connection has the new certificates')
  t.notOk(await serves(first, before))
  t.notOk(existsSync(join(dataDir, 'pki', 'ca.key')), 'the member has no new CA key either')
  t.match(await on(first, 'doctor'), { code: 0 })
  await member.stop()
  await closed
})
