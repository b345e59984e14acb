/** Restores a node of `lockkeeper run`. test/long/restore/process.test.ts does so in a cluster. */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { loadEtcdOptions, withEtcd } from '../../../src/etcd/connect.ts'
import { findEtcdutl } from '../../../src/member/etcd/etcdutl.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { RunNode } from '../../support/run-node.ts'
import { lockkeeper } from '../../support/server.ts'

const CALL = { timeoutMs: 5_000 }
const skip = await findEtcdutl(await findTestEtcd()) === undefined && 'this machine has no etcdutl 3.5.10 or newer'

t.test('a backup is restored while `run` is stopped, and while it is running', { skip }, async t => {
  const node = await RunNode.create(t, 'a')
  await node.run(['--dev'])
  await node.write('saved')
  const backup = await node.backUp()
  await node.write('later')
  await node.stop()

  const quiet = await node.restore(backup)
  t.match(quiet, { code: 0, stdout: `run --data-dir ${node.dataDir} --listen` })
  t.notMatch(quiet.stdout, '[apply]')
  const running = await node.run()
  t.equal(await node.read(), 'saved', '`run` needs no token')

  await node.write('later')
  t.match(await node.restore('--force', '--verbose', backup),
    { code: 0, stdout: /\[apply\].*`lockkeeper run` serves cluster/s })
  t.equal(await node.read(), 'saved')
  t.equal(await running.stop(), 0, 'the same process has served the restored data')
})

t.test('after two restores, --force suffices for the backup from before both', { skip }, async t => {
  const node = await RunNode.create(t, 'a')
  await node.run(['--dev'])
  const backup = await node.backUp()
  for (let round = 0; round < 2; round++) t.match(await node.restore('--force', '--from-local-data'), { code: 0 })
  const restored = await node.restore('--force', '--dry-run', backup)
  t.equal(restored.code, 0)
  t.notMatch(restored.stdout + restored.stderr, 'member unfence')
})

t.test('--keep-token keeps only that token, with its right to the CA keys', { skip }, async t => {
  const node = await RunNode.create(t, 'a')
  const running = await node.run(['--dev'])
  const token = async (...args: string[]): Promise<string> =>
    (await lockkeeper('token', ...args, `--data-dir=${node.dataDir}`)).stdout
  const listTokens = async (): Promise<unknown> => JSON.parse(await token('list', '--json'))
  const create = async (...args: string[]): Promise<string> =>
    (await token('create', '--format=bearer', ...args)).slice(0, 6)
  const [first, second, revoked, other] = [await create('--ttl=0'), await create(), await create(), await create()]
  await token('revoke', revoked)
  const backup = await node.backUp()
  const { clusterId } = await node.readMember()

  const survivor = await node.restore('--force', '--json', '--from-local-data', `--keep-token=${revoked}`)
  t.match(survivor, { code: 2, stdout: new RegExp(`"TokenNotKept".*${other}`) })
  t.notMatch(survivor.stdout, '"phase":"apply"', 'a survivor is not even stopped')
  t.match(await node.restore('--force', '--json', `--keep-token=${revoked}`, backup), { stdout: '"TokenNotKept"' })
  t.match(await node.readMember(), { clusterId }, 'the member is as it was')

  const keep = [`--keep-token=${first}`, `--keep-token=${second}`]
  t.match(await node.restore('--force', ...keep, backup), { code: 0 })
  t.match(await listTokens(), [first, second].sort().map(id => ({ id, caKeys: true })))
  t.notMatch(await token('list'), other)
  t.match(await node.restore('--force', '--from-local-data', `--keep-token=${first}`), { code: 0, stdout: second })
  t.match(await listTokens(), { length: 1, 0: { id: first, caKeys: true } })
  t.equal(await running.stop(), 0)
})

