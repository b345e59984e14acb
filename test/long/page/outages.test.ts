/** Tests that the status page shows nothing as current that it does not know to be current. */
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { launchBrowser } from '../../support/browser.ts'
import { startCluster } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { startProxy } from '../../support/proxy.ts'
import {
  createBearerToken, createViewerToken, lockkeeper, MEMBERS_PATH, startCommand
} from '../../support/server.ts'
import { until } from '../../support/until.ts'
import {
  ALL_SECTIONS, attachServer, createSignInLink, openPage, pageUrl, readPage, reviewPage, submitToken, waitForPage,
  WRONG_TOKEN
} from './helpers.ts'

const LIVE = { state: 'live', level: 'ok', current: ALL_SECTIONS } as const
const UNKNOWN = { state: 'stale', level: 'unknown', title: /^Cluster status unknown/, current: [] } as const
const HOUR_MS = 3_600_000

const browser = await launchBrowser(t)

t.test('a server that hangs or stops makes the status unknown, and the old data shows its age', async t => {
  const cluster = await startCluster(t, { size: 5 })
  const server = await attachServer(t, cluster)
  const page = await openPage(t, browser, await createSignInLink(server))
  const token = await createBearerToken(server)
  const joiner = { node: 'absent', peerAddress: await freeUrl('http') }
  await until('it is admitted', async () => (await server.request('POST', MEMBERS_PATH, token, joiner)).status === 200)
  await waitForPage(page, { ...LIVE, text: /absent\s+joining for/ })

  server.signal('SIGSTOP')
  try {
    await waitForPage(page, UNKNOWN, 8_000)
  } finally {
    server.signal('SIGCONT')
  }
  await waitForPage(page, { state: 'live' })

  t.equal(await server.stop(), 0, 'an open page does not block the shutdown')
  await Promise.all(cluster.members.map(async member => member.kill9()))
  const first = await waitForPage(page, { ...UNKNOWN, summary: /does not respond.*lockkeeper status/s }, 8_000)
  t.notMatch(first.text, /\bLive\b|Ready to admit|failure tolerance/)
  await reviewPage(t, page, 'server-stopped')
  const later = await waitForPage(page, { text: /Last known state, [1-5]\d s ago/ })
  const readTimer = (text: string): string => /joining for \d+ s/.exec(text)?.[0] ?? text
  t.equal(readTimer(later.text), readTimer(first.text), 'the timers have stopped')

  for (const member of cluster.members) member.restart()
  await attachServer(t, cluster, { dataDir: server.dataDir, port: server.port })
  await waitForPage(page, { state: 'live', current: ALL_SECTIONS })
})

t.test('frozen members make the status unknown although the server runs, also after a reload', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const server = await attachServer(t, cluster)
  const page = await openPage(t, browser, await createSignInLink(server))
  await waitForPage(page, LIVE)

  await Promise.all(cluster.members.map(async member => member.freeze()))
  const frozen = await waitForPage(page, UNKNOWN, 12_000)
  t.match(frozen.summary, 'cannot read from etcd', 'the server is not blamed')
  t.match(frozen.text, /Last known state, \d+ s ago/)
  t.notMatch(frozen.text, /\bLive\b/)
  await reviewPage(t, page, 'etcd-frozen')

  await page.reload()
  const reloaded = await waitForPage(page, { ...UNKNOWN, summary: /cannot read from etcd/ })
  t.notMatch(reloaded.text, /Members|History/, 'there are no empty cards')
  await reviewPage(t, page, 'etcd-frozen-reloaded')

  for (const member of cluster.members) member.thaw()
  await waitForPage(page, LIVE)
})

t.test('lost quorum is shown to a signed-in tab and to a first visitor', async t => {
  const cluster = await startCluster(t, { size: 5 })
  const server = await attachServer(t, cluster)
  const dataDir = `--data-dir=${server.dataDir}`
  const viewer = await createViewerToken(server)
  const page = await openPage(t, browser, await createSignInLink(server))
  await waitForPage(page, LIVE)
  const lost = cluster.members.slice(2)
  await Promise.all(lost.map(async member => member.kill9()))
  const noQuorum = { level: 'critical', title: /^Critical: No quorum/ } as const

  await t.test('only the members are current, and the advice appears once', async t => {
    const { summary } = await waitForPage(page, { ...noQuorum, current: ['members'], text: /has no leader/ })
    t.equal(summary.match(/is down:/g)?.length, 3)
    t.equal(summary.match(/Start the member/g)?.length, 1)
    await reviewPage(t, page, 'no-quorum')
    const { stdout } = await lockkeeper('status', dataDir)
    t.equal(stdout.match(/^\[MemberDown\]/gm)?.length, 3, '`status` works, as the page claims')
    t.equal(stdout.match(/Start the member/g)?.length, 1)
  })

  await t.test('a link whose token cannot be verified keeps the tab signed in', async t => {
    await page.goto(`${pageUrl(server)}#${WRONG_TOKEN}`)
    await page.reload()
    t.match(await waitForPage(page, { ...noQuorum, state: 'live' }), { hasForm: false })
  })

  await t.test('a first visitor gets a link, the cause and a form', async t => {
    const opened = await lockkeeper('status', '--open', dataDir)
    t.match(opened, { code: 1, stderr: /fingerprint.*Run `lockkeeper status`/s })
    t.equal(opened.stdout.trim(), pageUrl(server))
    const visitor = await openPage(t, browser, opened.stdout.trim())
    await waitForPage(visitor, { ...noQuorum, state: 'signed-out', summary: /lockkeeper status/, hasForm: true })
    await submitToken(visitor, WRONG_TOKEN)
    await waitForPage(visitor, { ...noQuorum, notice: /cannot verify the token/, hasForm: true })
    await reviewPage(t, visitor, 'no-quorum-signed-out')
    await submitToken(visitor, viewer)
    await waitForPage(visitor, { ...noQuorum, state: 'live', current: ['members'], notice: '' })
    await reviewPage(t, visitor, 'no-quorum-first-visit')
  })

  await t.test('a server that restarts without etcd explains that, and the tab keeps its token', async t => {
    await server.stop()
    await Promise.all(cluster.members.slice(0, 2).map(async member => member.kill9()))
    const endpoints = `--etcd-endpoints=${cluster.endpoints.join(',')}`
    startCommand(t, ['serve', `--listen=127.0.0.1:${server.port}`, dataDir, endpoints])
    await waitForPage(page, { ...UNKNOWN, summary: /The server reports: .*etcd/ })
    await page.reload()
    await waitForPage(page, { level: 'unknown', summary: /The server reports: .*etcd/, hasForm: true })
    await reviewPage(t, page, 'restarted-without-etcd')
    for (const member of cluster.members) member.restart()
    await waitForPage(page, { ...LIVE, hasForm: false, notice: '' })
  })
})

