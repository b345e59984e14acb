/** Tests `lockkeeper/client` against real etcd, through the plugin and through Lockkeeper's own server. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { FastifyRequest } from 'fastify'
import t from 'tap'
import type { Test } from 'tap'
import { MembershipError, requestMembership, runMember } from '../../../src/client.ts'
import type { Member, Wait } from '../../../src/client.ts'
import { readValidity } from '../../../src/pki/validity.ts'
import { freeUrl } from '../../support/free-url.ts'
import {
  createJoinToken, lockkeeper, readStatus, startProcess, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import type { Command } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { setUp, TOKEN } from './client-fixtures.ts'

async function startEtcd (t: Test, { etcdBinary, etcdArgs }: Member): Promise<Command> {
  return startProcess(t, [etcdBinary, ...etcdArgs], {}, 'SIGKILL')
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
    [{ server: { urls: [], ca: server.ca } }, invalid(/server\.urls/)],
    [{ server: { ...server, urls: [server.url] } }, invalid(/either url or urls/)],
    [{ token: () => 'wrong' }, { code: 'Unauthorized', status: 401 }],
    [{ token: () => 'two words' }, { code: 'TokenMalformed' }],
    [{ token: () => undefined }, { code: 'TokenMissing' }],
    [{ onEtcdLog () {} }, invalid(/unknown option onEtcdLog/)],
    [{ etcdFlags: ['--name=b'] }, { code: 'EtcdFlagForbidden', message: /it is a lockkeeper option/ }],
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
  await t.rejects(requestMembership({ ...options, timeoutMs: 1_000 }), { code: 'Timeout', message: /--timeout.*502/ })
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
  t.match(warnings.join(), /ignoring --peer-url/)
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
  await t.resolves(member.waitUntilVoter(), 'and the program is told so')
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

t.test('rejects while the member\'s etcd runs, and once the member is removed, without a token', async t => {
  const { describe, raw, flags } = await setUp(t)
  const options = await describe('a')
  const member = await requestMembership(options)
  const etcd = await startEtcd(t, member)
  await member.waitUntilVoter()
  await t.rejects(requestMembership(options), { name: 'MembershipError', code: 'MemberRunning' })

  const other = await runMember({ ...await describe('b'), onEtcdLog () {} })
  t.teardown(other.stop)
  // Only its peers know of a removal while it is down.
  await etcd.stop()
  await until('a is removed', async () => (await lockkeeper('member', 'remove', 'a', '--yes', ...flags)).code === 0)
  t.equal((await raw.list(true)).length, 2)
  for (const token of [undefined, 'expired', TOKEN]) {
    await t.rejects(requestMembership({ ...options, token }), { name: 'MembershipError', code: 'MemberRemoved' })
  }
})

t.test('a token function is called for each request, and its failures and expired tokens are retried', async t => {
  const { describe, server, faults, tokens } = await setUp(t)
  const first = await requestMembership(await describe('a'))
  const waits: Wait[] = []
  const sent: unknown[] = []
  let calls = 0
  function token (): string {
    if (++calls === 1) throw new Error('the issuer is down')
    tokens.add(`jwt-${calls}`)
    return `jwt-${calls}`
  }
  let onHeld = (): void => undefined
  const held = new Promise<void>(resolve => { onHeld = resolve })
  faults.before = request => {
    if (request.headers.authorization?.includes('jwt') === true) sent.push(request.headers.authorization)
  }
  faults.authenticated = request => { if (isJoin(request) && request.headers['prefer'] !== 'wait=0') onHeld() }
  const statuses: number[] = []
  faults.after = (request, { statusCode }) => { if (isJoin(request)) statuses.push(statusCode) }
  const urls = [await freeUrl('https'), server.url]
  const onWait = (wait: Wait): number => waits.push(wait)
  const second = requestMembership({ ...await describe('b'), token, server: { urls, ca: server.ca }, onWait })
  await held
  tokens.clear()
  await startEtcd(t, first)
  await first.waitUntilVoter()

  await startEtcd(t, await second)
  await (await second).waitUntilVoter()
  t.match(waits[0], { reason: 'TokenUnavailable', detail: /the issuer is down/ })
  t.ok(statuses.some(status => status === 401 || status === 403), 'a token has expired while its request was held')
  t.equal(new Set(sent).size, sent.length, 'no token is sent twice')
})

t.test('joins a standalone cluster through its own server, and keeps the CA keys only if asked', async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const dataDir = await temporaryDirectory(t)
  const member = await requestMembership({ token, name: 'a', peerUrl: await freeUrl('https'), dataDir })
  await startEtcd(t, member)
  await member.waitUntilVoter()
  t.match((await readStatus(server)).members.find(({ name }) => name === 'a'), { id: member.memberId, role: 'voter' })
  const listKeys = (directory: string): string[] =>
    readdirSync(join(directory, 'pki'), { recursive: true, encoding: 'utf8' }).filter(name => name.endsWith('.key'))
  t.same(listKeys(dataDir).sort(), ['etcd.key', 'server.key'])

  const options = { name: 'b', peerUrl: await freeUrl('https'), dataDir: await temporaryDirectory(t) }
  await requestMembership({ ...options, token: async () => createJoinToken(server), keepCaKeys: true })
  t.equal(listKeys(options.dataDir).filter(name => /(ca|sa)\.key$/.test(name)).length, 3)
})