t.test('a restore names the viewer tokens, and keeps only those of --keep-token', { skip }, async t => {
  const node = await RunNode.create(t, 'a')
  await node.run(['--dev'])
  const token = async (...args: string[]): Promise<string> =>
    (await lockkeeper('token', ...args, `--data-dir=${node.dataDir}`)).stdout
  const listIds = async (): Promise<string[]> =>
    (JSON.parse(await token('list', '--json')) as Array<{ id: string }>).map(({ id }) => id)
  const create = async (role: string): Promise<string> =>
    (await token('create', '--format=bearer', `--role=${role}`)).slice(0, 6)
  const [viewer, other] = [await create('viewer'), await create('viewer')]

  const running = await node.restore('--force', '--from-local-data', `--keep-token=${viewer}`)
  t.match(running, { code: 0, stdout: new RegExp(`Delete the other viewer tokens .${other}.*work: ${viewer}`, 's') })
  t.same(await listIds(), [viewer])
  await node.stop()
  t.match(await node.restore('--from-local-data'), { code: 0, stdout: `(${viewer}) no longer work` })
  await node.run()
  t.same(await listIds(), [], 'a survivor that was down may have missed a revocation')

  const revokedSince = await create('viewer')
  const backup = await node.backUp()
  await token('revoke', revokedSince)
  const fromBackup = await node.restore('--force', backup)
  t.match(fromBackup, { code: 0, stdout: `Delete the viewer tokens (${revokedSince})` })
  t.match(fromBackup.stdout.trim().split('\n').at(-1), `(${revokedSince}) no longer work`)
  t.same(await listIds(), [])

  const later = await create('viewer')
  const newCa = await node.restore('--force', '--from-local-data', '--new-ca')
  t.match(newCa, { code: 0, stdout: new RegExp(`Delete the viewer tokens .${later}.*${later}. no longer work`, 's') })
  t.same(await listIds(), [])
})

t.test('the backup of a sole member needs --assume-lost once that member has lost its data', { skip }, async t => {
  const node = await RunNode.create(t, 'a')
  await node.run(['--dev'])
  const backup = await node.backUp()
  await node.stop()
  await rm(join(node.dataDir, 'member', 'etcd'), { recursive: true })

  t.match(await node.restore('--json', backup), { code: 3, stdout: /"MembersSilent".*1m old/ })
  t.match(await node.restore('--assume-lost', '--dry-run', backup), { code: 0 })
})

t.test('without a state file, a restore keeps the peer URL in etcd\'s data', { skip }, async t => {
  const node = await RunNode.create(t, 'a')
  await node.run(['--dev'])
  const { peerUrl } = await node.readMember()
  const backup = await node.backUp()
  await node.stop()
  await rm(join(node.dataDir, 'member', 'member.json'))

  const flags = node.flags.filter(flag => !flag.startsWith('--peer-url'))
  const plan = await lockkeeper('restore', '--dry-run', '--no-systemd', '--assume-lost', ...flags, backup)
  t.match(plan, { code: 0, stdout: `at ${peerUrl} as its only member` })
})

t.test('the backup of an earlier release is restored', { skip }, async t => {
  const node = await RunNode.create(t, 'a')
  const backup = join(import.meta.dirname, '..', '..', 'fixtures', '9db8332d', 'backup.tar.gz')
  // With new CAs, the test outlives those in the backup. A drill contacts none of the backup's members.
  t.match(await node.restore('--new-ca', '--no-fence', backup), { code: 0 })
  await node.run()
  const { endpoint, ...files } = (await node.readMember()).etcd
  const options = await loadEtcdOptions({ endpoints: [endpoint], ...files }, 'private')
  const reply = await withEtcd(options, async ({ client }) =>
    client.unary('KV.Txn', { compare: [], success: [{ request_range: { key: Buffer.from('greeting') } }] }, CALL))
  t.equal(reply.ok && String(reply.value.responses[0]?.response_range.kvs[0]?.value), 'hello')
})
