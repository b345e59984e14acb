/** Tests a server and a joiner against real clusters that another tool runs. test/long/attached has the whole table. */
import { generateKeyPairSync } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../src/pki/certificates.ts'
import { writePair } from '../../src/pki/files.ts'
import { startCluster, startMember } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { createRawClient } from '../support/raw-client.ts'
import {
  createBearerToken, createJoinToken, lockkeeper, MEMBERS_PATH, runJoin, sendRequest, startServer, startVoter,
  temporaryDirectory
} from '../support/server.ts'
import { until } from '../support/until.ts'

/** Starts a member that requires client certificates. `access` has the flags with which a server reaches it. */
async function startTlsMember (t: Test, peerScheme: 'http' | 'https') {
  const pkiDir = await temporaryDirectory(t)
  const tls = { ca: join(pkiDir, 'ca.crt'), cert: join(pkiDir, 'etcd.crt'), key: join(pkiDir, 'etcd.key') }
  const ca = await createCa('their-ca')
  await writePair({ cert: tls.ca, key: join(pkiDir, 'ca.key') }, ca)
  await writePair(tls, await issueCertificate(ca, { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] }))
  const theirs = await startMember(t, { name: 'theirs', tls, peerUrl: await freeUrl(peerScheme) })
  await theirs.ready()
  const credentials = [`--etcd-ca=${tls.ca}`, `--etcd-cert=${tls.cert}`, `--etcd-key=${tls.key}`]
  return { theirs, pkiDir, ca, tls, access: [`--etcd-endpoints=${theirs.clientUrl}`, ...credentials] }
}

t.test('a server without the CA key asks for --cert-dir only if etcd uses TLS', async t => {
  async function readBanner (flags: readonly string[]): Promise<string> {
    const server = await startServer(t, { flags })
    return server.waitFor('the banner', () => server.stdout().includes('token create') ? server.stdout() : undefined)
  }
  const { first } = await startCluster(t, { size: 1 })
  t.notMatch(await readBanner([`--etcd-endpoints=${first.clientUrl}`]), /--cert-dir/)
  const { access } = await startTlsMember(t, 'https')
  t.match(await readBanner(access), /--cert-dir/)
})

t.test('a failed connection to etcd names its cause', async t => {
  const { theirs, pkiDir, ca, tls, access } = await startTlsMember(t, 'https')
  const caKey = join(pkiDir, 'ca.key')
  const rsaKey = join(pkiDir, 'rsa.key')
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 })
  await writeFile(rsaKey, privateKey.export({ type: 'pkcs8', format: 'pem' }))
  async function startWithNames (name: string, names: string[]): Promise<string> {
    const files = { ca: tls.ca, cert: join(pkiDir, `${name}.crt`), key: join(pkiDir, `${name}.key`) }
    await writePair(files, await issueCertificate(ca, { ...MEMBER_PROFILE, names }))
    const member = await startMember(t, { name, tls: files })
    await member.ready()
    return member.clientUrl
  }
  const manyNames = Array.from({ length: 20 }, (_, index) => `etcd-${index}.example`)
  const namedUrl = await startWithNames('named', ['192.0.2.1', ...manyNames])
  const unnamedUrl = await startWithNames('unnamed', [])

  const mismatch = `${tls.cert} and ${caKey}: the key does not match`
  const cases = {
    'a peer port': [`--etcd-endpoints=${theirs.peerUrl}`, 'not its peer port'],
    'another certificate\'s key': [`--etcd-key=${caKey}`, mismatch],
    'a key of another type': [`--etcd-key=${rsaKey}`, `${rsaKey}: the key does not match`],
    'a certificate for other names': [`--etcd-endpoints=${namedUrl}`, /: 192\.0\.2\.1, etcd-0\.example, .* and 1 more/],
    'a certificate without names': [`--etcd-endpoints=${unnamedUrl}`, 'so reissue it']
  } as const
  for (const [name, [wrongFlag, cause]] of Object.entries(cases)) {
    const otherFlags = access.filter(flag => !flag.startsWith(wrongFlag.split('=')[0]!))
    // On a busy machine, the call may time out before the connection fails.
    const output = await until(`${name} fails without a timeout`, async () => {
      const { stdout, stderr } = await lockkeeper('status', ...otherFlags, wrongFlag)
      return !stdout.includes('no response within') && stdout + stderr
    })
    t.match(output, cause, name)
  }
  t.match(await lockkeeper('serve', ...access, `--etcd-peer-cert=${tls.cert}`, `--etcd-peer-key=${caKey}`,
    `--data-dir=${await temporaryDirectory(t)}`), { code: 2, stderr: mismatch }, 'another peer certificate\'s key')
})

