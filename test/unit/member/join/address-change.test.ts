import { once } from 'node:events'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import { hexId, memberId } from '../../../../src/lib/etcd.ts'
import { replaceHost } from '../../../../src/lib/net.ts'
import { parseExtraFlags } from '../../../../src/member/etcd/config.ts'
import type { JoinEvent } from '../../../../src/member/events.ts'
import { findMissingAddress, reconcileAddress, warnIfUnregistered } from '../../../../src/member/join/address-change.ts'
import type { JoinContext } from '../../../../src/member/join/context.ts'
import { createChildProcessRunner } from '../../../../src/member/join/runners/child-process.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import type { LocalMember } from '../../../../src/member/storage/local-member.ts'
import { issueCertificate, MEMBER_PROFILE } from '../../../../src/pki/certificates.ts'
import { writePair } from '../../../../src/pki/files.ts'
import { SYSTEMD_REMEDIES } from '../../../../src/platforms/systemd/platform.ts'
import { startMember } from '../../../support/etcd.ts'
import { createRawClient } from '../../../support/raw-client.ts'
import { ca, joinPlatform } from '../fixtures.ts'

/** A documentation address, which no host has. */
const MISSING = 'https://203.0.113.1:2380'
/** Nothing listens on these ports. */
const OLD = 'https://127.0.0.1:1'
const NEW = 'https://127.0.0.2:1'

async function reconcile (
  registered: string | undefined, state: Partial<AdmittedMember>, option?: string, data: Partial<LocalMember> = {}
) {
  const events: JoinEvent[] = []
  const onEvent = (event: JoinEvent): void => { events.push(event) }
  const context: JoinContext = {
    memberDir: new MemberDir(''),
    defaultName: 'm1',
    isNamed: true,
    peerUrl: option,
    token: async () => Promise.reject(new Error('no token')),
    extraFlags: parseExtraFlags([]),
    platform: joinPlatform(new MemberDir('')),
    runner: createChildProcessRunner(new MemberDir(''), onEvent),
    signal: new AbortController().signal,
    onEvent
  }
  const peerUrls = registered === undefined ? [] : [registered]
  const urls = { peerUrls, clientUrls: [], otherPeerUrls: [[MISSING]], otherClientUrls: [] }
  const stored: LocalMember = { id: 'a', clusterId: 'c', name: 'm1', ...urls, ...data }
  const member: AdmittedMember = {
    node: 'm1', phase: 'joined', memberId: 'a', clusterId: 'c', peerUrl: OLD, clientUrl: 'https://127.0.0.1:2', ...state
  }
  return { ...await reconcileAddress(context, member, stored), events }
}

t.test('a member keeps a peer URL whose address is missing', async t => {
  t.has(await reconcile(MISSING, { peerUrl: MISSING }), { peerUrl: MISSING, previousPeerUrl: undefined })
})

t.test('a missing address is not mistaken for NAT', async t => {
  t.equal((await reconcile(MISSING, { peerUrl: MISSING }, MISSING)).isBehindNat, undefined)
})

t.test('a member behind NAT can move to another public address, or to one of its own', async t => {
  const [state, other] = [{ peerUrl: MISSING, isBehindNat: true }, 'https://203.0.113.2:2380']
  t.has(await reconcile(MISSING, state, other), { peerUrl: other, isBehindNat: true })
  t.has(await reconcile(MISSING, state, 'https://m1:2380'), { peerUrl: 'https://m1:2380', isBehindNat: undefined })
})

t.test('a new --peer-url moves the member and its client URL', async t => {
  t.has(await reconcile(OLD, {}, NEW), {
    peerUrl: NEW, previousPeerUrl: OLD, clientUrl: 'https://127.0.0.2:2', events: [{ kind: 'peer-url-changed' }]
  })
})

t.test('a move survives a restart before the cluster has learned of it', async t => {
  t.has(await reconcile(OLD, await reconcile(OLD, {}, NEW), NEW), { peerUrl: NEW, previousPeerUrl: OLD })
})

