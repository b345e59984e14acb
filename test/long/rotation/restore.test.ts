/** A rotation meets a restore and a fence, on nodes that `lockkeeper run` runs on loopback. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { cp, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import type { Test } from 'tap'
import { findFreePort } from '../../../src/member/etcd/free-port.ts'
import { readServedAtMs } from '../../../src/member/fencing/files.ts'
import { readClusterCache } from '../../../src/member/state/cluster-cache.ts'
import { serverMemberDir } from '../../../src/member/state/discovery.ts'
import { reissueCa } from '../../../src/pki/certificates.ts'
import { readPair } from '../../../src/pki/files.ts'
import { parseBundle } from '../../../src/pki/pem.ts'
import { locateMemberCas } from '../../../src/pki/trust/layout.ts'
import { capture } from '../../support/capture.ts'
import { RunNode } from '../../support/run-node.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { issueClient, mustRun, on, pkiPath, rotate, serves, start } from './helpers.ts'

const DAY_MS = 24 * 3_600_000

type Three = [RunNode, RunNode, RunNode]

const isFenced = ({ dataDir }: RunNode): boolean => existsSync(join(dataDir, 'member', 'fenced.json'))

async function startThree (t: Test): Promise<Three> {
  const nodes = await RunNode.startCluster(t, ['m1', 'm2', 'm3']) as Three
  // Each server has a port of its own here, which the other nodes learn only from a sync.
  await until('the first node knows every server', async () => {
    await mustRun(on(nodes[0], 'member', 'sync'))
    return (await readClusterCache(serverMemberDir(nodes[0].dataDir))).servers.length === nodes.length
  })
  return nodes
}

/** Boots old members one at a time, so that each has to obey a notice itself. */
async function expectFenced (t: Test, nodes: readonly RunNode[]): Promise<void> {
  for (const node of nodes) {
    const { exited } = node.start()
    await until('the old member is fenced', () => isFenced(node))
    await exited
    t.pass('it has stopped')
  }
}

async function restoreSurvivor (node: RunNode, ...options: readonly string[]): Promise<string> {
  await until('quorum is lost', async () => node.read().then(() => false, () => true))
  return mustRun(node.restore('--from-local-data', '--assume-lost', ...options))
}

async function waitForSplitBrain (node: RunNode): Promise<void> {
  await until('the split brain is reported', async () => {
    return (await on(node, 'status', '--json')).stdout.includes('SplitBrain')
  }, 120_000)
}

/** Restores the first node while the others are off, and then rotates its CAs. */
async function restoreAndRotate ([first, ...others]: Three): Promise<void> {
  for (const node of others) await node.stop()
  await restoreSurvivor(first)
  await start(first, [])
  await mustRun(rotate(first, 'finish'))
  await until('the old keys are gone', () => !existsSync(pkiPath(first, 'rotation.json')))
}

await t.test('an old majority that has served since is reported after a rotation, and `fence` stops it', async t => {
  const nodes = await startThree(t)
  const [first, second, third] = nodes
  const { clusterId } = await first.readMember()
  await restoreAndRotate(nodes)
  await first.stop()
  const bootedAtMs = Date.now()
  await Promise.all([second, third].map(async node => node.run()))
  await until('it has served', async () => {
    return await readServedAtMs(serverMemberDir(second.dataDir), await second.readMember()) > bootedAtMs
  }, 120_000)
  await first.run()
  await waitForSplitBrain(first)
  t.match(await on(first, 'doctor'), { code: 1, stdout: '--ca-key' })
  t.match(await rotate(first, 'start'), { code: 3, stderr: 'serving too' })
  await mustRun(on(first, 'fence', clusterId, '--yes', `--ca-key=${pkiPath(second, 'ca.key')}`))
  t.same([second, third].map(isFenced), [true, true])
  t.notMatch((await on(first, 'doctor', '--json')).stdout, 'SplitBrain')
})

await t.test('a survivor that has started completes the rotation, and fences both kinds of member', async t => {
  const [first, second, third] = await startThree(t)
  await mustRun(on(first, 'settings', 'set', 'dead-member-timeout=1h'))
  const stale = await issueClient(t, first, 'stale')
  await start(first, [second, third])
  const current = await issueClient(t, first, 'current')
  await mustRun(rotate(third, 'abandon', '--yes'))
  for (const node of [second, third]) await node.stop()

  const output = await restoreSurvivor(first)
  t.match(output, /only the new CAs.*lose access.*: stale, in/s)
  t.notMatch(output, 'current, in')
  t.ok(await serves(first, current))
  t.notOk(await serves(first, { ...stale, ca: current.ca }))
  t.notOk(await serves(first, { ...current, ca: stale.ca }), 'a client that has not loaded the new CA fails now')
  t.match(await mustRun(on(first, 'settings', 'show')), /dead-member-timeout.*1h/)
  t.match(await mustRun(on(first, 'doctor', '--json')), 'ClientNotReissued')
  await expectFenced(t, [second, third])

  const tokenFile = join(third.dataDir, 'token')
  await writeFile(tokenFile, await mustRun(on(first, 'token', 'create')))
  for (const node of [second, third]) {
    await node.run([`--move-aside=${(await node.readMember()).memberId}`, `--token-file=${tokenFile}`])
    t.ok(await serves(node, current), 'it rejoins')
  }
})