t.test('a sole member whose peer URL has an outdated scheme is reported, and no joiner is admitted', async t => {
  const { theirs, pkiDir, tls, access } = await startTlsMember(t, 'https')
  const { client, list } = createRawClient(t, theirs.clientUrl, tls)
  const { id } = (await list())[0]!
  await client.cluster.memberUpdate({ ID: id, peerURLs: [theirs.peerUrl.replace('https:', 'http:')] })
  t.match(await lockkeeper('doctor', ...access), { code: 1, stdout: /PeerUrlUnreachable.*etcdctl member update/s })

  const server = await startServer(t, { flags: [...access, `--pki-dir=${pkiDir}`] })
  const args = ['--check', '--name=ours', `--data-dir=${await temporaryDirectory(t)}`, await createJoinToken(server)]
  t.match(await runJoin(...args, '--', `--listen-client-urls=${await freeUrl('https')}`),
    { errorCode: 'PeerUnreachable', stderr: /port is open.*etcdctl member update/ })
})

t.test('a member joins a cluster with plain peers only if it also requires client certificates', async t => {
  const { theirs, pkiDir, ca, tls, access } = await startTlsMember(t, 'http')
  const server = await startServer(t, { flags: [...access, `--pki-dir=${pkiDir}`] })
  const args = ['--name=ours', `--data-dir=${await temporaryDirectory(t)}`, await createJoinToken(server)]

  t.match(await runJoin(...args),
    { code: 2, errorCode: 'ClientTermsDiffer', stderr: /append: -- --listen-client-urls=https:..127.0.0.1:\d+\n/ })
  t.equal((await createRawClient(t, theirs.clientUrl, tls).list()).length, 1)

  // The printed port may be 2379, which a concurrent test can take.
  const clientUrl = await freeUrl('https')
  await startVoter(t, ...args, '--', `--listen-client-urls=${clientUrl}`)
  t.equal((await createRawClient(t, clientUrl, tls).list()).length, 2)
  await t.rejects(sendRequest(`${clientUrl}/version`, { ca: ca.cert }), 'a client without a certificate is rejected')
})

t.test('a new member accepts transactions as large as the other members do', async t => {
  const { first } = await startCluster(t, { extraArgs: ['--max-txn-ops=1024'] })
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const clientUrl = await freeUrl()
  const args = ['--name=ours', `--data-dir=${await temporaryDirectory(t)}`, await createJoinToken(server)]
  await startVoter(t, ...args, '--', `--listen-client-urls=${clientUrl}`)

  const success = Array.from({ length: 200 }, (_, index) => ({ request_range: { key: Buffer.from(`key-${index}`) } }))
  const { responses } = await createRawClient(t, clientUrl).client.kv.txn({ success })
  t.equal(responses.length, 200)
})