t.test('without --peer-url, a member returns from a move that failed', async t => {
  const moving = await reconcile(OLD, {}, NEW)
  t.has(await reconcile(OLD, moving), { peerUrl: OLD, previousPeerUrl: undefined, movedFrom: undefined })
})

t.test('a member never takes the peer URL that an etcd client has registered for it', async t => {
  for (const registered of [NEW, 'https://127.0.0.1:3', 'http://127.0.0.1:1', 'https://other.invalid:1']) {
    t.has(await reconcile(registered, {}), { peerUrl: OLD }, registered)
    t.has(await reconcile(registered, { peerUrl: MISSING }), { peerUrl: MISSING }, 'while its address is missing')
    t.has(await reconcile(registered, {}, MISSING), { peerUrl: OLD }, 'in place of an option that cannot work')
    const correcting = await reconcile(registered, {}, OLD)
    t.has(correcting, { peerUrl: OLD, previousPeerUrl: registered }, '--peer-url corrects the registered URL')
    t.has(await reconcile(registered, correcting), { peerUrl: OLD }, 'before that correction is published')
  }
})

t.test('a member that keeps its peer URL warns if the cluster lists another', async t => {
  const message = new RegExp(`uses the peer URL ${OLD}, but the cluster lists ${NEW}.*--peer-url URL.*update a `)
  t.match((await reconcile(NEW, {})).events, [{ code: 'PeerUrlUnregistered', message }])
  t.strictSame((await reconcile(OLD, {})).events, [], 'the same URL')
  t.strictSame((await reconcile(OLD, {}, undefined, { peerUrls: [NEW, OLD] })).events, [], 'one of several')
  t.strictSame((await reconcile(undefined, {})).events, [], 'no usable URL')
  t.strictSame((await reconcile(NEW, {}, NEW)).events, [], 'with --peer-url')
})

t.test('a member is never advised to give up TLS for the URL that the cluster lists', async t => {
  const plain = 'http://127.0.0.1:1'
  const cases: Record<string, [peerUrl: string, listed: string[], offersMove: boolean]> = {
    'from TLS to HTTP': [OLD, [plain], false],
    'from TLS to either': [OLD, [NEW, plain], false],
    'from HTTP to TLS': [plain, [OLD], true],
    'from HTTP to HTTP': [plain, ['http://127.0.0.1:3'], true]
  }
  for (const [name, [peerUrl, peerUrls, offersMove]] of Object.entries(cases)) {
    const { events } = await reconcile(NEW, { peerUrl }, undefined, { peerUrls })
    t.match(events, [{ code: 'PeerUrlUnregistered', message: `--peer-urls=${peerUrl}` }], name)
    t.equal(JSON.stringify(events).includes('--peer-url URL'), offersMove, name)
  }
})

t.test('the installer does not warn about a move that the member has yet to publish', async t => {
  const stored = { id: 'a', peerUrls: [OLD] } as unknown as LocalMember
  const events: JoinEvent[] = []
  warnIfUnregistered(await reconcile(OLD, {}, NEW), stored, SYSTEMD_REMEDIES, event => events.push(event))
  t.strictSame(events, [])
})

t.test('a client port that asks for no certificate needs new listen URLs only for another host', async t => {
  const state = { runningFlags: { 'listen-client-urls': 'http://192.0.2.1:2379' } }
  t.has(await reconcile(OLD, state, NEW), { peerUrl: OLD, events: [{ code: 'OptionIgnored' }] })
  t.has(await reconcile(OLD, state, 'https://127.0.0.1:3'), { peerUrl: 'https://127.0.0.1:3' })
})

t.test('a member returns from a failed move, whatever URL an etcd client has registered for it', async t => {
  const registered = 'https://other.invalid:1'
  const restarted = await reconcile(registered, await reconcile(registered, {}, NEW), NEW)
  t.has(restarted, { peerUrl: NEW, movedFrom: OLD })
  t.has(await reconcile(registered, restarted), { peerUrl: OLD, previousPeerUrl: undefined })
})

