/** An etcd client changes the peer URLs of real members. */
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import t from 'tap'
import type { Test } from 'tap'
import type { DryRunResponse } from '../../src/api/schemas/schemas.ts'
import { hexId, memberId } from '../../src/lib/etcd.ts'
import { urlPort } from '../../src/lib/net.ts'
import { MemberDir } from '../../src/member/state/directory.ts'
import { readEnvFile } from '../../src/member/state/env-file.ts'
import { readLocalMember } from '../../src/member/storage/local-member.ts'
import { startCluster } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { writeMemberFile } from '../support/member-file.ts'
import { createRawClient } from '../support/raw-client.ts'
import {
  createBearerToken, lockkeeper, MEMBERS_PATH, runJoin, startServer, temporaryDirectory
} from '../support/server.ts'
import { until } from '../support/until.ts'

const SUFFIX = '?\u2028ETCD_FORCE_NEW_CLUSTER=true\u2028$(reboot),x=http://other:1'

t.test('no joiner is given an unsafe peer URL, and its member can be corrected or removed', async t => {
  const { first, members: [, , third] } = await startCluster(t, { size: 3 })
  const { client, list } = createRawClient(t, first.clientUrl)
  const { peerUrl, name } = third!
  const { id } = (await list()).find(member => member.name === name)!
  const endpoints = `--etcd-endpoints=${first.clientUrl}`
  const server = await startServer(t, { flags: [endpoints, '--hold=0s'] })
  const token = await createBearerToken(server)
  const body = { node: 'n', peerAddress: await freeUrl() }
  const requestJoin = async () => server.request('POST', MEMBERS_PATH, token, body)
  const awaitGrant = async () => until('the join succeeds', async () => (await requestJoin()).status === 200)
  const makeUnsafe = async () => client.cluster.memberUpdate({ ID: id, peerURLs: [peerUrl, peerUrl + SUFFIX] })
  const remedy = `etcdctl member update ${hexId(memberId(id))}`

  await makeUnsafe()
  const dryRun = await until('the server has seen the URL', async () => {
    const { text } = await server.request('POST', `${MEMBERS_PATH}/dry-run`, token, body)
    return text.includes('UnsafePeerURL') ? JSON.parse(text) as DryRunResponse : undefined
  })
  t.notMatch(JSON.stringify(dryRun), 'reboot')
  t.match(await requestJoin(), { status: 503, text: remedy }, 'a new joiner')
  t.match(await lockkeeper('status', endpoints), { stdout: new RegExp(`\\[UnsafePeerURL\\].*${name}.*${remedy}`) })

  await client.cluster.memberUpdate({ ID: id, peerURLs: [peerUrl] })
  await awaitGrant()
  await makeUnsafe()
  t.match(await requestJoin(), { status: 503, text: remedy }, 'a repeated request')

  t.match(await lockkeeper('member', 'remove', 'n', '--yes', endpoints), { code: 0 })
  t.match(await lockkeeper('member', 'remove', name, '--yes', endpoints), { code: 0 })
  await t.resolves(awaitGrant())
})

t.test('a member\'s own URLs are read from its data only if they are safe in a flag', async t => {
  const { first } = await startCluster(t, { size: 1 })
  const { client, list } = createRawClient(t, first.clientUrl)
  const unsafeUrls = [`${first.peerUrl}#,http://0.0.0.0:1`, 'http://[fe80::1%25eth0]:1', 'http://a:99999']
  await client.cluster.memberUpdate({ ID: (await list())[0]!.id, peerURLs: [...unsafeUrls, 'http://plain:1'] })
  await first.stop()
  t.same((await readLocalMember(first.dataDir))?.peerUrls, ['http://plain:1'])
})

/** Stops a member of a new cluster after `listUrls` has replaced its peer URLs. Returns the flags that adopt it. */
async function prepareAdoption (t: Test, listUrls: (ownUrl: string) => string[]) {
  const { members: [, , third] } = await startCluster(t, { size: 3 })
  const { peerUrl, name, dataDir, clientUrl } = third!
  const { client, list } = createRawClient(t, clientUrl)
  const { id } = (await list()).find(member => member.name === name)!
  await client.cluster.memberUpdate({ ID: id, peerURLs: listUrls(peerUrl) })
  await third!.stop()
  const envFile = join(await temporaryDirectory(t), 'etcd.env')
  return { peerUrl, envFile, flags: [`--data-dir=${dataDir}`, `--etcd-env-file=${envFile}`, `--peer-url=${peerUrl}`] }
}

t.test('data that lists only an unsafe peer URL is not adopted, because it could be another host\'s', async t => {
  const { flags } = await prepareAdoption(t, ownUrl => [`${ownUrl}?x`])
  t.match(await runJoin(...flags), { errorCode: 'DataUnidentified' })
})

t.test('an adopted member runs at its --peer-url, even if another is listed first', async t => {
  const { peerUrl, envFile, flags } = await prepareAdoption(t, ownUrl => ['http://0.0.0.0:1', ownUrl])
  t.match(await runJoin(...flags), { code: 0 })
  t.equal((await readEnvFile(envFile))?.get('listen-peer-urls'), peerUrl)
})

t.test('a sync does not publish a move that the operator has withdrawn meanwhile', async t => {
  const { first } = await startCluster(t, { size: 1 })
  const { client, list } = createRawClient(t, first.clientUrl)
  const memberDir = new MemberDir(await temporaryDirectory(t))
  const { peerUrl, clientUrl } = first
  const { header } = await client.cluster.memberList({})
  const ids = { memberId: hexId(memberId(header.member_id)), clusterId: hexId(memberId(header.cluster_id)) }
  // The sync connects only after it has read the state file.
  const proxy = createServer(socket => {
    void writeMemberFile(memberDir, settled).then(() => {
      pipeline(socket, connect(urlPort(clientUrl), '127.0.0.1'), socket, () => undefined)
    })
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => { proxy.close() })
  const etcd = { endpoint: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}` }
  const settled = { node: first.name, phase: 'joined', ...ids, peerUrl, clientUrl, etcd } as const
  await writeMemberFile(memberDir, { ...settled, peerUrl: await freeUrl(), previousPeerUrl: peerUrl })

  t.match(await lockkeeper('member', 'sync', `--data-dir=${memberDir.path}`), { code: 0 })
  t.same((await list())[0]?.peerUrls, [peerUrl])
})
