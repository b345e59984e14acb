/** An attached server stays with its cluster, follows it through a restore, and survives the loss of its keys. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { loadEtcdOptions, withEtcd } from '../../../src/etcd/connect.ts'
import type { EtcdConnection } from '../../../src/etcd/connect.ts'
import { findEtcdutl } from '../../../src/member/etcd/etcdutl.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../src/member/state/member-file.ts'
import { ensureCa } from '../../../src/pki/trust/ca-directory.ts'
import { etcdCaFiles } from '../../../src/pki/trust/layout.ts'
import { findTestEtcd, startCluster, startMember } from '../../support/etcd.ts'
import type { TestMember } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import {
  createBearerToken, createJoinToken, lockkeeper, MEMBERS_PATH, readStatus, startCommand, startServer, startVoter,
  temporaryDirectory
} from '../../support/server.ts'
import { until } from '../../support/until.ts'

const etcdutl = await findEtcdutl(await findTestEtcd())
const skip = etcdutl === undefined && 'this machine has no etcdutl 3.5.10 or newer'
const run = promisify(execFile)
const PUT_MARKER = { op: 'put', key: 'marker', value: '' } as const
const CALL = { timeoutMs: 5_000 }

async function withMember<T> ({ clientUrl }: TestMember, action: (etcd: EtcdConnection) => Promise<T>): Promise<T> {
  return withEtcd(await loadEtcdOptions({ endpoints: [clientUrl] }, 'private'), action)
}

async function listKeys (member: TestMember, prefix: string): Promise<string[]> {
  const read = await withMember(member, async ({ store }) => store.readLocal([{ op: 'range', prefix }], CALL))
  if (!read.ok) throw new Error(read.failure.message)
  return read.value.reads.flat().map(({ key }) => key)
}

async function deleteKeys (member: TestMember): Promise<void> {
  const success = (await listKeys(member, '')).map(key => ({ op: 'delete', key }) as const)
  await withMember(member, async ({ store }) => store.txn({ compare: [], success }, CALL))
}

t.jobs = 3

t.test('a server does not take its --pki-dir along to another cluster', async t => {
  const [former, other, pkiDir] = await Promise.all([startCluster(t), startCluster(t), temporaryDirectory(t)])
  await ensureCa(etcdCaFiles(pkiDir), 'former-ca')
  const server = await startServer(t, { flags: [`--etcd-endpoints=${former.first.clientUrl}`, `--pki-dir=${pkiDir}`] })
  await createBearerToken(server)
  await server.stop()
  const { dataDir, port } = server

  const endpoints = `--etcd-endpoints=${other.first.clientUrl}`
  const args = ['serve', `--listen=127.0.0.1:${port}`, `--data-dir=${dataDir}`, endpoints, `--pki-dir=${pkiDir}`]
  const edited = startCommand(t, args)
  const hasStarted = await edited.waitForLog({ event: 'ready' }).then(() => true, () => false)
  t.notOk(hasStarted)
  await edited.stop()
  t.same(await listKeys(other.first, ''), [], 'it has written nothing')
  await t.resolves(startServer(t, { dataDir, flags: [endpoints] }), 'it starts without the option')
})

t.test('while its own cluster is silent, a server does not use another cluster at one of its endpoints', async t => {
  const [{ first: own }, clientUrl] = await Promise.all([startCluster(t), freeUrl()])
  const server = await startServer(t, { flags: [`--etcd-endpoints=${clientUrl},${own.clientUrl}`] })
  await createBearerToken(server)
  await Promise.all([server.stop(), own.kill9()])
  const other = await startMember(t, { name: 'reinstalled', clientUrl })
  await other.ready()

  const { dataDir, port } = server
  const flags = [`--listen=127.0.0.1:${port}`, `--data-dir=${dataDir}`]
  const restarted = startCommand(t, ['serve', ...flags, `--etcd-endpoints=${clientUrl},${own.clientUrl}`])
  await restarted.waitForLog({ event: 'ready' })
  t.match(await server.request('GET', '/readyz?verbose'), { status: 503, text: /another cluster/ })
  const backup = join(dataDir, 'backup.tar.gz')
  for (const command of [['token', 'create'], ['backup', backup]]) {
    const result = await lockkeeper(...command, `--data-dir=${dataDir}`)
    t.match(result, { code: 1, stderr: /another cluster/ }, command.join(' '))
  }
  await restarted.stop()
  t.same(await listKeys(other, ''), [], 'nothing was written')
  await t.resolves(startServer(t, { dataDir, flags: [`--etcd-endpoints=${clientUrl}`] }), 'the remedy works')
})

for (const snapshotAge of ['newer', 'older']) {
  t.test(`a server follows the restore of one member, from a snapshot ${snapshotAge} than it`, { skip }, async t => {
    const [{ first: own }, directory, lostUrl] = await Promise.all([startCluster(t), temporaryDirectory(t), freeUrl()])
    const backUp = async (): Promise<unknown> =>
      lockkeeper('backup', `--data-dir=${directory}`, `--etcd-endpoints=${own.clientUrl}`, join(directory, 'backup'))
    if (snapshotAge === 'older') {
      await withMember(own, async ({ store }) => {
        for (let count = 0; count < 50; count++) await store.txn({ compare: [], success: [PUT_MARKER] }, CALL)
      })
      await backUp()
    }
    const server = await startServer(t, { flags: [`--etcd-endpoints=${own.clientUrl},${lostUrl}`] })
    if (snapshotAge === 'newer') await backUp()
    await own.kill9()

    const [peerUrl, dataDir] = [await freeUrl(), join(directory, 'etcd')]
    await run('tar', ['-xf', 'backup', 'snapshot.db'], { cwd: directory })
    await run(etcdutl!, [
      'snapshot', 'restore', join(directory, 'snapshot.db'), `--data-dir=${dataDir}`, '--name=restored',
      `--initial-cluster=restored=${peerUrl}`, `--initial-advertise-peer-urls=${peerUrl}`
    ])
    await (await startMember(t, { name: 'restored', peerUrl, dataDir, clientUrl: own.clientUrl })).ready()
    const bearer = await createBearerToken(server, '--role=viewer')
    await until('the server lists the restored member', async () =>
      (await server.request('GET', MEMBERS_PATH, bearer)).text.includes(peerUrl))
    t.match(await readStatus(server), { members: [{ name: 'restored' }] }, 'and so does a command')
  })
}

t.test('join records that a client has deleted are written back', async t => {
  const { first } = await startCluster(t)
  const flags = [`--etcd-endpoints=${first.clientUrl}`]
  const server = await startServer(t, { flags })
  const memberDir = await temporaryDirectory(t)
  await startVoter(t, await createJoinToken(server), `--data-dir=${memberDir}`, `--peer-url=${await freeUrl()}`)
  const { memberId, secret } = (await readMemberFile(new MemberDir(memberDir)))!
  const hasRecord = async (): Promise<boolean> => (await listKeys(first, 'joins/')).includes(`joins/${memberId}`)

  await server.stop()
  await deleteKeys(first)
  const restarted = await startServer(t, { dataDir: server.dataDir, flags })
  const { status } = await restarted.request('POST', '/v1beta1/certificates', `${memberId}.${secret}`, { request: 'x' })
  t.not(status, 401, 'the member can authenticate')
  await until('a server that starts writes the record back', hasRecord)
  await deleteKeys(first)
  await until('a running server writes the record back', hasRecord)
})