await t.test('a backup from the middle does the same on a new host', async t => {
  const nodes = await startThree(t)
  const [first, second] = nodes
  const stale = await issueClient(t, first, 'stale')
  await start(first, [second])
  const backup = await first.backUp()
  const ca = await readFile(pkiPath(first, 'ca.crt'), 'utf8')
  // A member under the old CA asks the successor's server, on a port that its own cluster's servers use.
  const port = capture(/--listen=\S+:(\d+)/, first.flags.join(' '))
  const flags = ['--name=new', `--listen=127.0.0.2:${port}`, `--peer-url=https://127.0.0.2:${await findFreePort()}`]
  const host = new RunNode(t, await temporaryDirectory(t), flags)
  t.match(await host.restore('--assume-lost', backup), { code: 3, stderr: /restore: cluster \w+ has quorum/ })
  for (const node of nodes) await node.stop()

  t.match(await mustRun(host.restore('--assume-lost', '--dry-run', backup)), /lose access.*: stale, in/)
  await mustRun(host.restore('--assume-lost', backup))
  await host.run()
  t.equal(await readFile(pkiPath(host, 'ca.crt'), 'utf8'), String(parseBundle(ca)[0]))
  t.notOk(await serves(host, { ...stale, ca: Buffer.from(ca) }))
  await expectFenced(t, nodes)
})

await t.test('a survivor that had not started says whom it cannot fence, and reports them', async t => {
  const [first, second, third] = await startThree(t)
  await start(second, [third])
  for (const node of [second, third]) await node.stop()
  const { clusterId, memberId } = await second.readMember()
  t.match(await restoreSurvivor(first, '--dry-run'), new RegExp(`${memberId}.* cannot be fenced`))
  await first.stop()
  const output = await mustRun(first.restore('--from-local-data', '--assume-lost'))
  t.match(output, new RegExp(`${memberId}.* cannot be fenced`), 'also if its etcd is stopped')
  await first.run()

  await Promise.all([second, third].map(async node => node.run()))
  await waitForSplitBrain(first)
  t.match(await on(first, 'fence', clusterId, '--yes'), { code: 2, stderr: '--ca-key' })
  await mustRun(on(first, 'fence', clusterId, '--yes', `--ca-key=${pkiPath(second, 'ca.key')}`))
  t.same([second, third].map(isFenced), [true, true])
})

await t.test('an earlier backup cannot replace a cluster that serves under new CAs', async t => {
  const [first, second, third] = await startThree(t)
  const backup = await first.backUp()
  await start(first, [second, third])
  const { clusterId } = await first.readMember()
  const host = await RunNode.create(t, 'new')
  await until('every server is back', async () => (await on(first, 'doctor', '--json')).stdout.includes('CaRotating'))
  for (const options of [[], ['--force', `--replace-cluster=${clusterId}`, '--new-ca']]) {
    t.match(await host.restore('--assume-lost', ...options, backup), { code: 3, stderr: 'lacks the CA key' })
  }
  await mustRun(first.restore('--force', backup))
  await until('the others are fenced', () => [second, third].every(isFenced))
})

await t.test('a node that has abandoned takes part again', async t => {
  const [first, second, third] = await startThree(t)
  const tokenFile = await start(first, [second, third])
  await mustRun(rotate(third, 'abandon', '--yes'))
  await mustRun(rotate(third, 'start', `--token-file=${tokenFile}`))
  for (const node of [first, second, third]) await mustRun(rotate(node, 'finish'))
  await until('the old keys are gone', () => !existsSync(pkiPath(third, 'rotation.json')))
  t.ok(await serves(third, await issueClient(t, first, 'app')))
})

await t.test('a backup whose CAs have expired is refused in the dry run, and both remedies work', async t => {
  const [node] = await RunNode.startCluster(t, ['m1']) as [RunNode]
  await node.write('saved')
  const directory = await temporaryDirectory(t)
  const tar = async (...args: string[]): Promise<unknown> => promisify(execFile)('tar', args, { cwd: directory })
  await tar('xzf', await node.backUp())
  await node.stop()
  const files = locateMemberCas({ path: directory })
  const ca = (await readPair(files.etcd))!
  await cp(files.pkiDir, join(directory, 'renewed'), { recursive: true })
  await writeFile(files.etcd.cert, await reissueCa(ca, new Date(Date.now() - 3_650 * DAY_MS)))
  await tar('czf', 'expired.tgz', 'manifest.json', 'pki', 'snapshot.db')

  const backup = join(directory, 'expired.tgz')
  for (const remedy of [`--pki-dir=${join(directory, 'renewed')}`, '--new-ca']) {
    const host = await RunNode.create(t, 'new')
    t.match(await host.restore('--assume-lost', '--dry-run', backup), { code: 1, stderr: /expired.*--new-ca/s })
    await mustRun(host.restore('--assume-lost', remedy, backup))
    await host.run()
    t.equal(await host.read(), 'saved')
    await host.stop()
  }
})
