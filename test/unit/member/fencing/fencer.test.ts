/** A server's part in fencing, on a virtual clock. */
import { pino } from 'pino'
import t from 'tap'
import type { Test } from 'tap'
import type { FenceNotice, FenceOrder, FenceReport, ServiceRecord } from '../../../../src/member/api/fence-schemas.ts'
import { deliverFenceNotice, deliverFenceOrder } from '../../../../src/member/fencing/client.ts'
import type { NoticeOutcome } from '../../../../src/member/fencing/client.ts'
import { Fencer } from '../../../../src/member/fencing/fencer.ts'
import type { FencerDeps } from '../../../../src/member/fencing/fencer.ts'
import { liftFence, readFence, saveRecords } from '../../../../src/member/fencing/files.ts'
import { signNotice, signOrder } from '../../../../src/member/fencing/notice.ts'
import { fenceRoutes } from '../../../../src/member/fencing/plugin.ts'
import { signRecord } from '../../../../src/member/fencing/records.ts'
import { fenceMember } from '../../../../src/member/fencing/stop-member.ts'
import { writeClusterCache } from '../../../../src/member/state/cluster-cache.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { createTestApp } from '../../../support/app.ts'
import { createMemoryStore } from '../../../support/memory-store.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { createFileIoClock, createVirtualClock } from '../../../support/virtual-clock.ts'
import type { VirtualClock } from '../../../support/virtual-clock.ts'
import { ca, createMember, member, notice, NOTICE_MS, otherCa, served, signed, statement } from '../fixtures.ts'

const SERVING: Partial<FencerDeps> = { readEtcdUptimeMs: async () => 3_600_000 }
const NO_QUORUM = { failure: { kind: 'never-sent', message: 'no quorum' } } as const
/** The member's cluster has replaced cluster `e`. */
const issued = signed('e', 'a', 2_000)

/** The server of a member of cluster `a`. By default, it has quorum, but has only just booted. */
class Server {
  readonly clock: VirtualClock
  readonly store = createMemoryStore()
  readonly delivered: FenceNotice[] = []
  readonly dataDir: string
  /** How the other servers respond. */
  peerReport: FenceReport = { notices: [] }
  peerOutcome: NoticeOutcome = 'undecided'
  conflicts = 0
  fencer!: Fencer
  #shutdown = new AbortController()

  private constructor (clock: VirtualClock, dataDir: string) {
    this.clock = clock
    this.dataDir = dataDir
  }

