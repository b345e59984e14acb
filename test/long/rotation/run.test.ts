/** Rotates the CAs of nodes that `lockkeeper run` runs on loopback. The third has no CA keys. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { loadMemberOptions } from '../../../src/member/etcd/access.ts'
import { isIssuedBy } from '../../../src/pki/authority.ts'
import { isValidForHost } from '../../../src/pki/certificates.ts'
import { parseBundle } from '../../../src/pki/pem.ts'
import { readServerFile } from '../../../src/server/server-file.ts'
import { RunNode } from '../../support/run-node.ts'
import { lockkeeper, temporaryDirectory } from '../../support/server.ts'
import type { CommandResult, StatusOutput } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { mustRun, on, pkiPath, readClient, rotate, serves, start } from './helpers.ts'
import type { Credentials } from './helpers.ts'

const SHARED_NAME = 'etcd.example.test'
const directory = await temporaryDirectory(t)
const clientDir = join(directory, 'client')

const readPki = async (node: RunNode, name: string): Promise<string> => readFile(pkiPath(node, name), 'utf8')

async function sync ({ dataDir }: RunNode): Promise<void> {
  await mustRun(lockkeeper('member', 'sync', `--data-dir=${join(dataDir, 'member')}`))
}

async function addNode (name: string, ...tokenOptions: readonly string[]): Promise<RunNode> {
  const node = await RunNode.create(t, name)
  await writeFile(join(node.dataDir, 'token'), await mustRun(on(first, 'token', 'create', ...tokenOptions)))
  await runNode(node)
  return node
}

/** Passes the token of the node's join at every start, as a container does. */
async function runNode (node: RunNode): Promise<void> {
  node.start([`--token-file=${join(node.dataDir, 'token')}`])
  await until('the node serves', async () => node.write('saved').then(() => true))
}

async function listFindings (node: RunNode): Promise<string[]> {
  const { admission } = JSON.parse(await mustRun(on(node, 'status', '--json'))) as StatusOutput
  return admission.findings.map(({ code }) => code).filter(code => /^(Ca|Client)/.test(code))
}

/** Lists the nodes whose etcd serves a client. */
async function listServing (credentials: Credentials): Promise<string[]> {
  const results = await Promise.all(nodes.map(async node => serves(node, credentials)))
  return ALL.filter((_, index) => results[index])
}

/** Creates an intermediate CA with an RSA key, as a company issues it, and returns the directory. */
async function issueCompanyCa (
  name: string, subject: string, constraints = 'CA:TRUE', ...extensions: readonly string[]
): Promise<string> {
  const openssl = async (file: string, cn: string, ...args: readonly string[]): Promise<unknown> =>
    promisify(execFile)('openssl', ['req', '-x509', '-newkey', 'rsa:2048', '-nodes', '-keyout', `${file}.key`, '-out',
      `${file}.crt`, '-subj', `/CN=${cn}`, '-days', '900', '-addext', 'keyUsage=critical,keyCertSign', ...args])
  const root = join(directory, 'root')
  if (!existsSync(`${root}.crt`)) await openssl(root, 'Company Root')
  await mkdir(join(directory, name))
  await openssl(join(directory, name, 'ca'), subject, '-CA', `${root}.crt`, '-CAkey', `${root}.key`,
    '-addext', `basicConstraints=critical,${constraints}`, ...extensions.flatMap(extension => ['-addext', extension]))
  return join(directory, name)
}

const [first, second] = await RunNode.startCluster(t, ['m1', 'm2']) as [RunNode, RunNode]
await mustRun(on(first, 'settings', 'set', `etcd-san=${SHARED_NAME}`))
const keyless = await addNode('m3', '--no-ca-keys')
const nodes = [first, second, keyless]
const ALL = ['m1', 'm2', 'm3']
const issueClient = async (): Promise<CommandResult> => on(first, 'cert', 'issue', 'app', `--out=${clientDir}`)
await mustRun(issueClient())
const earlyBackup = await first.backUp()

