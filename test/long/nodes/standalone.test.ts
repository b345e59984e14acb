/** Tests a standalone cluster of three members, of which m3 has no CA keys and no server. */
import { once } from 'node:events'
import { readFile, rm } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { connect } from 'node:tls'
import t from 'tap'
import { urlPort } from '../../../src/lib/net.ts'
import type { ClientBundle } from '../../../src/member/certificates/client-bundle.ts'
import { findFreePort } from '../../../src/member/etcd/free-port.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../src/member/state/member-file.ts'
import { lifetimeMs, readValidity } from '../../../src/pki/validity.ts'
import { createRawClient } from '../../support/raw-client.ts'
import {
  createJoinToken, lockkeeper, readStatus, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import type { CommandResult } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const suite = t
const QUOTA = '4294967296'
const first = await startServer(t, { flags: ['--max-members=5', '--', `--quota-backend-bytes=${QUOTA}`] })
const secondDir = await temporaryDirectory(t)
const thirdDir = await temporaryDirectory(t)
const secondMemberDir = join(secondDir, 'members', 'm2')
const [, third] = await Promise.all([
  startVoter(t, `--data-dir=${secondMemberDir}`, '--name=m2', await createJoinToken(first)),
  startVoter(t, `--data-dir=${thirdDir}`, '--name=m3', await createJoinToken(first, '--no-ca-keys'))
])
const second = await startServer(t, { command: 'serve', dataDir: secondDir, port: await findFreePort() })

const onSecond = async (...args: string[]): Promise<CommandResult> => lockkeeper(...args, `--data-dir=${secondDir}`)
const onThird = async (...args: string[]): Promise<CommandResult> => lockkeeper(...args, `--data-dir=${thirdDir}`)

async function issueCertificate (...args: string[]): Promise<ClientBundle> {
  const { stdout } = await onSecond('cert', 'issue', ...args, `--out=${await temporaryDirectory(suite)}`, '--json')
  return JSON.parse(stdout) as ClientBundle
}

async function findDriftingMembers (setting: string): Promise<string[]> {
  const settings = JSON.parse((await onSecond('settings', 'show', '--json')).stdout) as
    Array<{ name: string, drift: { members: Array<{ name: string }> } | null }>
  const entry = settings.find(({ name }) => name === setting)
  if (entry === undefined) throw new Error(`\`settings show\` does not list ${setting}`)
  return entry.drift === null ? [] : entry.drift.members.map(({ name }) => name).sort()
}

t.test('the settings from the bootstrap reach every node', async t => {
  for (const dataDir of [secondMemberDir, thirdDir]) {
    const { runningFlags } = await readMemberFile(new MemberDir(dataDir)) ?? {}
    t.match(runningFlags, { 'quota-backend-bytes': QUOTA, 'auto-compaction-retention': '1h' })
  }
  const { admission, members } = await readStatus(second)
  t.equal(admission.policy.maxMembers, 5)
  for (const { certificateExpiresAt } of members) t.match(certificateExpiresAt, /^\d{4}-/)
})

t.test('a client can connect with an issued certificate, which requires a node with the CA keys', async t => {
  const out = `--out=${await temporaryDirectory(t)}`
  t.match(await onThird('cert', 'issue', 'app', out), { code: 1, stderr: 'etcd CA key' })
  const bundle = JSON.parse((await onSecond('cert', 'issue', 'app', out, '--json')).stdout) as ClientBundle
  t.equal(bundle.endpoints.length, 3)
  t.equal((await createRawClient(t, bundle.endpoints[0] ?? '', bundle).list(true)).length, 3)
})

t.test('a name in etcd-san reaches every member without a restart', async t => {
  const { ca, cert, key, endpoints } = await issueCertificate('app')
  t.equal((await onThird('settings', 'set', 'etcd-san=*.example.com')).code, 2)
  t.equal((await onThird('settings', 'set', 'etcd-san=etcd.example.com,192.0.2.1')).code, 0)
  const tls = { ca: await readFile(ca), cert: await readFile(cert), key: await readFile(key) }
  for (const endpoint of endpoints) {
    const options = { ...tls, host: '127.0.0.1', port: urlPort(endpoint), servername: 'etcd.example.com' }
    await t.resolves(until(`${endpoint} has the name`, async () => {
      const socket = connect(options)
      await once(socket, 'secureConnect').finally(() => socket.destroy())
      return true
    }))
  }
})

t.test('with authentication enabled, Lockkeeper keeps working and a client stays confined', async t => {
  const root = await issueCertificate('root')
  const app = await issueCertificate('app', '--no-common-name')
  const { client } = createRawClient(t, root.endpoints[0] ?? '', root)
  await client.auth.userAdd({ name: 'root', password: 'secret' })
  await client.auth.userGrantRole({ user: 'root', role: 'root' })
  await (await client.role('app').create()).grant({ permission: 'Readwrite', range: client.range({ prefix: '/app/' }) })
  await (await client.user('app').create('password')).addRole('app')
  await client.auth.authEnable()
  t.teardown(async () => client.auth.authDisable())

  for (const run of [onSecond, onThird]) {
    for (const args of [['status'], ['doctor'], ['backup', join(await temporaryDirectory(t), 'backup.tgz')]]) {
      t.has(await run(...args), { code: 0 }, args.join(' '))
    }
  }
  const joinerDir = `--data-dir=${await temporaryDirectory(t)}`
  await startVoter(t, joinerDir, '--name=m4', await createJoinToken(second))
  t.has(await lockkeeper('leave', joinerDir), { code: 0 })

  // These requests have no Accept header, so etcd would fall back to the identity of its gateway.
  const tls = { ca: await readFile(app.ca), cert: await readFile(app.cert), key: await readFile(app.key) }
  for (const endpoint of app.endpoints) {
    const post = async (path: string, body: object, authorization?: string): Promise<string> => {
      const request = https.request(`${endpoint}/v3/${path}`, { ...tls, method: 'POST', agent: false })
      if (authorization !== undefined) request.setHeader('authorization', authorization)
      const [response] = await once(request.end(JSON.stringify(body)), 'response') as [IncomingMessage]
      return text(response)
    }
    const login = await post('auth/authenticate', { name: 'app', password: 'password' })
    const { token } = JSON.parse(login) as { token: string }
    t.match(await post('kv/put', { key: btoa('/app/k') }, token), '"revision"')
    t.match(await post('kv/put', { key: btoa('/lockkeeper/settings') }, token), 'permission denied')
    t.match(await post('kv/put', { key: btoa('/lockkeeper/settings') }), /permission denied|user name is empty/)
  }
  const { peerUrl = '' } = await readMemberFile(new MemberDir(thirdDir)) ?? {}
  await t.rejects(once(https.get(`${peerUrl}/members`, tls), 'response'), 'the peer port rejects a client')
})

t.test('a changed etcd flag is reported as drift until each member has restarted', async t => {
  t.equal((await onThird('settings', 'set', 'heartbeat-interval=900')).code, 2)
  t.equal((await onSecond('settings', 'set', 'max-request-bytes=2097152', 'max-members=3')).code, 0)
  await second.waitForLog({ event: 'settings-applied' }, /"max-members":"3"/)
  t.same(await findDriftingMembers('max-request-bytes'), ['lockkeeper', 'm2', 'm3'])
  t.equal((await onSecond('doctor')).code, 1)

  await third.stop()
  await startVoter(suite, `--data-dir=${thirdDir}`)
  t.same(await findDriftingMembers('max-request-bytes'), ['lockkeeper', 'm2'])
})

t.test('after the first node is lost, a member without CA keys renews through a server it has learned of', async t => {
  await rm(join(thirdDir, 'pki', 'etcd.key'))
  t.match(await onThird('member', 'sync'), { code: 0 }, 'a sync replaces a deleted key, and then uses it')
  await first.stop('SIGKILL')
  await rm(first.dataDir, { recursive: true, maxRetries: 10 })
  await until('the cluster has a leader', async () => (await onThird('settings', 'set', 'cert-ttl=2h')).code === 0)
  await until('the certificate has the new lifetime', async () => {
    await onThird('member', 'sync')
    return lifetimeMs(readValidity(await readFile(join(thirdDir, 'pki', 'etcd.crt')))) === 2 * 3_600_000
  })
  t.equal((await onThird('member', 'remove', '--yes', 'lockkeeper')).code, 0)
})