  static async start (t: Test, deps: Partial<FencerDeps> = {}, published: FenceNotice[] = []): Promise<Server> {
    const server = new Server(createFileIoClock(t), (await createMember(new MemberDir(scratchDirectory(t)))).path)
    const addresses = { peerUrls: ['https://old:2380'], servers: [] }
    await writeClusterCache(new MemberDir(server.dataDir),
      { settings: { 'external-url': 'https://peer' }, servers: [] })
    await saveRecords(new MemberDir(server.dataDir), member, published.map(each => signRecord(each, addresses, ca.key)))
    t.teardown(() => { server.#shutdown.abort() })
    await server.restart(deps)
    return server
  }

  async restart (deps: Partial<FencerDeps> = {}): Promise<void> {
    this.#shutdown.abort()
    this.#shutdown = new AbortController()
    const { dataDir, clock, store } = this
    const onConflicts = (count: number): void => { this.conflicts = count }
    const memberDir = new MemberDir(dataDir)
    this.fencer = new Fencer({ memberDir, member, shutdownSignal: this.#shutdown.signal, onConflicts }, {
      clock,
      store,
      logger: pino({ enabled: false }),
      areAllVotersAlive: () => true,
      readEtcdUptimeMs: async () => 0,
      listQuorumIds: async () => ['b'],
      findClusters: async () => [],
      isRestoreRunning: async () => false,
      fetchReport: async () => this.peerReport,
      deliverNotice: async (_url, sent) => {
        this.delivered.push(sent)
        return this.peerOutcome
      },
      ...deps
    })
    await clock.advance(0)
  }

  /** Lets time pass, in which each periodic task runs at most once. */
  async jump (ms: number): Promise<void> {
    this.clock.freeze(ms)
    await this.clock.advance(0)
  }

  async readCause (): Promise<string | undefined> {
    return (await readFence(new MemberDir(this.dataDir), member))?.cause
  }

  async createOrder (ordered = notice, { key } = ca): Promise<FenceOrder> {
    return signOrder(ordered, (await this.fencer.report()).nonce!, key)
  }

  listKeys (): string[] {
    return this.store.keys().map(({ key }) => key)
  }
}

t.test('only a notice that its own CA signed for its own cluster fences a member', async t => {
  const server = await Server.start(t)
  t.equal(await server.fencer.receiveNotice(signed('a', 'b', NOTICE_MS, otherCa)), 'bad-signature')
  t.equal(await server.fencer.receiveNotice(signed('c', 'b', NOTICE_MS)), 'other-cluster')
  t.equal(await server.readCause(), undefined)
  t.equal(await server.fencer.receiveNotice(notice), 'fenced')
  t.equal(await server.readCause(), 'notice')
})

t.test('a notice stops no member for a successor that is not verified to be serving', async t => {
  const server = await Server.start(t, { listQuorumIds: async () => [] })
  server.peerReport = { notices: [notice], servingClusterId: 'b' }
  t.equal(await server.fencer.receiveNotice(notice), 'undecided')
  t.equal(await server.readCause(), undefined)
})

t.test('a successor with another CA cannot be verified, so its server\'s report counts', async t => {
  const server = await Server.start(t, { listQuorumIds: async () => [] })
  const lockOut = signNotice({ ...statement, hasNewCa: true }, ca.key)
  t.equal(await server.fencer.receiveNotice(lockOut), 'undecided')
  server.peerReport = { notices: [], servingClusterId: 'b' }
  t.equal(await server.fencer.receiveNotice({ ...notice, hasNewCa: true }), 'bad-signature')
  t.equal(await server.fencer.receiveNotice(lockOut), 'fenced')
})

t.test('a successor whose first host is gone is found at the sender of the notice', async t => {
  const server = await Server.start(t, {
    fetchReport: async url => url === 'https://sender:9443' ? { notices: [], servingClusterId: 'b' } : { notices: [] },
    listQuorumIds: async (_, peerUrls) => peerUrls.includes('https://sender:2380') ? ['b'] : []
  })
  t.equal(await server.fencer.receiveNotice(notice, 'attacker'), 'undecided')
  t.equal(await server.fencer.receiveNotice(notice, 'sender'), 'fenced')
})

t.test('a serving member refuses a notice, and reports the conflict', async t => {
  const server = await Server.start(t, SERVING)
  t.equal(await server.fencer.receiveNotice(notice), 'refused')
  await server.jump(2_000)
  t.same([await server.readCause(), server.conflicts], [undefined, 1])
})

t.test('the service record survives a reboot', async t => {
  const server = await Server.start(t, SERVING)
  await server.jump(10_000)
  await server.restart()
  t.equal(await server.fencer.receiveNotice(notice), 'refused')
})

t.test('a member that has lost quorum obeys only the notices that follow its last service', async t => {
  const server = await Server.start(t, SERVING)
  server.store.injectFaults(() => NO_QUORUM)
  await server.jump(4_000)
  const recent = signed('a', 'b', server.clock.now())
  t.equal(await server.fencer.receiveNotice(recent), 'undecided', 'it may be in an election')
  await server.clock.advance(10_000)
  t.equal(await server.fencer.receiveNotice(notice), 'undecided')
  t.equal(await server.fencer.receiveNotice(recent), 'fenced')
})

t.test('before it stops, a member asks whether its peers have served', async t => {
  const server = await Server.start(t)
  const receiveBeside = async (clusterId: string, signer = ca): Promise<NoticeOutcome> => {
    await liftFence(new MemberDir(server.dataDir))
    server.peerReport = { notices: [], service: served(clusterId, NOTICE_MS + 1, signer) }
    return server.fencer.receiveNotice(notice)
  }
  t.equal(await receiveBeside('a', otherCa), 'fenced', 'a forged record')
  t.equal(await receiveBeside('b'), 'fenced', 'the record of another cluster')
  t.equal(await receiveBeside('a'), 'refused')
})

t.test('a member does not stop while a peer is serving, even if that peer\'s clock is behind', async t => {
  const peer = await Server.start(t, SERVING)
  t.has((await peer.fencer.report()).service, { isServing: true })
  const server = await Server.start(t)
  t.intercept(Date, 'now', { value: () => NOTICE_MS })
  server.peerReport = { notices: [], service: served('a', NOTICE_MS - 1, ca, true) }
  t.equal(await server.fencer.receiveNotice(notice), 'undecided')
})

t.test('a member that misses a voter polls for an authentic notice', async t => {
  const server = await Server.start(t, { areAllVotersAlive: () => false })
  server.peerReport = { notices: [signed('a', 'b', NOTICE_MS, otherCa)] }
  await server.jump(2_000)
  t.equal(await server.readCause(), undefined)
  server.peerReport = { notices: [notice] }
  await server.jump(2_000)
  t.equal(await server.readCause(), 'notice')
})

t.test('a server reports its service record and its notices', async t => {
  const { fencer, clock } = await Server.start(t, SERVING, [issued])
  t.has(await fencer.report(), { servingClusterId: 'a', notices: [issued], service: { servedAt: clock.date() } })
})

t.test('a fenced server relays its notice instead', async t => {
  const { fencer } = await Server.start(t, {}, [issued])
  await fencer.receiveNotice(notice)
  const { notices, servingClusterId } = await fencer.report()
  t.same([notices, servingClusterId], [[notice], undefined])
})

t.test('a server whose member has rejoined acts for neither cluster', async t => {
  const server = await Server.start(t, {}, [issued])
  await createMember(new MemberDir(server.dataDir), { clusterId: 'c' })
  t.same(await server.fencer.report(), { notices: [] })
  t.equal(await server.fencer.receiveNotice(signed('c', 'b', NOTICE_MS)), 'other-cluster')
})

t.test('over HTTP, a serving member refuses a notice and obeys an order', async t => {
  const server = await Server.start(t, SERVING)
  const { app } = await createTestApp(t)
  await app.register(fenceRoutes, { fencer: server.fencer })
  const url = await app.listen({ host: '127.0.0.1', port: 0 })
  t.equal(await deliverFenceNotice(url, notice), 'refused')
  t.has(await deliverFenceOrder(url, notice, ca.key), { outcome: 'fenced', receipt: { peerUrl: member.peerUrl } })
  t.equal(await server.readCause(), 'command')
})

t.test('a receipt confirms only the order that it was signed for', async t => {
  const { fencer } = await Server.start(t)
  const replayed = await fencer.receiveOrder(signOrder(notice, (await fencer.report()).nonce!, ca.key))
  const { app } = await createTestApp(t)
  const impostor = { report: async () => fencer.report(), receiveOrder: async () => replayed }
  await app.register(fenceRoutes, { fencer: { ...impostor, receiveNotice: async () => 'fenced' as const } })
  const url = await app.listen({ host: '127.0.0.1', port: 0 })
  t.strictSame(await deliverFenceOrder(url, notice, ca.key), { outcome: 'undecided' })
})

t.test('a forged or misdirected order does nothing', async t => {
  const server = await Server.start(t)
  const receive = async (order: FenceOrder): Promise<NoticeOutcome> =>
    (await server.fencer.receiveOrder(order)).outcome
  const { nonce } = await server.createOrder()
  t.equal(await receive(await server.createOrder(notice, otherCa)), 'bad-signature')
  t.equal(await receive({ ...signOrder(notice, 'old', ca.key), nonce }), 'bad-signature')
  t.equal(await receive(signOrder(notice, 'of another server', ca.key)), 'undecided')
  t.equal(await receive(await server.createOrder(signed('c', 'b', NOTICE_MS))), 'other-cluster')
  t.equal(await server.readCause(), undefined)
})

t.test('an order cannot be replayed after an unfence', async t => {
  const server = await Server.start(t)
  const order = await server.createOrder()
  t.has(await server.fencer.receiveOrder(order), { outcome: 'fenced' })
  await liftFence(new MemberDir(server.dataDir))
  t.has(await server.fencer.receiveOrder(order), { outcome: 'undecided' })
  t.equal(await server.readCause(), undefined)
})

t.test('a notice is repeated soon only until the host has responded', async t => {
  const server = await Server.start(t, {}, [issued])
  server.peerOutcome = 'fenced'
  await server.clock.advance(6_000)
  t.same(server.delivered, [issued, issued])
  await server.jump(60_000)
  t.equal(server.delivered.length, 3)
})

t.test('a fenced cluster delivers nothing', async t => {
  const server = await Server.start(t, {}, [issued])
  await fenceMember(new MemberDir(server.dataDir), member, { notice, cause: 'command' })
  await server.jump(2_000)
  t.equal(server.delivered.length, 1)
})

t.test('a refused delivery is a conflict only if the old cluster is seen serving', async t => {
  const nowMs = Date.parse(createVirtualClock().date())
  const lockOut = signNotice({ ...issued, hasNewCa: true }, ca.key)
  const cases: Record<string, [{ service?: ServiceRecord, quorumIds?: string[], sent?: FenceNotice }, number]> = {
    'an impostor at an old address': [{}, 0],
    'with a forged record': [{ service: served('e', nowMs, otherCa, true) }, 0],
    'with a replayed record': [{ service: served('e', nowMs - 61_000, ca, true) }, 0],
    'with the record of this cluster': [{ service: served('a', nowMs, ca, true) }, 0],
    'a server with a current record': [{ service: served('e', nowMs, ca, true) }, 1],
    'a verified majority': [{ quorumIds: ['e'] }, 1],
    'a cluster that cannot be verified, because it was locked out': [{ sent: lockOut }, 1],
    'one from before a rotation of the CAs': [{ sent: signed('e', 'a', 2_000, otherCa) }, 1]
  }
  for (const [name, [{ quorumIds = [], sent = issued, ...record }, conflicts]] of Object.entries(cases)) {
    const server = await Server.start(t, { listQuorumIds: async () => quorumIds }, [sent])
    server.peerOutcome = 'refused'
    server.peerReport = { notices: [], servingClusterId: 'e', ...record }
    await server.clock.advance(4_000)
    t.equal(server.conflicts, conflicts, name)
  }
})

t.test('a server that rejects every key is a conflict as soon as it has quorum', async t => {
  const server = await Server.start(t, {}, [issued])
  server.peerOutcome = 'bad-signature'
  await server.clock.advance(4_000)
  t.equal(server.conflicts, 0)
  server.peerReport = { notices: [], servingClusterId: 'e' }
  await server.clock.advance(4_000)
  t.equal(server.conflicts, 1)
})

t.test('a member gets the notice under the key that it obeys, and rejecting another is no conflict', async t => {
  const underOldKey = signed('e', 'a', 3_000, otherCa)
  const server = await Server.start(t)
  const addresses = { peerUrls: ['https://old:2380'], servers: [] }
  const record = signRecord(signed('e', 'a', 3_000), addresses, ca.key, [underOldKey])
  await saveRecords(new MemberDir(server.dataDir), member, [record])
  server.peerReport = { notices: [], servingClusterId: 'e' }
  const outcomes: NoticeOutcome[] = []
  await server.restart({
    async deliverNotice (_url, sent) {
      outcomes.push(sent.signature === underOldKey.signature ? 'fenced' : 'bad-signature')
      return outcomes.at(-1)!
    }
  })
  await server.clock.advance(4_000)
  t.same([outcomes, server.conflicts], [['bad-signature', 'fenced'], 0])
  t.same((await server.fencer.report()).notices, [record.notice, underOldKey], 'a member that polls finds both')
})

t.test('a superseded majority is a conflict at the second check', async t => {
  const server = await Server.start(t, { listQuorumIds: async () => ['e'] }, [issued])
  await server.jump(60_000)
  t.same(server.listKeys(), ['fences/e'])
  await server.jump(60_000)
  t.same(server.listKeys(), ['fences/e', 'conflicts/e'])
})

t.test('the replayed notice of a defeated cluster is no conflict', async t => {
  const server = await Server.start(t, {}, [issued])
  t.equal(await server.fencer.receiveNotice(signed('a', 'e', 1_000)), 'refused')
  t.same(server.listKeys(), ['fences/e'])
})

t.test('a defeated cluster that serves where its notice points is a conflict', async t => {
  const earlier = signed('a', 'e', 1_000)
  const listQuorumIds: FencerDeps['listQuorumIds'] = async (_, urls) => urls.includes(earlier.peerUrl) ? ['e'] : []
  const server = await Server.start(t, { listQuorumIds }, [issued])
  await server.fencer.receiveNotice(earlier)
  t.same(server.listKeys(), ['fences/e', 'conflicts/e'])
})

t.test('an earlier restore of the same cluster is fenced too', async t => {
  const earlier = signed('e', 'd', 1_000)
  const server = await Server.start(t, { isRestoreRunning: async () => true }, [issued])
  const isFencedBy = async (received: FenceNotice): Promise<boolean> => {
    await server.fencer.receiveNotice(received)
    return server.listKeys().includes('fences/d')
  }
  t.notOk(await isFencedBy(earlier), 'not while this restore is running')
  await server.restart()
  t.notOk(await isFencedBy(signed('e', 'd', 1_000, otherCa)), 'not for a forged notice')
  await fenceMember(new MemberDir(server.dataDir), member, { notice, cause: 'command' })
  t.notOk(await isFencedBy(earlier), 'not by a fenced cluster')
  await liftFence(new MemberDir(server.dataDir))
  t.ok(await isFencedBy(earlier))
})
