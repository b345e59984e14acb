/** Restores clusters of `lockkeeper run` nodes on loopback. Requires etcdutl. */
import { existsSync } from 'node:fs'
import { chmod, chown, copyFile, readdir, stat, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { findEtcdutl } from '../../../src/member/etcd/etcdutl.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { RunNode } from '../../support/run-node.ts'
import { createJoinToken, lockkeeper, startCommand, temporaryDirectory } from '../../support/server.ts'
import type { Command } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const UNPRIVILEGED_UID = 65_534

/** Starts three nodes, whose data is `saved`. */
async function startCluster (t: Test): Promise<[RunNode, RunNode, RunNode]> {
  const first = await RunNode.create(t, 'a')
  const second = await RunNode.create(t, 'b')
  const third = await RunNode.create(t, 'c')
  await first.run(['--dev'])
  const token = await createJoinToken(first)
  for (const node of [second, third]) await node.run([], { LOCKKEEPER_TOKEN: token })
  await first.write('saved')
  // Each node learns the ports of the other servers from its sync.
  for (const { dataDir } of [first, second, third]) await lockkeeper('member', 'sync', `--data-dir=${dataDir}/member`)
  return [first, second, third]
}

/** Returns the backup of a one-member cluster that has stopped. */
async function createBackup (t: Test): Promise<string> {
  const node = await RunNode.create(t, 'lost')
  await node.run(['--dev'])
  await node.write('saved')
  const backup = await node.backUp()
  await node.stop()
  return backup
}

/** Returns the path of a copy of etcd, with etcdutl beside it. The originals may be in root's home directory. */
async function copyEtcdForAllUsers (t: Test): Promise<string> {
  const directory = await temporaryDirectory(t)
  await chmod(directory, 0o755)
  const etcd = await findTestEtcd()
  await copyFile(etcd, join(directory, 'etcd'))
  await copyFile((await findEtcdutl(etcd))!, join(directory, 'etcdutl'))
  return join(directory, 'etcd')
}

async function waitUntilLeaderless (node: RunNode): Promise<void> {
  await until('the member has no leader', async () => node.read().then(() => false, () => true))
}

/** Waits until `run` exits because its member is fenced, and then follows its advice. */
async function rejoinAsTold (t: Test, node: RunNode, survivor: RunNode): Promise<void> {
  const fenced = node.process!
  t.not(await fenced.exited, 0)
  const advice = /is fenced.*`lockkeeper run (--data-dir \S+ --move-aside \w+) --token-file -`/.exec(fenced.output())
  t.ok(advice, 'the old node is told how to rejoin', { output: fenced.output() })
  await node.run(advice![1]!.split(' '), { LOCKKEEPER_TOKEN: await createJoinToken(survivor) })
  t.equal((await node.readMember()).clusterId, (await survivor.readMember()).clusterId)
}

/** Starts a restore, and returns it once it has announced a step. */
async function startRestore (t: Test, node: RunNode, backup: string, step: string): Promise<Command> {
  const consent = ['--yes', '--force', '--assume-lost']
  const restore = startCommand(t, ['restore', '--verbose', ...consent, '--no-systemd', ...node.flags, backup])
  await restore.waitFor(step, () => restore.stdout().includes(step) || undefined)
  return restore
}

t.test('a survivor is restored under a running `run`', async t => {
  const [first, second, third] = await startCluster(t)
  const { clusterId } = await first.readMember()

  await t.test('but not while the cluster is healthy', async t => {
    t.match(await first.restore('--from-local-data'), { code: 3, stderr: /has quorum.*lockkeeper run .*--move-aside/ })
    t.same(first.process!.logs({ event: 'restoring' }), [])
  })

  await t.test('nor because the other nodes on this host are silent', async t => {
    await second.stop()
    await third.stop()
    await waitUntilLeaderless(first)
    t.match(await first.restore('--from-local-data'), { code: 3, stderr: '--assume-lost' })
  })

  await t.test('once they are declared lost', async t => {
    // The directory alone selects the platform, and the member keeps its name and URLs.
    const options = ['--yes', '--assume-lost', '--from-local-data', `--data-dir=${first.dataDir}`]
    const restore = await lockkeeper('restore', ...options)
    t.match(restore, { code: 0, stdout: '`lockkeeper run` serves cluster' })
    t.not((await first.readMember()).clusterId, clusterId)
    t.equal(await first.read(), 'saved')
  })
})

t.test('of two survivors that were restarted without quorum, only the newer one is restored', async t => {
  const nodes = await RunNode.startCluster(t, ['a', 'b', 'c', 'd', 'e'])
  const [newer, older, ...lost] = nodes as [RunNode, RunNode, ...RunNode[]]
  await newer.write('earlier')
  await older.stop()
  await newer.write('saved')
  // A restarted member applies only what it had stored as committed, and stores that with later entries.
  await newer.write('saved')
  await Promise.all([newer, ...lost].map(async node => node.stop()))
  await Promise.all([newer.run(), older.run()])
  const { clusterId } = await older.readMember()
  const options = ['--json', '--assume-lost', '--from-local-data']
  const refusal = { code: 3, stdout: '"NewerMemberExists"' }

  t.match(await older.restore(...options), refusal, 'while the older member is running')
  await older.stop()
  t.match(await older.restore(...options), refusal, 'while it is stopped')
  t.has(await older.readMember(), { clusterId })

  await older.run()
  t.match(await newer.restore(...options), { code: 0 })
  t.equal(await newer.read(), 'saved')
})

t.test('a backup is restored into an empty directory', async t => {
  const [first, second, third] = await startCluster(t)
  const backup = await first.backUp()
  const spare = await RunNode.create(t, 'spare')

  await t.test('but not while the cluster is healthy', async t => {
    t.match(await spare.restore(backup), { code: 3, stderr: 'has quorum' })
    t.same(await readdir(spare.dataDir), [])
  })

  await t.test('not even with --force, unless that cluster is named', async t => {
    t.match(await spare.restore('--new-ca', '--force', '--json', backup), { code: 3, stdout: '"ClusterNotNamed"' })
    t.equal(await first.read(), 'saved')
    const { clusterId } = await first.readMember()
    t.match(await spare.restore('--force', `--replace-cluster=${clusterId}`, '--dry-run', backup),
      { code: 0, stdout: `Fence cluster ${clusterId}, even if it is serving` })
  })

  await t.test('except as a drill', async t => {
    const drill = await RunNode.create(t, 'drill')
    t.match(await drill.restore('--no-fence', backup), { code: 0, stdout: `delete ${drill.dataDir}` })
    t.equal(await first.read(), 'saved')
    t.match(await first.restore('--no-fence', backup), { code: 2, stderr: 'a drill would replace it' })
  })

  await t.test('once it has lost quorum', async t => {
    await first.stop()
    await second.stop()
    await waitUntilLeaderless(third)
    const restore = await spare.restore('--assume-lost', backup)
    t.match(restore, { code: 0, stdout: 'is stopped now' })
    // The command may not report the fence. The restored server's notice can arrive first, and the node then exits.
    await third.process!.waitForLog({ event: 'member-fenced' })
    await t.rejects(spare.read(), 'the command leaves no etcd behind')
    await spare.run()
    t.equal(await spare.read(), 'saved')
  })

  await t.test('the node that was still running is fenced, and rejoins', async t => {
    await rejoinAsTold(t, third, spare)
  })
})

t.test('an interrupted restore', async t => {
  const node = await RunNode.create(t, 'a')
  await node.run(['--dev'])
  await node.write('saved')
  const backup = await node.backUp()
  await node.write('later')

  await t.test('leaves `run` with its old member, if it has not committed', async t => {
    const restore = startCommand(t, ['restore', '--verbose', '--yes', '--force', '--from-local-data', ...node.flags])
    await restore.waitFor('the staging', () => restore.stdout().includes('prepare the restored member') || undefined)
    t.equal(await restore.stop('SIGINT'), 1)
    t.match(restore.output(), 'All changes were rolled back')
    t.equal(await until('the member serves again', async () => node.read()), 'later')
  })

  await t.test('is finished by the same command, if it has', async t => {
    await node.stop()
    const restore = await startRestore(t, node, backup, 'start the restored member')
    await restore.stop('SIGKILL')
    const resumed = await node.restore('--force', backup)
    t.match(resumed, { code: 0, stdout: /Finish the interrupted restore.*Restored revision.*with any writes since/s })
    await node.run()
    t.equal(await node.read(), 'saved')
  })

  await t.test('does not exit with 0 if `run` exits instead of serving', async t => {
    await node.write('later')
    const restore = startCommand(t, ['restore', '--yes', '--force', ...node.flags, backup])
    await node.process!.waitForLog({ event: 'restoring' })
    node.process!.signal('SIGSTOP')
    await restore.waitFor('the wait', () => restore.stdout().includes('etcd is not responding') || undefined)
    await node.process!.stop('SIGKILL')
    t.equal(await restore.exited, 1)
    t.match(restore.output(), /`lockkeeper run` has exited.*Run the same command again/s)
  })
})

t.test('a `run` that starts during a restore waits for it', async t => {
  const backup = await createBackup(t)
  const node = await RunNode.create(t, 'a')
  const restore = await startRestore(t, node, backup, 'confirm that no other cluster has quorum')
  restore.signal('SIGSTOP')
  const running = node.start()
  await running.waitForLog({ event: 'restoring' })
  t.match(await lockkeeper('run', ...node.flags), { stderr: 'another `lockkeeper run` is using it' })
  restore.signal('SIGCONT')
  t.equal(await restore.exited, 0)
  await running.waitForLog({ event: 'ready' })
  t.equal(await node.read(), 'saved')
})

t.test('the environment and the config file of `run` apply, to a backup from stdin', async t => {
  const backup = await createBackup(t)
  const node = await RunNode.create(t, 'configured')
  const config = join(await temporaryDirectory(t), 'node.yaml')
  await writeFile(config, node.flags.slice(1).map(flag => flag.replace(/^--(.*?)=/, '$1: ')).join('\n'))
  const env = { LOCKKEEPER_DATA_DIR: node.dataDir, TMPDIR: undefined }
  const fromStdin = ['sh', '-c', `exec "$@" < ${backup}`, 'sh']
  const options = ['--yes', '--assume-lost', '--no-systemd', `--config=${config}`]
  const restore = startCommand(t, ['restore', ...options, '-'], env, fromStdin)
  t.equal(await restore.exited, 0, 'it succeeds', { output: restore.output() })
  t.match(restore.stdout(), `run --config ${config}\``)
  t.has(await node.readMember(), { node: 'configured' })
})

t.test('root restores as the directory\'s owner', { skip: process.getuid?.() !== 0 && 'requires root' }, async t => {
  const backup = await createBackup(t)
  await chmod(dirname(backup), 0o700)
  const node = await RunNode.create(t, 'a')
  await chown(node.dataDir, UNPRIVILEGED_UID, UNPRIVILEGED_UID)
  const env = { LOCKKEEPER_ETCD_BINARY: await copyEtcdForAllUsers(t) }
  const restore = startCommand(t, ['restore', '--yes', '--assume-lost', '--no-systemd', ...node.flags, backup], env)
  t.equal(await restore.exited, 0, 'it succeeds', { output: restore.output() })
  t.match(restore.stdout(), 'copy it to another host')
  t.ok(existsSync(join(node.dataDir, 'server.json')))
  const names = await readdir(node.dataDir, { recursive: true })
  const owners = await Promise.all(names.map(async name => (await stat(join(node.dataDir, name))).uid))
  t.same([...new Set(owners)], [UNPRIVILEGED_UID])
})