t.test('endpoints of different clusters block admission, and fail `status`, `doctor` and `backup`', async t => {
  const { first, members, endpoints } = await startCluster(t, { size: 3 })
  const server = await startServer(t, { flags: [`--etcd-endpoints=${endpoints.join()}`] })
  const token = await createBearerToken(server)
  const body = { node: 'new', peerAddress: await freeUrl() }
  await first.kill9()
  const reinstalled = await startMember(t, {
    name: first.name, clientUrl: first.clientUrl, extraArgs: ['--initial-cluster-token=other']
  })
  await reinstalled.ready()

  const detail = new RegExp(endpoints.map(url => `${url} is in cluster [0-9a-f]+`).join(', '))
  await server.waitForLog({ reason: 'EndpointsDisagree' }, detail)
  t.match(await server.request('POST', MEMBERS_PATH, token, body), { status: 503, text: /different clusters/ })
  for (const command of ['status', 'doctor']) {
    // An endpoint that misses its timeout on a busy machine is silent, and does not disagree.
    const { code } = await until(`${command} reports the disagreement`, async () => {
      const result = await lockkeeper(command, '--json', `--data-dir=${server.dataDir}`)
      return /"code": ?"EndpointsDisagree"/.test(result.stdout) && result
    })
    t.equal(code, 1, command)
  }
  t.equal((await createRawClient(t, reinstalled.clientUrl).list()).length, 1)
  const backup = await until('backup reports the disagreement', async () => {
    const result = await lockkeeper('backup', join(server.dataDir, 'backup.tar.gz'), `--data-dir=${server.dataDir}`)
    return result.stderr.includes('different clusters') && result
  })
  t.equal(backup.code, 1, 'backup')

  const silentUrl = await freeUrl()
  t.match(await lockkeeper('doctor', `--etcd-endpoints=${reinstalled.clientUrl},${silentUrl}`),
    { stdout: new RegExp(`WARNING  .CheckIncomplete. These endpoints return no status.*: ${silentUrl}`) })

  await reinstalled.kill9()
  await until('the remaining endpoints are used', async () => (await server.request('GET', '/readyz')).status === 200)
  t.equal((await createRawClient(t, members[1]!.clientUrl).list()).length, 3)
})

t.test('reports the removal of the only endpoint as a success, and then that no server is left', async t => {
  const { first, members } = await startCluster(t, { size: 3 })
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  t.match(await lockkeeper('member', 'remove', first.name, '--yes', `--data-dir=${server.dataDir}`),
    { code: 0, stdout: /^removed m1/, stderr: /no longer available/ })

  const status = async () => lockkeeper('status', `--etcd-endpoints=${members[1]!.clientUrl}`)
  const { stdout } = await until('the server\'s registration has expired', async () => {
    const result = await status()
    return result.stdout.includes('Admission: closed; no server') && result
  })
  t.match(stdout, /^2 voters/)
})

t.test('reports the remaining voters after removing a leader whose client port is out of reach', async t => {
  const { first, members } = await startCluster(t, { size: 3, advertiseSameClientUrl: true })
  const { client, list } = createRawClient(t, first.clientUrl)
  const leader = await until('another member leads', async () => {
    const { leader: leaderId } = await client.maintenance.status()
    const others = (await list()).filter(({ name }) => name !== first.name)
    const found = others.find(({ id }) => id === leaderId)
    if (found === undefined) await client.maintenance.moveLeader({ targetID: others[0]!.id })
    return found
  })
  const result = await lockkeeper('member', 'remove', leader.name, '--yes', `--etcd-endpoints=${first.clientUrl}`)
  t.match(result, { code: 0, stdout: /failure tolerance/i })
  t.notMatch(result.stderr, 'warning')
  t.equal((await list(true)).length, members.length - 1)
})

t.test('the last of two voters has applied a write after the removal when a command returns', async t => {
  const { first, members } = await startCluster(t, { size: 2 })
  const { client } = createRawClient(t, first.clientUrl)
  const readLock = async (): Promise<string | null> => client.get('/lockkeeper/lock').string()
  const second = members[1]!

  // Each command has only the removed member as its endpoint, so its lock has to expire.
  t.has(await lockkeeper('member', 'remove', second.name, '--yes', `--etcd-endpoints=${second.clientUrl}`), { code: 0 })
  t.equal(await readLock(), null, 'member remove')

  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
  await startVoter(t, dataDirFlag, '--name=ours', await createJoinToken(server))
  t.has(await lockkeeper('leave', dataDirFlag), { code: 0 })
  t.equal(await readLock(), null, 'leave')
})
