/** Tests the joins that would fail or stop the cluster. None may get as far as a new member. */
import { spawnSync } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import type { JoinResponse } from '../../src/api/schemas/schemas.ts'
import { writePair } from '../../src/pki/files.ts'
import { findTestEtcd, startCluster, startMember } from '../support/etcd.ts'
import { newAutoTlsCertificate, newCa, newLeaf, RSA } from '../support/foreign-certificates.ts'
import type { LeafOptions } from '../support/foreign-certificates.ts'
import { freeUrl } from '../support/free-url.ts'
import { createRawClient } from '../support/raw-client.ts'
import {
  createBearerToken, createJoinToken, lockkeeper, MEMBERS_PATH, runJoin, startServer, temporaryDirectory
} from '../support/server.ts'
import type { StatusOutput } from '../support/server.ts'
import { until } from '../support/until.ts'

const { stdout, stderr } = spawnSync(await findTestEtcd(), ['--help'], { encoding: 'utf8' })

/** Returns the options of a test that needs a flag which older versions of etcd lack. */
function requiring (flag: string): { skip: string | false } {
  return { skip: !(stdout + stderr).includes(flag) && `this etcd has no ${flag}` }
}

/** Starts a member with mutual TLS, whose peer port has a key pair of its own. */
async function startTlsMember (t: Test, leafOptions: LeafOptions = {}, extraArgs: readonly string[] = []) {
  const pkiDir = await temporaryDirectory(t)
  const toFiles = (name: string) => ({ cert: join(pkiDir, `${name}.crt`), key: join(pkiDir, `${name}.key`) })
  const ca = await newCa('their-ca')
  await writePair(toFiles('ca'), ca)
  for (const name of ['client', 'peer']) await writePair(toFiles(name), await newLeaf(ca, leafOptions))
  const tls = { ca: toFiles('ca').cert, ...toFiles('client') }
  const peer = toFiles('peer')
  const peerArgs = [`--peer-cert-file=${peer.cert}`, `--peer-key-file=${peer.key}`]
  const member = await startMember(t, { name: 'theirs', tls, extraArgs: [...peerArgs, ...extraArgs] })
  await member.ready()
  const access = [
    `--etcd-endpoints=${member.clientUrl}`, `--etcd-ca=${tls.ca}`, `--etcd-cert=${tls.cert}`, `--etcd-key=${tls.key}`
  ]
  const countMembers = async (): Promise<number> => {
    const { stdout } = await lockkeeper('status', '--json', ...access)
    return (JSON.parse(stdout) as StatusOutput).members.length
  }
  return { pkiDir, ca, peer, access, countMembers }
}

t.test('the response has the flags of a member without a quota', async t => {
  const { first } = await startCluster(t, { extraArgs: ['--quota-backend-bytes=-1', '--max-txn-ops=1024'] })
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const body = { node: 'new', peerAddress: await freeUrl() }
  const token = await createBearerToken(server)
  const etcdFlags = await until('the joiner is admitted, and the flags are known', async () => {
    const { text } = await server.request('POST', MEMBERS_PATH, token, body)
    const { etcdFlags = {} } = JSON.parse(text) as JoinResponse
    return 'max-txn-ops' in etcdFlags && etcdFlags
  })
  t.hasStrict(etcdFlags, { 'quota-backend-bytes': '-1', 'max-txn-ops': '1024' })
})

const withHttpPort = requiring('--listen-client-http-urls')
t.test('the response has the flags of a local member that serves HTTP on another port', withHttpPort, async t => {
  const flags = { 'quota-backend-bytes': '8589934592', 'max-txn-ops': '1024' }
  const extraArgs = Object.entries({ ...flags, 'listen-client-http-urls': await freeUrl() })
    .map(([name, value]) => `--${name}=${value}`)
  const { first } = await startCluster(t, { extraArgs })
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const body = { node: 'new', peerAddress: await freeUrl() }
  const token = await createBearerToken(server)
  const response = await until('the joiner is admitted', async () => {
    const { status, text } = await server.request('POST', MEMBERS_PATH, token, body)
    return status === 200 && JSON.parse(text) as JoinResponse
  })
  t.hasStrict(response.etcdFlags, flags)
})

