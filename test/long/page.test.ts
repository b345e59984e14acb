/** The status page in a real browser (Debian's chromium), while a real joiner joins. */
import t from 'tap'
import { existsSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import axe from 'axe-core'
import { chromium } from 'playwright-core'
import type { Browser, Page } from 'playwright-core'
import type { Teardown } from '../support/etcd.ts'
import { lockkeeper, startJoiner, startServer, temporaryDirectory } from '../support/server.ts'
import type { TestServer } from '../support/server.ts'

/** To look at after the test; git ignores them. */
const SCREENSHOTS = join(import.meta.dirname, '..', '..', '.tap', 'screenshots')
const LONG = { timeout: 60_000 }

const executablePath = ['/usr/bin/chromium', '/usr/bin/chromium-browser', '/usr/bin/google-chrome'].find(existsSync)

async function startBrowser (t: Teardown): Promise<Browser> {
  if (executablePath === undefined) throw new Error('a browser is needed: apt-get install chromium')
  const browser = await chromium.launch({ executablePath, args: ['--no-sandbox'] })
  t.teardown(() => browser.close())
  await mkdir(SCREENSHOTS, { recursive: true })
  return browser
}

async function open (browser: Browser, link: string, width: number, colorScheme: 'dark' | 'light'): Promise<Page> {
  const page = await browser.newPage({ viewport: { width, height: 900 }, colorScheme, ignoreHTTPSErrors: true })
  await page.goto(link)
  await page.locator('.headline').waitFor(LONG)
  return page
}

async function link ({ dataDir }: TestServer): Promise<string> {
  const { code, stdout, stderr } = await lockkeeper('status', '--open', `--data-dir=${dataDir}`)
  if (code !== 0) throw new Error(stderr)
  return stdout.trim()
}

/** What axe finds wrong: labels, contrast, order of headings, and so on. */
async function complaints (page: Page): Promise<string[]> {
  await page.evaluate(axe.source)
  const { violations } = await page.evaluate(async () => (globalThis as unknown as { axe: typeof axe }).axe.run())
  return violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html }) => html.slice(0, 120)).join(' | ')}`)
}

t.test('a joiner appears on the page, starts, and becomes a voter, and nothing jumps about meanwhile', async t => {
  const server = await startServer(t)
  const browser = await startBrowser(t)
  const wide = await open(browser, await link(server), 1280, 'light')
  const narrow = await open(browser, await link(server), 360, 'dark')
  t.notMatch(wide.url(), /#./, 'the token does not stay in the address')
  await wide.evaluate('shifts = 0; ' +
    'new PerformanceObserver(list => { for (const { value } of list.getEntries()) shifts += value })' +
    '.observe({ type: "layout-shift" })')
  const token = (await lockkeeper('token', 'create', `--data-dir=${server.dataDir}`)).stdout.trim()
  const joiner = startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=cp-2', token)
  await wide.locator('#gate', { hasText: 'cp-2' }).waitFor(LONG)
  await wide.screenshot({ path: join(SCREENSHOTS, 'joining.png'), fullPage: true })
  await joiner.waitForEvent('voter')
  for (const page of [wide, narrow]) {
    await page.locator('#members', { hasText: '2 of 2 voters are alive' }).waitFor(LONG)
    await page.locator('#joins', { hasText: 'became a voter' }).waitFor(LONG)
    t.same(await complaints(page), [])
    const isTooWide = await page.evaluate('document.documentElement.scrollWidth > document.documentElement.clientWidth')
    t.notOk(isTooWide, 'nothing is cut off, or has to be scrolled sideways')
  }
  t.ok(await wide.evaluate<number>('shifts') < 0.1, 'the limit of a good page (web.dev/cls)')
  await wide.screenshot({ path: join(SCREENSHOTS, 'joined.png'), fullPage: true })
  await narrow.screenshot({ path: join(SCREENSHOTS, 'joined-narrow.png'), fullPage: true })

  server.signal('SIGTERM')
  t.equal(await server.exited, 0, 'open pages do not hold up the end')
  await wide.locator('#connection', { hasText: 'Trying again' }).waitFor(LONG)
  await startServer(t, server)
  await wide.locator('#connection', { hasText: 'live' }).waitFor(LONG)
})

t.test('without a valid token the page asks for one, and takes it', async t => {
  const server = await startServer(t)
  const browser = await startBrowser(t)
  const page = await browser.newPage({ ignoreHTTPSErrors: true })
  await page.goto(`https://127.0.0.1:${server.port}/#abcdef.0123456789abcdef`)
  await page.getByText('the token is not known').waitFor(LONG)
  t.same(await complaints(page), [])
  await page.keyboard.type((await link(server)).split('#')[1] ?? '')
  await page.keyboard.press('Enter')
  await page.locator('.headline', { hasText: '1 voter' }).waitFor(LONG)
})
