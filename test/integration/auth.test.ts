/** Enables etcd's authentication, as a pod does with the chart's root password, or an operator at any time. */
import { join } from 'node:path'
import t from 'tap'
import { disableAuth, enableAuth } from '../../src/cluster/bootstrap/auth.ts'
import { createEndpoint } from '../../src/etcd/client/endpoint.ts'
import type { Endpoint } from '../../src/etcd/client/endpoint.ts'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../src/pki/certificates.ts'
import { writePair, writePublic } from '../../src/pki/files.ts'
import { startMember } from '../support/etcd.ts'
import { temporaryDirectory } from '../support/server.ts'

t.test('authentication is never enabled without reporting that it was disabled', async t => {
  const directory = await temporaryDirectory(t)
  const tls = { ca: join(directory, 'ca.crt'), cert: join(directory, 'etcd.crt'), key: join(directory, 'etcd.key') }
  const ca = await createCa('etcd-ca')
  await writePublic(tls.ca, ca.cert)
  await writePair(tls, await issueCertificate(ca, { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] }))
  const member = await startMember(t, { name: 'm1', tls })
  await member.ready()
  async function apply (password: string): Promise<object> {
    let wasDisabled = false
    const { ok } = await enableAuth(member.clientUrl, ca, password, () => { wasDisabled = true })
    return { ok, wasDisabled }
  }

  t.same(await apply('first'), { ok: true, wasDisabled: true })
  t.same(await apply('first'), { ok: true, wasDisabled: false }, 'a rerun')
  t.same(await apply('second'), { ok: true, wasDisabled: false }, 'a new password')
  await disableAuth(member.clientUrl, ca)
  t.same(await apply('third'), { ok: true, wasDisabled: true }, 'a new password, just after it was disabled')
})

t.test('a client that has its password before authentication is enabled logs in afterward', async t => {
  const directory = await temporaryDirectory(t)
  const tls = { ca: join(directory, 'ca.crt'), cert: join(directory, 'etcd.crt'), key: join(directory, 'etcd.key') }
  const ca = await createCa('etcd-ca')
  await writePublic(tls.ca, ca.cert)
  await writePair(tls, await issueCertificate(ca, { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] }))
  const member = await startMember(t, { name: 'm1', tls })
  await member.ready()
  async function connect (subject: { commonName: string } | { organization: string }, login = {}): Promise<Endpoint> {
    const { cert, key } = await issueCertificate(ca, { ...subject, names: ['client'], usages: ['client'] })
    const files = { ca: Buffer.from(ca.cert), cert: Buffer.from(cert), key: Buffer.from(key) }
    const endpoint = createEndpoint(member.clientUrl, { ...files, ...login })
    t.teardown(endpoint.close)
    return endpoint
  }
  async function write (endpoint: Endpoint): Promise<string> {
    const put = { request_put: { key: Buffer.from('a'), value: Buffer.from('1') } }
    const result = await endpoint.unary('KV.Txn', { compare: [], success: [put] }, { timeoutMs: 60_000 })
    return result.ok ? 'ok' : result.failure.message
  }
  const login = { username: 'root', password: 'secret' }
  const anonymous = await connect({ organization: 'clients' })
  const withPassword = await connect({ organization: 'clients' }, login)
  const withCommonName = await connect({ commonName: 'unprivileged' }, login)
  for (const endpoint of [anonymous, withPassword, withCommonName]) t.equal(await write(endpoint), 'ok')

  t.has(await enableAuth(member.clientUrl, ca, login.password, () => undefined), { ok: true })
  t.equal(await write(withPassword), 'ok')
  t.equal(await write(withCommonName), 'ok', 'even if etcd takes its certificate for a user')
  t.match(await write(anonymous), /user name is empty|permission denied/)
})
