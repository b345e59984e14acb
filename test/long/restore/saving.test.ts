/** Tests manual and scheduled backups against real etcd. Requires root, systemd, iproute2 and Go. */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { createReadStream, readdirSync, readFileSync, statSync } from 'node:fs'
import { rename, rm, symlink, utimes, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Finding } from '../../../src/api/status/findings.ts'
import { readArchive } from '../../../src/cluster/backup/archive.ts'
import type { Backup } from '../../../src/cluster/backup/archive.ts'
import type { BackupStatus } from '../../../src/cluster/backup/status.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../src/member/state/member-file.ts'
import { startMember } from '../../support/etcd.ts'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import { buildExecutable } from '../../support/executable.ts'
import { freeUrl } from '../../support/free-url.ts'
import { bootMachines, copyBinaries, startFakeK0s } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { createRawClient } from '../../support/raw-client.ts'
import {
  createJoinToken, createViewerToken, lockkeeper, startCommand, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import type { CommandResult } from '../../support/server.ts'
import { until } from '../../support/until.ts'

buildExecutable()
// The commands inherit this, and check each backup with that etcdutl.
const toolsDir = await temporaryDirectory(t)
await symlink(await buildEtcdTools(), join(toolsDir, 'etcdutl'))
process.env['PATH'] = `${toolsDir}:${process.env['PATH'] ?? ''}`

const read = async (path: string): Promise<Backup> => readArchive(createReadStream(path))

function warningCodes ({ stdout }: CommandResult): string[] {
  return (JSON.parse(stdout) as { warnings: Array<{ code: string }> }).warnings.map(({ code }) => code)
}

await t.test('a standalone cluster, in which m3 has no CA keys', async t => {
  const server = await startServer(t)
  const out = await temporaryDirectory(t)
  const secondDir = await temporaryDirectory(t)
  const thirdDir = await temporaryDirectory(t)
  const joiners = [
    await startVoter(t, `--data-dir=${secondDir}`, '--name=m2', await createJoinToken(server)),
    await startVoter(t, `--data-dir=${thirdDir}`, '--name=m3', await createJoinToken(server, '--no-ca-keys'))
  ]
  const memberDir = join(server.dataDir, 'member')
  const backupDir = join(memberDir, 'backups')
  const { clusterId = '', clientUrl = '' } = await readMemberFile(new MemberDir(memberDir)) ?? {}
  const pki = (name: string): string => join(memberDir, 'pki', name)
  const { client } = createRawClient(t, clientUrl, { ca: pki('ca.crt'), cert: pki('etcd.crt'), key: pki('etcd.key') })
  const run = async (...args: string[]): Promise<CommandResult> => lockkeeper(...args, `--data-dir=${server.dataDir}`)
  const sync = async (): Promise<CommandResult> => lockkeeper('member', 'sync', '--backup', `--data-dir=${memberDir}`)
  const doctor = async (): Promise<{ backups: BackupStatus, warnings: Finding[] }> => {
    const report = JSON.parse((await run('doctor', '--json')).stdout) as { backups: BackupStatus, findings: Finding[] }
    const warnings = report.findings.filter(({ code }) => code === 'BackupFailed' || code === 'BackupOverdue')
    return { ...report, warnings }
  }
  const oldName = (day: number, id = clusterId): string => `2020010${day}T000000Z-${id}.tar.gz`
  /** Backdates the newest backup, so that the next one is due. */
  const makeDue = async (day: number): Promise<void> =>
    rename((await doctor()).backups.newest?.path ?? '', join(backupDir, oldName(day)))
  await run('settings', 'set', 'backup-keep=2')
  // Random values do not compress, so the archive is large enough to be interrupted.
  for (let index = 0; index < 64; index++) await client.put(`filler/${index}`).value(randomBytes(1024 ** 2))

  await t.test('a follower\'s backup has the latest write, and plain etcdutl restores it', async t => {
    const { header: { revision } } = await client.put('k').value('saved')
    const path = join(out, 'm2.tgz')
    const result = await lockkeeper('backup', path, '--json', `--data-dir=${secondDir}`)
    t.same(warningCodes(result), [])
    t.equal(statSync(path).mode & 0o777, 0o600)
    const { manifest, cas } = await read(path)
    t.match(manifest, { node: 'm2', clusterId, standalone: true, settings: { 'backup-keep': '2' } })
    t.same([manifest.members.length, manifest.servers], [3, [`https://127.0.0.1:${server.port}`]])
    t.ok(BigInt(manifest.revision) >= BigInt(revision))
    t.same([cas.ca?.key, cas.clusterCa?.key], ['ca.key', 'cluster/ca.key'].map(name => readFileSync(pki(name), 'utf8')))

    const cwd = await temporaryDirectory(t)
    const peerUrl = await freeUrl('http')
    execFileSync('sh', ['-c', `tar -xzf ${path} && etcdutl snapshot restore snapshot.db --data-dir=data --name=r ` +
    `--initial-cluster=r=${peerUrl} --initial-advertise-peer-urls=${peerUrl}`], { cwd, stdio: 'pipe' })
    t.match(JSON.parse((await lockkeeper('backup', 'verify', '--json', join(cwd, 'snapshot.db'))).stdout),
      { revision: /^\d+$/, clusterId: null, warnings: [{ code: 'CaKeysMissing' }] }, 'a plain snapshot is verified too')
    t.match(await lockkeeper('backup', 'verify', join(cwd, 'data/member/snap/db')), { code: 2, stderr: 'no checksum' })
    const restored = await startMember(t, { name: 'r', peerUrl, dataDir: join(cwd, 'data') })
    await restored.ready()
    t.equal(await createRawClient(t, restored.clientUrl).client.get('k').string(), 'saved')

    await t.test('a backup of another cluster does not get this node\'s CAs', async t => {
      const endpoints = `--etcd-endpoints=${await freeUrl('http')},${restored.clientUrl}`
      t.same(warningCodes(await run('backup', path, '--json', endpoints)), ['AttachedCluster'])
      t.same((await read(path)).cas, { ca: undefined, clusterCa: undefined })
    })
  })

  await t.test('a node without the CA keys warns', async t => {
    const path = join(out, 'm3.tgz')
    t.same(warningCodes(await lockkeeper('backup', path, '--json', `--data-dir=${thirdDir}`)), ['CaKeysMissing'])
    t.same((await read(path)).cas.ca, { cert: readFileSync(pki('ca.crt'), 'utf8'), key: undefined })
  })

  await t.test('an unusable FILE is a usage error', async t => {
    await symlink('m3.tgz', join(out, 'link'))
    for (const path of [out, join(out, 'link'), join(out, 'missing', 'file')]) {
      t.match(await run('backup', path), { code: 2, stderr: `cannot back up to ${path}:` })
    }
  })

  await t.test('Ctrl-C keeps the previous file, and leaves nothing behind', async t => {
    const directory = await temporaryDirectory(t)
    const path = join(directory, 'backup.tgz')
    await writeFile(path, 'previous')
    const backup = startCommand(t, ['backup', path, `--data-dir=${server.dataDir}`])
    await until('the backup is being written', () =>
      readdirSync(directory).some(name => statSync(join(directory, name)).size > 1_000))
    t.equal(await backup.stop('SIGINT'), 1)
    t.same([readdirSync(directory), readFileSync(path, 'utf8')], [['backup.tgz'], 'previous'])
  })

  await t.test('a new cluster has no scheduled backup, and no warning', async t => {
    t.equal((await sync()).code, 0)
    const { backups, warnings } = await doctor()
    t.same([backups.newest, warnings], [undefined, []])
  })

  await t.test('`run` takes the scheduled backup, which doctor and the metrics show', async t => {
    await utimes(join(memberDir, 'member.json'), 0, 0)
    await rm(join(memberDir, 'next-sync'))
    const { path, createdAt } = await until('there is a backup', async () => (await doctor()).backups.newest)
    t.equal((await read(path)).manifest.clusterId, clusterId)
    t.match(JSON.parse((await run('backup', 'list', '--json')).stdout), { length: 1, 0: { path, clusterId } })
    const { text } = await server.request('GET', '/metrics', await createViewerToken(server))
    t.match(text, `lockkeeper_backup_last_success_timestamp_seconds ${Date.parse(createdAt) / 1_000}\n`)
    t.match(text, `lockkeeper_backup_due_timestamp_seconds ${Date.parse(createdAt) / 1_000 + 6 * 3_600}\n`)
  })

  await t.test('concurrent syncs take one backup, and prune only this cluster\'s oldest', async t => {
    // The floor keeps one backup from each of four periods, although backup-keep is 2.
    const floor = ['20191230', '20191231'].map(day => `${day}T000000Z-${clusterId}.tar.gz`)
    for (const name of [oldName(1, 'abc'), oldName(2), ...floor]) await writeFile(join(backupDir, name), '')
    await makeDue(3)
    const results = await Promise.all([sync(), sync(), sync()])
    t.same(results.map(({ code }) => code), [0, 0, 0])
    t.equal(results.filter(({ stdout }) => stdout.includes('Saved')).length, 1)
    t.same(readdirSync(backupDir).slice(0, -1), [floor[1], oldName(1, 'abc'), oldName(2), oldName(3)])
  })

  await t.test('without quorum, a manual backup warns and a scheduled one is skipped', async t => {
    for (const joiner of joiners) await joiner.stop()
    await makeDue(4)
    t.same(warningCodes(await run('backup', join(out, 'stale.tgz'), '--json')), ['NoQuorum'])
    t.match(await sync(), { code: 1, stderr: 'no quorum' })
    t.same(readdirSync(backupDir).slice(1), [oldName(1, 'abc'), oldName(2), oldName(3), oldName(4), 'last-error'])
    t.match((await doctor()).warnings, [{ code: 'BackupFailed', severity: 'warning', message: 'no quorum' }])
  })
})

await t.test('under systemd', async t => {
  const [node, controller] = await bootMachines(t, 2) as [Machine, Machine]
  for (const machine of [node, controller]) await copyBinaries(machine)
  for (const name of ['etcdctl', 'etcdutl']) await node.copy(await buildEtcdTools(), `/usr/bin/${name}`)
  await node.mustRun(`mkdir /srv/etcd && mount -t tmpfs -o size=4g,mode=700 tmpfs /srv/etcd
    ./lockkeeper install member --init --data-dir /srv/etcd && lockkeeper cert issue test --out test &&
    . test/etcdctl.env && for i in $(seq 20); do head -c 1M /dev/urandom | etcdctl put filler/$i; done`)
  const list = async (): Promise<string> => node.mustRun('ls /srv/etcd/backups')
  const resize = async (freeMib: number): Promise<string> =>
    node.mustRun(`mount -o remount,size=$(($(du -sm /srv/etcd | cut -f1) + ${freeMib}))m /srv/etcd`)

  await t.test('root owns the file, also in a directory that the service user cannot write or shares', async t => {
    for (const path of ['/root/backup.tgz', '/tmp/backup.tgz']) {
      t.match(await node.mustRun(`lockkeeper backup ${path}`), 'Saved and checked')
      t.equal(await node.mustRun(`stat -c '%U %a' ${path}`), 'root 600\n')
    }
  })

  await t.test('the service user cannot make root put its files into the archive', async t => {
    await node.mustRun('cd /srv/etcd/pki/cluster && mv sa.pub saved && ln -s /etc/shadow sa.pub')
    t.match(await node.run('lockkeeper backup /root/leak.tgz'), { code: 1, output: 'EACCES' })
    await node.mustRun('cd /srv/etcd/pki/cluster && mv saved sa.pub')
  })

  await t.test('a full disk leaves nothing behind, and etcd\'s disk is never filled', async t => {
    await node.mustRun('mkdir /mnt/small && mount -t tmpfs -o size=1m tmpfs /mnt/small')
    t.match(await node.run('lockkeeper backup /mnt/small/b.tgz'), { code: 1, output: 'the disk is full' })
    await resize(130)
    t.match(await node.run('lockkeeper backup /srv/etcd/b.tgz'), { code: 1, output: 'would fill etcd\'s disk' })
    t.equal(await node.mustRun('find /mnt/small /srv/etcd -name "b.tgz*"'), '')
  })

  await t.test('a piped restore stops before it fills etcd\'s disk, even in a dry run', async t => {
    const pid = await node.mustRun('pidof etcd')
    await resize(200)
    const command = 'head -c 300M /dev/zero | TMPDIR=/srv/etcd lockkeeper restore --dry-run -'
    t.match(await node.run(command), { code: 1, output: 'would fill etcd\'s disk' })
    t.equal(await node.mustRun('pidof etcd'), pid)
  })

  await t.test('the service skips the backup while space is short, and takes it afterwards', async t => {
    await resize(1_024)
    await node.mustRun('touch -d "1 hour ago" /srv/etcd/member.json && rm /srv/etcd/next-sync')
    await until('the backup was skipped', async () => await list() === 'last-error\n')
    t.match(await node.run('lockkeeper doctor'), { code: 0, output: /WARNING.*room to grow and defragment/ })
    await resize(4_096)
    await node.mustRun('touch /srv/etcd/backups/20200101T000000Z-1.tar.gz.lockkeeper-new-00000000')
    await node.mustRun('rm -f /srv/etcd/next-sync')
    await until('only a backup remains', async () => /^\S+\.tar\.gz\n$/.test(await list()))
    t.match(await node.mustRun('lockkeeper doctor'), /Newest local backup: 1m old/)
  })

  await t.test('data with a CORRUPT alarm does not replace an earlier backup', async t => {
    const before = await node.mustRun('cksum /root/backup.tgz')
    await node.mustRun('curl --fail --cacert test/ca.crt --cert test/client.crt --key test/client.key ' +
      'https://127.0.0.1:2379/v3/maintenance/alarm --data \'{"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": 1}\'')
    t.match(await node.run('lockkeeper backup /root/backup.tgz'), { code: 1, output: 'new file name' })
    t.equal(await node.mustRun('cksum /root/backup.tgz'), before)
    t.match(await node.run('lockkeeper backup /root/corrupt.tgz'), { code: 0, output: 'CORRUPT' })
  })

  await t.test('uninstalling keeps the backups', async t => {
    const before = await list()
    await node.mustRun('lockkeeper uninstall member --force --yes')
    t.equal(await list(), before)
  })

  await t.test('on k0s, the command points to `k0s backup`', async t => {
    await startFakeK0s(controller)
    t.match(await controller.run('./lockkeeper backup b.tgz'), { code: 2, output: '`k0s backup`' })
    await controller.mustRun('./lockkeeper install server --k0s --yes')
    t.match(await controller.run('lockkeeper backup b.tgz'), { code: 2, output: '`k0s backup`' })
  })
})
