/** Tests signing in to the status page, and the links between it and the API reference. */
import t from 'tap'
import { launchBrowser } from '../../support/browser.ts'
import { startCluster } from '../../support/etcd.ts'
import { createRawClient } from '../../support/raw-client.ts'
import { createBearerToken, createViewerToken, lockkeeper, startServer } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import {
  attachServer, createSignInLink, openPage, overflows, pageUrl, reviewPage, saveScreenshot, submitToken, waitForPage,
  WRONG_TOKEN
} from './helpers.ts'

const SIGNED_IN = { state: 'live', hasForm: false } as const
const SIGNED_OUT = { state: 'signed-out', title: /^Signed out/, hasForm: true, current: [] } as const

const browser = await launchBrowser(t)
const server = await startServer(t)
const dataDir = `--data-dir=${server.dataDir}`
const url = pageUrl(server)
const viewer = await createViewerToken(server)

t.test('after a wrong token, each command that the form advises signs in', async t => {
  for (const advice of ['token create', 'status --open']) {
    const page = await openPage(t, browser, `${url}#${WRONG_TOKEN}`)
    await waitForPage(page, { ...SIGNED_OUT, notice: /invalid/ })
    await submitToken(page, 'not a token')
    await waitForPage(page, { ...SIGNED_OUT, notice: /neither/ })
    await submitToken(page, await createBearerToken(server))
    const { text } = await waitForPage(page, { ...SIGNED_OUT, notice: /not a viewer/ })
    t.notMatch(text, '`')
    await reviewPage(t, page, 'signed-out')
    const command = await page.locator('#login code', { hasText: advice }).innerText()
    await submitToken(page, (await lockkeeper(...command.split(' ').slice(1), dataDir)).stdout)
    await waitForPage(page, { ...SIGNED_IN, notice: '' })
  }
})

t.test('accepts a token as chat programs and editors pass it on', async t => {
  const withInvisible = `\u200b${viewer.slice(0, 10)}\u200b${viewer.slice(10)}\u00a0`
  for (const text of [`“${viewer}”`, withInvisible, `<${await createSignInLink(server)}>`, `Bearer ${viewer}`]) {
    const page = await openPage(t, browser, url)
    await submitToken(page, text)
    t.ok(await waitForPage(page, SIGNED_IN))
  }
  t.ok(await waitForPage(await openPage(t, browser, `${url}#${withInvisible}`), SIGNED_IN), 'in a link')
})

t.test('an anchor or a bad link keeps the tab signed in, and a good link replaces its token', async t => {
  const old = await createViewerToken(server)
  const page = await openPage(t, browser, `${url}#${old}`)
  await waitForPage(page, SIGNED_IN)
  const fragments = { members: '', [viewer.slice(0, -3)]: /no complete token/, [WRONG_TOKEN]: /keeps its old one/ }
  for (const [fragment, notice] of Object.entries(fragments)) {
    await page.goto(`${url}#${fragment}`)
    await waitForPage(page, { ...SIGNED_IN, notice })
    t.equal(page.url(), fragment === 'members' ? `${url}#members` : url)
    if (fragment === WRONG_TOKEN) await reviewPage(t, page, 'bad-link')
    await page.reload()
    await waitForPage(page, SIGNED_IN)
  }
  await page.goto(`${url}#${viewer}`)
  await until('the new token is stored', async () => await page.evaluate('sessionStorage.token') === viewer)
})

t.test('a token that is revoked or expires signs the tab out, and its data disappears', async t => {
  const revoked = await createViewerToken(server)
  const expiring = await createBearerToken(server, '--role=viewer', '--ttl=15s')
  const pages = await Promise.all([revoked, expiring].map(async token => openPage(t, browser, `${url}#${token}`)))
  for (const page of pages) await waitForPage(page, SIGNED_IN)
  await lockkeeper('token', 'revoke', revoked.slice(0, 6), dataDir)
  for (const page of pages) {
    await waitForPage(page, { ...SIGNED_OUT, notice: /expired or revoked/ })
    t.notMatch(await page.locator('main').textContent(), /voter/)
  }
})

t.test('the API reference fits a phone, names the roles, and links back', async t => {
  const page = await openPage(t, browser, `${url}#${viewer}`)
  await waitForPage(page, SIGNED_IN)
  await page.setViewportSize({ width: 360, height: 740 })
  await page.getByRole('link', { name: 'API reference' }).click()
  const authorize = page.getByRole('button', { name: 'Authorize', exact: true })
  await authorize.waitFor()
  t.match(await page.locator('meta[name=viewport]').getAttribute('content'), 'width=device-width')
  t.notOk(await overflows(page))
  await saveScreenshot(page, 'docs-narrow')
  await page.setViewportSize({ width: 1280, height: 800 })
  await authorize.click()
  t.match(await page.locator('.modal-ux').innerText(), /403.*PUT \/v1beta1\/admission\/pause: admin/s)
  await saveScreenshot(page, 'docs-authorize')
  await page.locator('.close-modal').click()
  await page.getByRole('link', { name: 'Status page' }).click()
  await waitForPage(page, SIGNED_IN)
})

// This comes last, because the limit then applies to every wrong token from this address.
t.test('the form stays usable after a 429', async t => {
  await until('the rate limit applies', async () => (await server.request('GET', '/page', WRONG_TOKEN)).status === 429)
  const page = await openPage(t, browser, url)
  await submitToken(page, WRONG_TOKEN)
  await waitForPage(page, { ...SIGNED_OUT, notice: /more than 60 requests/ })
  await reviewPage(t, page, 'rate-limited')
  await submitToken(page, viewer)
  await waitForPage(page, { ...SIGNED_IN, notice: '' }, 10_000)
})

t.test('a visitor sees an alarm, during which no token can be created', async t => {
  const cluster = await startCluster(t)
  const full = await attachServer(t, cluster)
  const { maintenance } = createRawClient(t, cluster.first.clientUrl).client
  const alarm = { alarm: 'Nospace', memberID: (await maintenance.status()).header.member_id } as const
  await maintenance.alarm({ action: 'Activate', ...alarm })
  const opened = await lockkeeper('status', '--open', `--data-dir=${full.dataDir}`)
  t.equal(opened.code, 1)
  const page = await openPage(t, browser, opened.stdout.trim())
  await waitForPage(page, { state: 'signed-out', level: 'critical', summary: /NOSPACE.*lockkeeper status/s })
  await maintenance.alarm({ action: 'Deactivate', ...alarm })
  await waitForPage(page, SIGNED_OUT)
})