await t.test('refuses what cannot work, and changes nothing', async t => {
  const ca = await readPki(second, 'ca.crt')
  t.match(await rotate(keyless, 'start'), { code: 3, stderr: 'does not have the CA keys' })
  t.match(await rotate(first, 'finish'), { code: 3, stderr: 'has not started' })
  const joinToken = join(second.dataDir, 'token')
  t.match(await rotate(second, 'start', `--token-file=${joinToken}`), { code: 3, stderr: 'join token' })
  t.match(await rotate(second, 'start', `--pki-dir=${join(second.dataDir, 'member', 'pki')}`), { code: 3 })
  const constrained = await issueCompanyCa('constrained', 'Constrained', 'CA:TRUE',
    'nameConstraints=critical,permitted;IP:10.0.0.0/255.0.0.0')
  t.match(await rotate(second, 'start', `--pki-dir=${constrained}`), { code: 1, stderr: 'do not permit 127.0.0.1' })
  await keyless.stop()
  t.match(await rotate(second, 'start', '--yes'), { code: 3, stderr: /down.*m3/ })
  await runNode(keyless)
  t.equal(await readPki(second, 'ca.crt'), ca)
})

await t.test('a node abandons without its etcd, once the operator has confirmed that', async t => {
  const ca = await readPki(first, 'ca.crt')
  await start(first, [])
  await first.stop()
  t.match(await rotate(first, 'abandon'), { code: 2, stderr: /cannot check the other members.*--yes/s })
  await mustRun(rotate(first, 'abandon', '--yes'))
  t.equal(await readPki(first, 'ca.crt'), ca)
  t.ok(isIssuedBy(await readPki(first, 'etcd.crt'), ca))
  await first.run()
  await until('its progress is deleted', async () => (await listFindings(second)).length === 0)
})

await t.test('a rotation that no node has finished can be abandoned', async t => {
  const ca = await readPki(first, 'ca.crt')
  const oldClient = await readClient(clientDir)
  const tokenFile = await start(first, [keyless])
  t.equal(await mustRun(rotate(first, 'start')), await readFile(tokenFile, 'utf8'), 'a rerun prints the same token')
  t.match(await rotate(second, 'start'), { code: 3, stderr: 'under way' })
  t.match(await rotate(first, 'finish', '--yes'), { code: 3, stderr: /have not taken part: m2/ })
  t.match(await lockkeeper('cert', 'renew-ca', `--data-dir=${join(first.dataDir, 'member')}`), { code: 3 })
  t.match(await issueClient(), { code: 0, stderr: 'also has the old CA' })
  t.same(await listServing(await readClient(clientDir)), ALL)
  t.same(await listFindings(second), ['CaRotating', 'ClientNotReissued'])

  for (const node of [first, keyless]) await mustRun(rotate(node, 'abandon'))
  t.same(await listFindings(second), [])
  t.same(await listServing(oldClient), ALL)
  await until('the member without keys has renewed', async () => {
    await sync(keyless)
    return isIssuedBy(await readPki(keyless, 'etcd.crt'), ca)
  })
  for (const node of nodes) t.equal(await readPki(node, 'ca.crt'), ca)
  await mustRun(issueClient())
})

