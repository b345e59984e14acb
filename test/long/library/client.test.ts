/** Tests `lockkeeper/client` against real etcd, through the plugin and through Lockkeeper's own server. */
import { existsSync, readFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import fastify from 'fastify'
import type { FastifyReply, FastifyRequest } from 'fastify'
import t from 'tap'
import type { Test } from 'tap'
import { MembershipError, requestMembership } from '../../../src/client.ts'
import type { Member, MembershipOptions, Wait } from '../../../src/client.ts'
import { joinApi } from '../../../src/fastify.ts'
import { readValidity } from '../../../src/pki/validity.ts'
import { freeUrl } from '../../support/free-url.ts'
import {
  createJoinToken, lockkeeper, readStatus, startProcess, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import type { Command } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { startTlsCluster } from './fixtures.ts'

const TOKEN = 'the-application\'s.own.token'

type Options = MembershipOptions & { readonly dataDir: string }
type Fault = (request: FastifyRequest, reply: FastifyReply) => unknown

async function startEtcd (t: Test, { etcdBinary, etcdArgs }: Member): Promise<Command> {
  return startProcess(t, [etcdBinary, ...etcdArgs], {}, 'SIGKILL')
}

/** Starts a cluster and the plugin. `faults.before` and `faults.after` stand in for a proxy. */
async function setUp (t: Test, { usesTokens = false } = {}) {
  const cluster = await startTlsCluster(t)
  const { api, tls, endpoints, pkiDir, raw } = cluster
  const app = fastify({ https: { cert: readFileSync(api.cert), key: readFileSync(api.key) } })
  t.teardown(async () => app.close())
  const faults: { before?: Fault | undefined, after?: Fault | undefined } = {}
  app.addHook('onRequest', async (request, reply) => faults.before?.(request, reply))
  app.addHook('onSend', async (request, reply) => { faults.after?.(request, reply) })
  await app.register(joinApi, {
    prefix: '/etcd',
    etcd: { endpoints, ca: readFileSync(tls.ca), cert: readFileSync(tls.cert, 'utf8'), key: tls.key },
    pkiDir,
    authenticate: usesTokens
      ? undefined
      : ({ headers }) => headers.authorization === `Bearer ${TOKEN}` ? { id: 1, role: 'controller' } : undefined
  })
  const server = { url: `${await app.listen({ host: '127.0.0.1', port: 0 })}/etcd`, ca: api.ca }
  const describe = async (name: string): Promise<Options> => ({
    token: TOKEN, server, name, peerUrl: await freeUrl('https'), dataDir: await temporaryDirectory(t), onWarning () {}
  })
  return { ...cluster, app, server, faults, describe, countMembers: async () => (await raw.list(true)).length }
}

const isJoin = ({ url }: FastifyRequest): boolean => url.endsWith('/members')

t.test('refusals and bad options are typed errors, and leave nothing behind', async t => {
  const { describe, server, tls, faults } = await setUp(t)
  const options = await describe('a')
  const invalid = (message: RegExp) => ({ code: 'InvalidUsage', message })
  for (const [change, expected] of [
    [{ token: 'wrong' }, { code: 'Unauthorized', reason: 'Unauthorized', status: 401 }],
    [{ name: 'm1' }, { code: 'NameInUse', reason: 'NameInUse', status: 409 }],
    [{ server: { ...server, url: `${server.url}/nowhere` } }, { code: 'Refused', reason: undefined, status: 404 }],
    [{ server: { ...server, ca: tls.ca } }, { code: 'ServerUntrusted' }],
    [{ server: { ...server, url: 'http://127.0.0.1:1' } }, invalid(/server\.url/)],
    [{ server: undefined }, { code: 'TokenMalformed' }],
    [{ token: undefined }, { code: 'TokenMissing' }],
    [{ peerUrl: '127.0.0.1' }, invalid(/peerUrl/)],
    [{ name: '../a', dataDir: undefined }, invalid(/name/)],
    [{ timeoutMs: NaN }, invalid(/timeoutMs/)],
    [{ peerURL: '' }, invalid(/unknown option peerURL/)],
    [{ etcdFlags: ['--force-new-cluster'] }, { code: 'EtcdFlagForbidden' }],
    [{ etcdFlags: ['--quota-backend-bytes=1000000'] }, { code: 'SettingMismatch' }]
  ] as const) {
    const error = await requestMembership({ ...options, ...change }).catch((error: unknown) => error)
    t.ok(error instanceof MembershipError)
    t.match(error, expected, JSON.stringify(change))
  }
  faults.before = async (_request, reply) => reply.status(502).type('text/html').send('<h1>Bad Gateway</h1>')
  await t.rejects(requestMembership({ ...options, timeoutMs: 1_000 }), { code: 'Timeout', message: /timeoutMs.*502/ })
})

t.test('survives a proxy\'s error and a lost response, restarts without a server, and replaces lost data', async t => {
  const { describe, faults, countMembers, raw } = await setUp(t)
  const waits: Wait[] = []
  const options = { ...await describe('a'), onWait: (wait: Wait) => waits.push(wait) }
  faults.before = async (request, reply) => {
    if (!isJoin(request)) return
    faults.before = undefined
    return reply.status(502).type('text/html').send('<h1>Bad Gateway</h1>')
  }
  faults.after = (request, { statusCode }) => {
    if (!isJoin(request) || statusCode !== 200) return
    faults.after = undefined
    request.socket.destroy()
  }
  const member = await requestMembership(options)
  t.match(waits, [{ reason: 'UnexpectedResponse', detail: /HTTP 502/ }])
  t.ok(waits.some(({ reason }) => reason === 'ServerUnreachable'))
  t.ok(member.etcdArgs.includes('--initial-cluster-state=existing'))
  t.equal(await countMembers(), 2)
  let etcd = await startEtcd(t, member)
  await member.waitUntilVoter()
  t.match((await raw.list(true)).find(({ name }) => name === 'a'), { isLearner: false })

  await etcd.stop()
  faults.before = request => request.socket.destroy()
  const warnings: string[] = []
  const onWarning = (message: string): number => warnings.push(message)
  const peerUrl = await freeUrl('https')
  const restarted = await requestMembership({ ...options, token: undefined, peerUrl, onWarning })
  t.match(warnings.join(), /ignoring `peerUrl`/)
  t.equal(restarted.memberId, member.memberId)
  t.ok(restarted.etcdArgs.includes('--initial-cluster-state=existing'))
  etcd = await startEtcd(t, restarted)
  await restarted.waitUntilVoter()

  faults.before = undefined
  const third = await requestMembership(await describe('b'))
  await startEtcd(t, third)
  await third.waitUntilVoter()
  await etcd.stop('SIGKILL')
  await rm(join(options.dataDir, 'etcd'), { recursive: true })
  const replaced = await requestMembership(options)
  t.not(replaced.memberId, member.memberId)
  await startEtcd(t, replaced)
  await replaced.waitUntilVoter()
  t.equal(await countMembers(), 3)
})

t.test('an abort at any stage leaves no member, and the same directory can join afterward', async t => {
  const { describe, faults, countMembers } = await setUp(t)
  const options = await describe('a')
  const reason = new Error('enough')
  async function abortAt (name: string, run: (signal: AbortSignal, abort: () => void) => Promise<unknown>) {
    const controller = new AbortController()
    const error = await run(controller.signal, () => { controller.abort(reason) }).catch((error: unknown) => error)
    faults.before = faults.after = undefined
    t.equal(error, reason, name)
    t.equal(await countMembers(), 1, `${name}: no member is left`)
  }

  await abortAt('before the call', async (signal, abort) => {
    abort()
    return requestMembership({ ...options, signal })
  })
  for (const path of ['/dry-run', '/members', '/certificates']) {
    await abortAt(`during ${path}`, async (signal, abort) => {
      faults.after = ({ url }, { statusCode }) => { if (url.endsWith(path) && statusCode === 200) abort() }
      return requestMembership({ ...options, signal })
    })
  }
  await abortAt('before etcd starts, while another is queued', async (signal, abort) => {
    const member = await requestMembership({ ...options, signal })
    const queued = new AbortController()
    const onWait = ({ position }: Wait): void => { if (position === 0) queued.abort() }
    const other = requestMembership({ ...await describe('b'), signal: queued.signal, onWait })
    await t.rejects(other, { name: 'AbortError' })
    abort()
    return member.waitUntilVoter()
  })
  await abortAt('while etcd is a learner', async (signal, abort) => {
    const member = await requestMembership({ ...options, signal })
    // The server promotes no learner that it cannot reach at its peer URL.
    await startEtcd(t, { ...member, etcdArgs: [...member.etcdArgs, `--listen-peer-urls=${await freeUrl('https')}`] })
    await until('etcd has a WAL', () => existsSync(join(options.dataDir, 'etcd', 'member', 'wal')))
    abort()
    return member.waitUntilVoter()
  })

  const controller = new AbortController()
  const member = await requestMembership({ ...options, signal: controller.signal, timeoutMs: 10_000 })
  await t.rejects(member.waitUntilVoter(), { name: 'MembershipError', code: 'Timeout' }, 'without an etcd')
  await startEtcd(t, member)
  await until('a is a voter', async () => member.waitUntilVoter().then(() => true))
  controller.abort()
  t.equal(await countMembers(), 2, 'a voter stays')
})

t.test('with the default tokens, the client and `lockkeeper join` join, and certificates are renewed', async t => {
  const { describe, flags, server, countMembers } = await setUp(t, { usesTokens: true })
  await lockkeeper('settings', 'set', 'cert-ttl=1m', ...flags)
  const created = await lockkeeper('token', 'create', ...flags, `--external-url=${server.url}`, `--api-ca=${server.ca}`)
  const token = created.stdout
  const { name, peerUrl, dataDir } = await describe('a')
  const controller = new AbortController()
  const member = await requestMembership({ token, name, peerUrl, dataDir, signal: controller.signal, onWarning () {} })
  await startEtcd(t, member)
  await member.waitUntilVoter()
  controller.abort()
  const readExpiries = (): number[] =>
    ['etcd.crt', 'server.crt'].map(file => readValidity(readFileSync(join(dataDir, 'pki', file))).notAfterMs)
  const firstExpiryMs = Math.max(...readExpiries())

  await startVoter(t, token.trim(), '--name=b', `--data-dir=${await temporaryDirectory(t)}`)
  t.equal(await countMembers(), 3)
  await until('both certificates are renewed', () => Math.min(...readExpiries()) > firstExpiryMs)
  t.ok(Date.now() < firstExpiryMs, 'before they expired')
})

t.test('joins a standalone cluster through its own server', async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const dataDir = await temporaryDirectory(t)
  const member = await requestMembership({ token, name: 'a', peerUrl: await freeUrl('https'), dataDir })
  await startEtcd(t, member)
  await member.waitUntilVoter()
  t.match((await readStatus(server)).members.find(({ name }) => name === 'a'), { id: member.memberId, role: 'voter' })
})
