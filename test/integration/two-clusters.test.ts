/** A host that has known two clusters never uses the state of one for the other. */
import { once } from 'node:events'
import { rm } from 'node:fs/promises'
import { createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { hostname } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import type { DryRunResponse } from '../../src/api/schemas/schemas.ts'
import { findFreePort } from '../../src/member/etcd/free-port.ts'
import { MemberDir } from '../../src/member/state/directory.ts'
import { readMemberFile } from '../../src/member/state/member-file.ts'
import { readServerFile } from '../../src/server/server-file.ts'
import { startCluster } from '../support/etcd.ts'
import type { Teardown } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { writeMemberFile } from '../support/member-file.ts'
import { answerPrompt } from './support/prompt.ts'
import { createRawClient } from '../support/raw-client.ts'
import {
  asJoiner, commandLine, createBearerToken, createJoinToken, lockkeeper, MEMBERS_PATH, readStatus, startCommand,
  startServer, temporaryDirectory
} from '../support/server.ts'
import type { Joiner, TestServer } from '../support/server.ts'
import { until } from '../support/until.ts'

const UNCHECKED = 'Cannot rule out a second cluster'

async function startAttached (t: Teardown, dataDir?: string): Promise<TestServer & { readonly endpoint: string }> {
  const { first: { clientUrl: endpoint } } = await startCluster(t)
  const server = await startServer(t, { ...dataDir && { dataDir }, flags: [`--etcd-endpoints=${endpoint}`] })
  return { ...server, endpoint }
}

/** Returns the options with which a command reaches a node's etcd, by another name than its server uses. */
async function listAccessOptions ({ dataDir }: TestServer): Promise<string[]> {
  const { endpoints: [endpoint = ''], ca = '', cert = '', key = '' } = (await readServerFile(dataDir))!.etcd
  const url = endpoint.replace('127.0.0.1', 'localhost')
  return [`--etcd-endpoints=${url}`, `--etcd-ca=${ca}`, `--etcd-cert=${cert}`, `--etcd-key=${key}`]
}

t.test('status and doctor report an external URL that leads to another cluster', async t => {
  const [other, { first: { clientUrl } }] = await Promise.all([startAttached(t), startCluster(t)])
  const flags = [`--etcd-endpoints=${clientUrl}`, `--external-url=https://127.0.0.1:${other.port}`]
  const server = await startServer(t, { flags })
  // On a busy machine, the other server may respond too late. Only a command that says so is repeated.
  const runCheck = async (command: string) => until(`${command} completes its check`, async () => {
    const result = await lockkeeper(command, `--data-dir=${server.dataDir}`)
    return !result.stdout.includes(UNCHECKED) && result
  })
  t.match(await runCheck('status'), { stdout: '[ClustersShareUrl]' })
  t.match(await runCheck('doctor'), { code: 1, stdout: '[ClustersShareUrl]' })
})

t.test('status says that it has not checked an external URL that does not respond', async t => {
  const silent = createServer(socket => socket.resume().on('error', () => undefined)).listen(0, '127.0.0.1')
  t.teardown(() => silent.close())
  await once(silent, 'listening')
  const { first: { clientUrl } } = await startCluster(t)
  const externalUrl = `https://127.0.0.1:${(silent.address() as AddressInfo).port}`
  const server = await startServer(t, { flags: [`--etcd-endpoints=${clientUrl}`, `--external-url=${externalUrl}`] })
  const { findings } = (await readStatus(server)).admission
  t.match(findings.find(({ code }) => code === 'CheckIncomplete'), { message: UNCHECKED, remediation: 'doctor' })
})

t.test('a host with a server for one cluster, and members of two', async t => {
  const dataDir = await temporaryDirectory(t)
  const env = { LOCKKEEPER_DATA_DIR: dataDir }
  const [a, b] = await Promise.all([startAttached(t), startAttached(t, dataDir)])
  const [tokenA, tokenB] = await Promise.all([createJoinToken(a), createJoinToken(b)])
  const [peerA, peerB] = [`--peer-url=${await freeUrl()}`, `--peer-url=${await freeUrl()}`]
  const dirA = new MemberDir(join(dataDir, 'members', hostname()))
  const runJoin = (...args: string[]): Joiner => asJoiner(startCommand(t, ['join', '--json', ...args], env))
  const first = runJoin(tokenA, peerA)
  const { clusterId: idA } = await first.waitForEvent('voter')
  await first.stop()
  const memberA = (await readMemberFile(dirA))!

  await t.test('a dry run lists the members, by which a joiner tells a re-created cluster from its own', async t => {
    const bearer = await createBearerToken(b)
    const body = { node: 'n', peerAddress: await freeUrl() }
    const { text } = await b.request('POST', `${MEMBERS_PATH}/dry-run`, bearer, body)
    const { members } = await readStatus(b)
    t.strictSame((JSON.parse(text) as DryRunResponse).memberIds, members.map(({ id }) => id))
  })

  await t.test('a second server cannot take over the data directory', async t => {
    const args = ['serve', `--listen=127.0.0.1:${await findFreePort()}`, `--etcd-endpoints=${a.endpoint}`]
    const second = startCommand(t, args, env)
    t.match(await second.waitFor('an error or its banner', () => second.output() || undefined), '--data-dir')
    t.strictSame((await readServerFile(dataDir))?.etcd.endpoints, [b.endpoint])
  })

  await t.test('a token of the other cluster does not move a member that is not named', async t => {
    t.has(await runJoin(tokenB, peerB).waitForEvent('error'), { code: 'DataForeign' })
  })

  await t.test('commands name the cluster that they do not use', async t => {
    t.match(await lockkeeper('member', 'list', `--data-dir=${dataDir}`), { code: 0, stderr: idA })
  })

  await t.test('an etcd that has taken a stopped member\'s client port is not taken for its cluster', async t => {
    // The member's real port is usually 2379, which a concurrent test may take.
    await writeMemberFile(dirA, { ...memberA, etcd: { endpoint: b.endpoint } })
    for (const command of [['leave'], ['pause', '--yes'], ['member', 'sync'], ['status']]) {
      t.match(await lockkeeper(...command, `--data-dir=${dirA.path}`), { code: 1, stderr: idA }, command.join(' '))
    }
    await writeMemberFile(dirA, memberA)
  })

  const named = runJoin(tokenB, peerB, `--name=${hostname()}`)
  await t.test('a member that is named starts, and ignores that token', async t => {
    await named.waitForEvent('voter')
    t.ok(named.events('warning').some(({ code }) => code === 'TokenUnconfirmed'))
    const member = await readMemberFile(dirA)
    t.strictSame([member?.server, member?.peerUrl], [memberA.server, memberA.peerUrl])
  })

  const joiner = runJoin(tokenB, peerB)
  const second = await joiner.waitForEvent('voter')
  await Promise.all([named.stop(), joiner.stop(), b.stop()])

  await t.test('the members restart in the other order, although a server is down', async t => {
    t.has(await runJoin(tokenB).waitForEvent('voter'), { node: second.node, clusterId: second.clusterId })
    t.has(await runJoin(tokenA).waitForEvent('voter'), { node: hostname(), clusterId: idA })
  })

  await t.test('commands refuse until the operator chooses a cluster', async t => {
    const pause = async (directory: string) => lockkeeper('pause', '--yes', `--data-dir=${directory}`)
    t.match(await pause(dataDir), { code: 2, stderr: new RegExp(`${idA}.*${second.clusterId}.*${b.endpoint}`) })
    t.match(await pause(dirA.path), { code: 0 })
  })

  await t.test('a running member outranks a server that was left behind', async t => {
    await rm(join(dataDir, 'members', second.node, 'member.json'))
    t.match(await lockkeeper('member', 'list', `--data-dir=${dataDir}`), { code: 0, stdout: memberA.memberId })
  })
})

t.test('a node', async t => {
  const [node, other] = await Promise.all([startServer(t), startServer(t)])
  const dataDirFlag = `--data-dir=${node.dataDir}`

  await t.test('uses its CA and its URL only with the endpoints of its own cluster', async t => {
    const commands = [['cert', 'issue', 'app', `--out=${await temporaryDirectory(t)}`], ['token', 'create']]
    for (const command of commands) {
      const [own, foreign] = await Promise.all([node, other].map(async target =>
        lockkeeper(...command, dataDirFlag, ...await listAccessOptions(target))))
      t.has(own, { code: 0 })
      t.match(foreign, { code: 1, stderr: /not using the state/ })
    }
  })

  await t.test('has its member selected by its own data directory too', async t => {
    t.match(await lockkeeper('member', 'sync', dataDirFlag), { code: 0, stdout: /^The certificate of \S+ is valid/ })
    t.match(await lockkeeper('leave', dataDirFlag, '--name=other'), { code: 1, stderr: /no member was started/ })
  })

  await t.test('does not stop another cluster if its own is full, or fills up during the prompt', async t => {
    const { endpoints: [endpoint = ''], ca = '', cert = '', key = '' } = (await readServerFile(node.dataDir))!.etcd
    const { maintenance } = createRawClient(t, endpoint, { ca, cert, key }).client
    const { header } = await maintenance.status()
    const fence = ['fence', 'abc', '--host=127.0.0.1', dataDirFlag]
    const late = await answerPrompt(commandLine(fence), '[y/N]', async () => {
      await maintenance.alarm({ action: 'Activate', alarm: 'Nospace', memberID: header.member_id })
      return 'y\n'
    })
    t.match(late.output, /refusing to fence: .*NOSPACE/s)
    const refusal = await lockkeeper(...fence)
    t.match(refusal.stderr, /refusing to fence: .*NOSPACE.*lockkeeper status/s)
    t.not(refusal.code, 0)
  })

  await t.test('with a joiner beside it needs an option to leave', async t => {
    const env = { LOCKKEEPER_DATA_DIR: node.dataDir }
    await asJoiner(startCommand(t, ['join', '--json', await createJoinToken(other)], env)).waitForEvent('voter')
    const leave = startCommand(t, ['leave'], env)
    t.equal(await leave.exited, 2)
    t.match(leave.output(), /--data-dir \S+\/member or --data-dir \S+\/members\//)
    t.match(await lockkeeper('leave', dataDirFlag), { code: 2, stderr: /several member directories/ })
  })
})