t.test('a member whose quota is below the size of the database is refused', async t => {
  const { first } = await startCluster(t)
  const { client, list } = createRawClient(t, first.clientUrl)
  await client.put('large').value('x'.repeat(1_200_000))
  await until('the value is on disk', async () => Number((await client.maintenance.status()).dbSize) > 1_200_000)
  await client.put('/lockkeeper/settings').value(JSON.stringify({ 'quota-backend-bytes': '1000000' }))
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const args = ['--name=ours', `--data-dir=${await temporaryDirectory(t)}`, await createJoinToken(server)]
  t.match(await runJoin(...args), { errorCode: 'QuotaTooSmall', stderr: /lockkeeper settings set quota-backend-bytes/ })
  t.equal((await list()).length, 1)
})

t.test('joiners wait until the leader\'s expired peer certificate is renewed', async t => {
  const { ca, peer, access, countMembers } = await startTlsMember(t)
  await writePair(peer, await newLeaf(ca, { validDays: -1 }))
  const body = { node: 'new', peerAddress: await freeUrl('https') }
  // The member rejects the second server, which presents the expired certificate itself.
  const peerAccess = [`--etcd-peer-cert=${peer.cert}`, `--etcd-peer-key=${peer.key}`]
  const servers = [await startServer(t, { flags: access }), await startServer(t, { flags: [...access, ...peerAccess] })]
  const token = await createBearerToken(servers[0]!)
  for (const server of servers) {
    await until('the server names the cause', async () => {
      const { text } = await server.request('POST', `${MEMBERS_PATH}/dry-run`, token, body)
      return text.includes('LeaderCertificateExpired')
    })
  }
  t.equal(await countMembers(), 1)

  await writePair(peer, await newLeaf(ca))
  await until('the joiner is admitted', async () => {
    return (await servers[0]!.request('POST', MEMBERS_PATH, token, body)).status === 200
  })
  t.equal(await countMembers(), 2)
})

t.test('an expired certificate of --peer-auto-tls is no finding, and blocks no join', async t => {
  const dataDir = await temporaryDirectory(t)
  const directory = join(dataDir, 'fixtures', 'peer')
  await mkdir(directory, { recursive: true, mode: 0o700 })
  const files = { cert: join(directory, 'cert.pem'), key: join(directory, 'key.pem') }
  await writePair(files, await newAutoTlsCertificate({ validDays: -1 }))
  const peerUrl = await freeUrl('https')
  const member = await startMember(t, { name: 'theirs', dataDir, peerUrl, extraArgs: ['--peer-auto-tls'] })
  await member.ready()
  const access = `--etcd-endpoints=${member.clientUrl}`
  const { stdout } = await lockkeeper('doctor', access)
  t.match(stdout, 'SingleVoter')
  t.notMatch(stdout, 'CertificateExpir')

  const server = await startServer(t, { flags: [access] })
  const token = await createBearerToken(server)
  const body = { node: 'new', peerAddress: await freeUrl('https') }
  await until('the joiner is admitted', async () => {
    return (await server.request('POST', MEMBERS_PATH, token, body)).status === 200
  })
})

const withTlsVersion = requiring('--tls-max-version')
t.test('a member with an ECDSA key is refused if the cipher suites need RSA', withTlsVersion, async t => {
  const suites = ['--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256', '--tls-max-version=TLS1.2']
  const { pkiDir, access, countMembers } = await startTlsMember(t, { algorithm: RSA }, suites)
  const server = await startServer(t, { flags: [...access, `--pki-dir=${pkiDir}`] })
  const args = ['--name=ours', `--data-dir=${await temporaryDirectory(t)}`, await createJoinToken(server)]
  t.match(await runJoin(...args, '--', ...suites), { errorCode: 'CipherSuitesUnusable', stderr: '--cert-dir' })
  t.equal(await countMembers(), 1)
})