t.test('behind a balancer, the page follows the server that remains', async t => {
  const cluster = await startCluster(t)
  const [first, second] = await Promise.all([attachServer(t, cluster), attachServer(t, cluster)])
  const balancer = await startProxy(t, `127.0.0.1:${first.port}`, `127.0.0.1:${second.port}`)
  const admin = await createBearerToken(first, '--role=admin')
  const page = await openPage(t, browser, `${pageUrl(balancer)}#${await createViewerToken(first)}`)
  await waitForPage(page, { ...LIVE, text: /(127\.0\.0\.1:\d+ \d.*){2}/s })

  // Each stops in turn, because the test cannot know which one has the stream.
  await first.stop()
  await second.request('PUT', '/v1beta1/admission/pause', admin, { reason: 'only the second runs' })
  await waitForPage(page, { state: 'live', summary: /only the second runs/, hasForm: false }, 15_000)
  const restarted = await attachServer(t, cluster, { dataDir: first.dataDir, port: first.port })
  await second.stop('SIGKILL')
  await restarted.request('DELETE', '/v1beta1/admission/pause', admin)
  await waitForPage(page, { ...LIVE, hasForm: false }, 15_000)

  await restarted.stop()
  await waitForPage(page, UNKNOWN, 8_000)
  t.notOk((await readPage(page)).hasForm, 'the tab is still signed in')
})

t.test('the browser\'s clock and its sleep do not make old data look current', async t => {
  const server = await attachServer(t, await startCluster(t))
  const network = await startProxy(t, `127.0.0.1:${server.port}`)
  const link = `${pageUrl(network)}#${await createViewerToken(server)}`
  const joiner = { node: 'absent', peerAddress: await freeUrl('http') }
  const token = await createBearerToken(server)
  await until('it is admitted', async () => (await server.request('POST', MEMBERS_PATH, token, joiner)).status === 200)
  const page = await openPage(t, browser, link, async tab => tab.addInitScript(
    `{ const now = Date.now; globalThis.skewMs = ${5 * HOUR_MS}; Date.now = () => now() + skewMs }`))
  const LIVE_JOIN = { state: 'live', text: /absent\s+joining for (1 min )?\d+ s/ } as const
  await waitForPage(page, LIVE_JOIN)

  network.freeze()
  await page.evaluate(`skewMs -= ${10 * HOUR_MS}`)
  await waitForPage(page, { ...UNKNOWN, text: /Last known state, \d+ s ago/ }, 8_000)
  network.pass()
  await waitForPage(page, LIVE_JOIN)

  // A computer that sleeps stops its timers and its monotonic clock. When it wakes, it reads old heartbeats.
  network.freeze()
  await sleep(1_000)
  // Refusing connections would not keep the page from opening a new stream on an idle one.
  await page.route('**/page', async route => route.abort())
  await page.evaluate(`skewMs += ${2 * HOUR_MS}; document.dispatchEvent(new Event('visibilitychange'))`)
  t.match(await readPage(page), { state: 'stale', text: /Last known state, 2 h ago/ }, 'at once after waking')
  await page.evaluate('states = new Set(); ' +
    'new MutationObserver(() => states.add(document.body.dataset.state)).observe(document.body, { attributes: true })')
  const delivered = network.nextBytes('toClient')
  network.pass()
  await delivered
  await sleep(1_000)
  t.same(await page.evaluate('[...states]'), ['stale'], 'buffered heartbeats are ignored')
  await page.unrouteAll()
  await waitForPage(page, LIVE_JOIN)

  const titleWhenFrozen = await page.evaluate('document.dispatchEvent(new Event("freeze")); document.title')
  t.match(titleWhenFrozen, UNKNOWN.title, 'a tab that the browser freezes does not keep its title')
  await waitForPage(page, LIVE_JOIN)
})
