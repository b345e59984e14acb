/** Backs up a growing cluster, and a damaged member. test/long/restore/saving.test.ts covers the rest. */
import { execFileSync, spawnSync } from 'node:child_process'
import type { SpawnSyncReturns } from 'node:child_process'
import { hash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { open, readdir, readFile, rename, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import t from 'tap'
import { readArchive } from '../../../src/cluster/backup/archive.ts'
import { backUpIfDue, backUpNow, readBackupStatus } from '../../../src/cluster/backup/schedule.ts'
import { findEtcdutl } from '../../../src/member/etcd/etcdutl.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { databasePath } from '../../../src/member/storage/local-member.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { createRawClient } from '../../support/raw-client.ts'
import { RunNode } from '../../support/run-node.ts'
import { commandLine, createJoinToken, lockkeeper, startCommand, temporaryDirectory } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const PAGE_BYTES = 4_096
const skip = await findEtcdutl(await findTestEtcd()) === undefined && 'this machine has no etcdutl 3.5.10 or newer'

t.test('a backup is taken early once the membership has changed, but not right after another', async t => {
  const { signal } = new AbortController()
  const first = await RunNode.create(t, 'a')
  await first.run(['--dev'])
  const memberDir = new MemberDir(join(first.dataDir, 'member'))
  const { clusterId } = await first.readMember()
  const backdate = async (path: string, ageMinutes: number): Promise<string> => {
    const time = new Date(Date.now() - ageMinutes * 60_000).toISOString().replace(/[-:]|\.\d+/g, '')
    const newPath = join(dirname(path), `${time}-${clusterId}.tar.gz`)
    await rename(path, newPath)
    return newPath
  }

  const old = await backdate(await until('there is a backup', async () => backUpNow(memberDir, signal)), 10)
  t.equal(await backUpIfDue(memberDir, signal), undefined, 'while the members are the same')

  const recent = await backdate(old, 1)
  const second = await RunNode.create(t, 'b')
  await second.run([], { LOCKKEEPER_TOKEN: await createJoinToken(first) })
  t.equal(await backUpIfDue(memberDir, signal), undefined, 'while the last backup is recent')

  const outdated = await backdate(recent, 10)
  // The node's own sync may take it first.
  const path = await until('there is a new backup', async () => {
    await backUpIfDue(memberDir, signal)
    const newest = (await readBackupStatus(memberDir))?.newest?.path
    return newest === outdated ? undefined : newest
  })
  const { manifest } = await readArchive(createReadStream(path))
  t.same(manifest.members.map(({ name }) => name).sort(), ['a', 'b'])
})

t.test('a backup of a damaged database is not verified, displaces nothing, and is reported', { skip }, async t => {
  const out = await temporaryDirectory(t)
  const node = await RunNode.create(t, 'a')
  await node.run(['--dev'])
  const dataDir = `--data-dir=${node.dataDir}`
  const memberDir = new MemberDir(join(node.dataDir, 'member'))
  const pki = (name: string): string => memberDir.join('pki', name)
  const tls = { ca: pki('ca.crt'), cert: pki('etcd.crt'), key: pki('etcd.key') }
  const { client } = createRawClient(t, (await node.readMember()).clientUrl, tls)
  for (let index = 0; index < 40; index++) await client.put(`k${index}`).value(`marker-${index}-${'x'.repeat(600)}`)
  const path = join(out, 'backup.tgz')
  t.match(await lockkeeper('backup', path, dataDir), { code: 0, stdout: 'Saved and checked' })
  const good = await readFile(path)
  await until('there is a backup', async () => backUpNow(memberDir, new AbortController().signal))
  const listScheduled = async (): Promise<string[]> =>
    (await readdir(memberDir.join('backups'))).filter(name => name.endsWith('.tar.gz'))
  const scheduled = await listScheduled()

  const database = await open(databasePath(memberDir.findEtcdDir()), 'r+')
  const content = await database.readFile()
  for (let start = 0; start < content.length; start += PAGE_BYTES) {
    const hasMarker = content.subarray(start, start + PAGE_BYTES).includes('marker-20-')
    if (hasMarker) await database.write(Buffer.alloc(PAGE_BYTES), 0, PAGE_BYTES, start)
  }
  await database.close()

  t.match(await lockkeeper('backup', path, dataDir), { code: 1, stderr: 'database is damaged' })
  t.ok(good.equals(await readFile(path)), 'the earlier file is kept')
  t.match((await lockkeeper('doctor', dataDir)).stdout, /BackupFailed.*database is damaged/)
  await until('a scheduled backup fails too', async () => {
    const { stderr } = await lockkeeper('member', 'sync', '--backup', `--data-dir=${memberDir.path}`)
    return stderr.includes('database is damaged')
  })
  t.same(await listScheduled(), scheduled)

  const pipe = (args: readonly string[], input?: Buffer): SpawnSyncReturns<Buffer> => {
    const [file = '', ...rest] = commandLine(args)
    return spawnSync(file, rest, { input })
  }
  const piped = pipe(['backup', '-', dataDir])
  t.equal(piped.status, 1, 'a backup to stdout fails')
  const verify = (input: Buffer): unknown => {
    const { status, stdout, stderr } = pipe(['backup', 'verify', '-'], input)
    return { status, stdout: stdout.toString(), stderr: stderr.toString() }
  }
  const extract = (input: Buffer): Buffer => execFileSync('tar', ['-xzO', 'snapshot.db'], { input })
  for (const input of [good, extract(good)]) t.match(verify(input), { status: 0, stdout: 'Verified' })
  for (const input of [piped.stdout, extract(piped.stdout)]) {
    t.match(verify(input), { status: 2, stderr: 'database is damaged' })
  }
})

t.test('`backup verify` starts etcd, which finds a damaged lease, and leaves no copy', { skip }, async t => {
  const node = await RunNode.create(t, 'a')
  await node.run(['--dev'])
  const pki = (name: string): string => join(node.dataDir, 'member', 'pki', name)
  const tls = { ca: pki('ca.crt'), cert: pki('etcd.crt'), key: pki('etcd.key') }
  const { client } = createRawClient(t, (await node.readMember()).clientUrl, tls)
  await client.leaseClient.leaseGrant({ TTL: 99_999 })
  const snapshot = execFileSync('tar', ['-xzOf', await node.backUp(), 'snapshot.db'])
  const database = snapshot.subarray(0, -32)
  const encodedTtl = Buffer.from([0x10, 0x9f, 0x8d, 0x06])
  while (database.includes(encodedTtl)) database.writeUInt8(0x17, database.indexOf(encodedTtl))
  const directory = await temporaryDirectory(t)
  const path = join(directory, 'snapshot.db')
  await writeFile(path, Buffer.concat([database, hash('sha256', database, 'buffer')]))

  const verify = startCommand(t, ['backup', 'verify', path], { TMPDIR: directory })
  t.equal(await verify.exited, 2)
  t.match(verify.output(), /database is damaged.*lease/s)
  const withoutEtcd = startCommand(t, ['backup', 'verify', path], { LOCKKEEPER_ETCD_BINARY: '/bin/false' })
  await withoutEtcd.exited
  t.match(withoutEtcd.output(), 'The checksums match in')
  t.same((await readdir(directory)).filter(name => name.startsWith('lockkeeper')), [])
})