t.test('a member does not move while it has no usable registered URL, because it could not publish that', async t => {
  t.has(await reconcile(undefined, {}, NEW), { peerUrl: OLD, events: [{ code: 'OptionIgnored' }] })
})

t.test('a member is taken for a copy only if something runs at its own old URL, not at a listed one', async t => {
  const pair = await issueCertificate(ca, { commonName: 'm2', names: ['127.0.0.1'], usages: ['server'] })
  const other = createServer(pair, (_request, response) => { response.setHeader('x-etcd-cluster-id', 'c').end('[]') })
  await once(other.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => { other.close().closeAllConnections() })
  const registered = `https://127.0.0.1:${(other.address() as AddressInfo).port}`
  const state = { etcd: { endpoint: OLD, ca: join(t.testdir({ 'ca.crt': ca.cert }), 'ca.crt') } }
  await t.rejects(reconcile(registered, { ...state, peerUrl: registered }, NEW), { code: 'DataCloned' })
  t.has(await reconcile(registered, state, NEW), { peerUrl: NEW, previousPeerUrl: registered })
  t.has(await reconcile(registered, state, OLD), { peerUrl: OLD, previousPeerUrl: undefined })
})

t.test('the data of a running member is refused, even if this host keeps its own peer URL', async t => {
  const directory = t.testdir({ 'ca.crt': ca.cert })
  const tls = { ca: join(directory, 'ca.crt'), cert: join(directory, 'etcd.crt'), key: join(directory, 'etcd.key') }
  const names = ['localhost', '127.0.0.1', '0.0.0.0']
  await writePair(tls, await issueCertificate(ca, { ...MEMBER_PROFILE, names }))
  const original = await startMember(t, { name: 'm1', tls })
  await original.ready()
  const { id } = (await createRawClient(t, original.clientUrl, tls).list())[0]!
  // Loopback URLs are not probed, but the wildcard address also leads to this host.
  const data = { id: hexId(memberId(id)), clientUrls: [replaceHost(original.clientUrl, '0.0.0.0')] }
  await t.rejects(reconcile(NEW, { etcd: { endpoint: OLD, ...tls } }, OLD, data), { code: 'DataCloned' })
})

t.test('--peer-url moves a member to a URL that is already registered, even with another scheme', async t => {
  for (const peerUrl of [OLD, 'http://127.0.0.1:1']) {
    t.has(await reconcile(NEW, { peerUrl }, NEW), { peerUrl: NEW, previousPeerUrl: undefined }, peerUrl)
  }
})

t.test('a --peer-url that cannot work is ignored', async t => {
  for (const option of [MISSING, 'http://127.0.0.1:1']) {
    t.has(await reconcile(OLD, {}, option), { peerUrl: OLD, events: [{ code: 'OptionIgnored' }] }, option)
  }
  t.has(await reconcile(MISSING, { peerUrl: MISSING }, OLD), { peerUrl: MISSING }, 'loopback')
})

t.test('finds a listen address that this host lacks', async t => {
  const find = async (urls: string) => findMissingAddress(new Map([['listen-client-urls', urls]]))
  t.equal(await find(`${OLD},${MISSING}`), '203.0.113.1')
  t.equal(await find(`${OLD},https://0.0.0.0:2379,unix://socket:0`), undefined)
})

t.test('a member does not drop TLS while another uses it, even if the cluster lists the plain URL', async t => {
  const plain = 'http://127.0.0.1:1'
  t.match(await reconcile(plain, {}, plain), { peerUrl: OLD, events: [{ code: 'OptionIgnored', message: 'use TLS' }] })
  t.has(await reconcile(plain, {}, plain, { otherPeerUrls: [['http://203.0.113.1:2380']] }), { peerUrl: plain })
})