let midBackup = ''
await t.test('a rotation locks out the old keys, also on a member that was down', async t => {
  const oldClient = await readClient(clientDir)
  const { credentials: oldMember } = await loadMemberOptions(await second.readMember())
  const oldKey = await readPki(keyless, 'etcd.key')
  const tokenFile = await start(first, [second, keyless])
  t.match(await readServerFile(second.dataDir), { rotationId: String }, '`start` has waited for the server')
  t.notOk(existsSync(join(keyless.dataDir, 'member', 'pki', 'ca.key')), 'the token alone obtains no keys')
  t.not(await readPki(keyless, 'etcd.key'), oldKey)
  t.ok(isValidForHost(await readPki(keyless, 'server.crt'), SHARED_NAME))
  t.same(await listServing(oldClient), ALL)
  t.match(await rotate(first, 'finish'), { code: 2, stderr: /app, in .*--yes/s })
  await mustRun(issueClient())
  t.equal(parseBundle(await readFile(join(clientDir, 'ca.crt'), 'utf8')).length, 1)
  t.same(await listServing(await readClient(clientDir)), ALL)
  t.same(await listFindings(second), ['CaRotating'])
  midBackup = await first.backUp()

  const notReloaded = { ...await readClient(clientDir), ca: oldClient.ca }
  t.same(await listServing(notReloaded), ALL)
  await mustRun(rotate(first, 'finish'))
  t.same(await listServing(notReloaded), ['m2', 'm3'], 'a client without the new CA fails at the first `finish`')
  await mustRun(issueClient())
  t.same(await listServing(await readClient(clientDir)), ALL, 'the others accept what a finished node issues')
  await writeFile(pkiPath(first, 'etcd.crt'), '')
  await first.stop()
  await first.run()
  await until('its renewed peer certificate is accepted', async () => first.write('saved').then(() => true))

  await mustRun(rotate(second, 'finish'))
  t.match(await rotate(keyless, 'abandon', '--yes'), { code: 3, stderr: 'finishing it' })
  await keyless.stop()
  await runNode(keyless)
  t.match(await rotate(keyless, 'finish'), { code: 0, stdout: /etcd-san=.*lockkeeper-member.*is complete/s })

  const { ca } = await readClient(clientDir)
  t.same(await listServing({ ...oldClient, ca }), [])
  t.same(await listServing({ ...oldMember, ca }), [])
  t.same(await listServing(await readClient(clientDir)), ALL)
  t.same(JSON.parse(await mustRun(on(first, 'token', 'list', '--json'))), [])
  t.same(await listFindings(second), [])
  t.match(await rotate(first, 'finish'), { code: 0, stdout: 'No rotation is under way' })
  t.match(await rotate(second, 'start', `--token-file=${tokenFile}`), { code: 3 })
})

await t.test('--pki-dir provides the new CA, even under the old name', async t => {
  for (const [name, constraints] of [['first', 'CA:TRUE'], ['second', 'CA:TRUE,pathlen:0']] as const) {
    const pkiDir = await issueCompanyCa(name, 'Company etcd CA', constraints)
    const oldClient = await readClient(clientDir)
    await start(second, [first, keyless], `--pki-dir=${pkiDir}`)
    t.same(await listServing(oldClient), ALL)
    await mustRun(issueClient())
    t.same(await listServing(await readClient(clientDir)), ALL)
    await Promise.all(nodes.map(async node => mustRun(rotate(node, 'finish'))))
    t.equal(await readPki(keyless, 'ca.crt'), await readFile(join(pkiDir, 'ca.crt'), 'utf8'))
    t.same(await listServing({ ...oldClient, ca: (await readClient(clientDir)).ca }), [])
    t.same(await listServing(await readClient(clientDir)), ALL)
  }
  t.match(await rotate(first, 'start'), { code: 3, stderr: 'path length' })
})

await t.test('backups from before, during and after a rotation restore', async t => {
  const ca = await readPki(first, 'ca.crt')
  await first.write('late')
  const lateBackup = await first.backUp()
  for (const node of nodes) await node.stop()
  await mustRun(first.restore('--assume-lost', lateBackup))
  t.equal(await readPki(first, 'ca.crt'), ca)
  for (const backup of [midBackup, earlyBackup]) {
    await mustRun(first.restore('--assume-lost', backup))
    t.equal(await readPki(first, 'ca.crt'), ca, 'the old CA does not return')
    const pkiDir = join(first.dataDir, 'member', 'pki')
    await mustRun(first.restore('--force', '--assume-lost', `--pki-dir=${pkiDir}`, backup))
    t.equal(await readPki(first, 'ca.crt'), ca)
  }
  await first.run()
  t.equal(await first.read(), 'saved')
  t.same(await listFindings(first), [])
})
