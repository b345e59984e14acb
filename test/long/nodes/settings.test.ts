/** Tests that the cluster settings outlive their key in etcd. */
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { readClusterConfig } from '../../../src/admission/state/stored-settings.ts'
import type { ClusterConfig } from '../../../src/admission/state/stored-settings.ts'
import { readArchive } from '../../../src/cluster/backup/archive.ts'
import { loadEtcdOptions, withEtcd } from '../../../src/etcd/connect.ts'
import type { EtcdOptions } from '../../../src/etcd/connect.ts'
import { readClusterCache } from '../../../src/member/state/cluster-cache.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { readServerFile } from '../../../src/server/server-file.ts'
import { startCluster } from '../../support/etcd.ts'
import { createJoinToken, lockkeeper, startServer, startVoter, temporaryDirectory } from '../../support/server.ts'
import type { TestServer } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const QUOTA = { 'quota-backend-bytes': '4294967296' }
const SET_QUOTA = 'quota-backend-bytes=4294967296'

async function loadOptions ({ dataDir }: TestServer): Promise<EtcdOptions> {
  return loadEtcdOptions((await readServerFile(dataDir))!.etcd, 'private')
}

/** Does the same as `etcdctl del --from-key ''`. */
async function deleteAllKeys (t: Test, etcd: EtcdOptions): Promise<void> {
  const range = { key: Buffer.from([0]), range_end: Buffer.from([0]) }
  const deleted = await withEtcd(etcd, async ({ client }) =>
    client.unary('KV.Txn', { success: [{ request_delete_range: range }] }, { timeoutMs: 5_000 }))
  t.ok(deleted.ok, 'all keys are deleted')
}

async function waitForConfig (etcd: EtcdOptions, isMet: (config: ClusterConfig) => boolean): Promise<ClusterConfig> {
  return withEtcd(etcd, async ({ store }) => until('etcd has the expected keys', async () => {
    const read = await readClusterConfig(store, 2_000)
    return read.ok && isMet(read.value) && read.value
  }))
}

const isStored = ({ settingsSource }: ClusterConfig): boolean => settingsSource.kind === 'stored'

t.test('a running server writes the settings back, and registers again', async t => {
  const server = await startServer(t)
  const etcd = await loadOptions(server)
  await lockkeeper('settings', 'set', SET_QUOTA, `--data-dir=${server.dataDir}`)
  await server.waitForLog({ event: 'settings-applied' }, /4294967296/)
  await deleteAllKeys(t, etcd)
  t.same((await waitForConfig(etcd, isStored)).settings, QUOTA)
  await t.resolves(waitForConfig(etcd, ({ replicas }) => replicas.length === 1))

  await t.test('but not a setting that an operator has unset', async t => {
    await lockkeeper('settings', 'unset', 'quota-backend-bytes', `--data-dir=${server.dataDir}`)
    await server.waitFor('the default applies', () =>
      JSON.stringify(server.logs({ event: 'settings-applied' }).at(-1)).includes('quota') ? undefined : true)
    await deleteAllKeys(t, etcd)
    t.strictSame((await waitForConfig(etcd, isStored)).settings, {})
  })
})

t.test('while no server is running', async t => {
  const { first } = await startCluster(t)
  const flags = [`--etcd-endpoints=${first.clientUrl}`]
  const server = await startServer(t, { flags })
  const etcd = await loadOptions(server)
  const run = async (...args: string[]): ReturnType<typeof lockkeeper> =>
    lockkeeper(...args, `--data-dir=${server.dataDir}`)
  await run('settings', 'set', SET_QUOTA)
  await server.waitForLog({ event: 'settings-applied' }, /4294967296/)
  const memberDir = await temporaryDirectory(t)
  await startVoter(t, await createJoinToken(server), `--data-dir=${memberDir}`, '--name=second')
  const syncMember = async (): ReturnType<typeof lockkeeper> => lockkeeper('member', 'sync', `--data-dir=${memberDir}`)
  await syncMember()
  await server.stop()
  await deleteAllKeys(t, etcd)

  await t.test('commands use the copy on their host, and report the loss', async t => {
    t.match(await run('settings', 'show'), { stdout: /quota-backend-bytes +4294967296 +cluster/, stderr: 'deleted' })
    const { stdout: report } = await run('doctor', '--json')
    t.match(report, 'SettingsLost')
    t.notMatch(report, 'SettingDrift')
    const file = join(await temporaryDirectory(t), 'backup.tgz')
    await run('backup', file)
    t.same((await readArchive(createReadStream(file))).manifest.settings, QUOTA)
  })

  await t.test('a change keeps the other settings', async t => {
    await run('settings', 'set', 'max-members=5')
    t.same((await waitForConfig(etcd, isStored)).settings, { ...QUOTA, 'max-members': '5' })
  })

  await t.test('a member keeps its copy, and writes it back', async t => {
    await syncMember()
    await deleteAllKeys(t, etcd)
    await syncMember()
    t.same((await readClusterCache(new MemberDir(memberDir))).settings, { ...QUOTA, 'max-members': '5' })
    t.same((await waitForConfig(etcd, isStored)).settings, { ...QUOTA, 'max-members': '5' })
  })

  await t.test('a server that was down writes its copy back, and a newer copy replaces it', async t => {
    await deleteAllKeys(t, etcd)
    const restarted = await startServer(t, { flags, dataDir: server.dataDir, port: server.port })
    await restarted.waitForLog({ event: 'settings-repaired' })
    await syncMember()
    t.same((await waitForConfig(etcd, isStored)).settings, { ...QUOTA, 'max-members': '5' })
    await t.resolves(restarted.waitForLog({ event: 'settings-applied' }, /max-members/))
  })
})
