/** Tests the status page in Chromium against a real server and joiner. */
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import axe from 'axe-core'
import type { Browser, Page } from 'playwright-core'
import t from 'tap'
import { launchBrowser } from '../support/browser.ts'
import { findTestEtcd } from '../support/etcd.ts'
import type { Teardown } from '../support/etcd.ts'
import { createJoinToken, lockkeeper, startJoiner, startServer, temporaryDirectory } from '../support/server.ts'
import type { TestServer } from '../support/server.ts'

/** Screenshots for manual review. The directory is ignored by git. */
const SCREENSHOT_DIR = join(import.meta.dirname, '..', '..', '.tap', 'screenshots')
const WAIT_OPTIONS = { timeout: 60_000 }

t.before(async () => { await mkdir(SCREENSHOT_DIR, { recursive: true }) })

async function openPage (browser: Browser, link: string, width: number, colorScheme: 'dark' | 'light'): Promise<Page> {
  const page = await browser.newPage({ viewport: { width, height: 900 }, colorScheme, ignoreHTTPSErrors: true })
  await page.goto(link)
  await page.locator('.headline').waitFor(WAIT_OPTIONS)
  return page
}

async function createSignInLink ({ dataDir }: TestServer): Promise<string> {
  const { code, stdout, stderr } = await lockkeeper('status', '--open', `--data-dir=${dataDir}`)
  if (code !== 0) throw new Error(stderr)
  return stdout.trim()
}

/** Runs the axe accessibility checks (labels, contrast, heading order and so on) and returns the violations. */
async function auditAccessibility (page: Page): Promise<string[]> {
  await page.evaluate(axe.source)
  const { violations } = await page.evaluate(async () => (globalThis as unknown as { axe: typeof axe }).axe.run())
  return violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html }) => html.slice(0, 120)).join(' | ')}`)
}

/** Creates an etcd that starts only once it is released. A join can otherwise end between two updates of the page. */
async function createHeldEtcd (t: Teardown): Promise<{ binary: string, release: () => Promise<void> }> {
  const binary = join(await temporaryDirectory(t), 'etcd')
  await writeFile(binary, `#!/bin/sh
case "$*" in *--version) ;; *) until [ -e '${binary}.released' ]; do sleep 0.05; done ;; esac
exec '${await findTestEtcd()}' "$@"
`, { mode: 0o755 })
  return { binary, release: async () => writeFile(`${binary}.released`, '') }
}

t.test('shows join progress in real time without layout shifts, and reconnects after a server restart', async t => {
  const server = await startServer(t)
  const browser = await launchBrowser(t)
  const wide = await openPage(browser, await createSignInLink(server), 1280, 'light')
  const narrow = await openPage(browser, await createSignInLink(server), 360, 'dark')
  t.notMatch(wide.url(), /#./, 'the token is removed from the URL')
  await wide.evaluate('shifts = 0; ' +
    'new PerformanceObserver(list => { for (const { value } of list.getEntries()) shifts += value })' +
    '.observe({ type: "layout-shift" })')
  const token = await createJoinToken(server)
  const etcd = await createHeldEtcd(t)
  const flags = [`--data-dir=${await temporaryDirectory(t)}`, '--name=cp-2', `--etcd-binary=${etcd.binary}`]
  const joiner = startJoiner(t, ...flags, token)
  await wide.locator('#admission', { hasText: 'cp-2' }).waitFor(WAIT_OPTIONS)
  await wide.screenshot({ path: join(SCREENSHOT_DIR, 'joining.png'), fullPage: true })
  await etcd.release()
  await joiner.waitForEvent('voter')
  for (const page of [wide, narrow]) {
    await page.locator('#members', { hasText: 'ready: 2 of 2' }).waitFor(WAIT_OPTIONS)
    await page.locator('#joins', { hasText: 'promoted' }).waitFor(WAIT_OPTIONS)
    t.same(await auditAccessibility(page), [])
    const isTooWide = await page.evaluate('document.documentElement.scrollWidth > document.documentElement.clientWidth')
    t.notOk(isTooWide, 'the page does not overflow horizontally')
  }
  t.ok(await wide.evaluate<number>('shifts') < 0.1, 'cumulative layout shift is rated good (web.dev/cls)')
  await wide.screenshot({ path: join(SCREENSHOT_DIR, 'joined.png'), fullPage: true })
  await narrow.screenshot({ path: join(SCREENSHOT_DIR, 'joined-narrow.png'), fullPage: true })

  server.signal('SIGTERM')
  t.equal(await server.exited, 0, 'open pages do not block shutdown')
  await wide.locator('#connection', { hasText: 'Reconnecting' }).waitFor(WAIT_OPTIONS)
  await startServer(t, server)
  await wide.locator('#connection', { hasText: 'Live' }).waitFor(WAIT_OPTIONS)
})

t.test('prompts for a token if the token in the link is invalid', async t => {
  const server = await startServer(t)
  const browser = await launchBrowser(t)
  const page = await browser.newPage({ ignoreHTTPSErrors: true })
  await page.goto(`https://127.0.0.1:${server.port}/#abcdef.0123456789abcdef`)
  await page.locator('#login-error', { hasText: 'invalid' }).waitFor(WAIT_OPTIONS)
  t.same(await auditAccessibility(page), [])
  await page.keyboard.type((await createSignInLink(server)).split('#')[1] ?? '')
  await page.keyboard.press('Enter')
  await page.locator('.headline', { hasText: '1 voter' }).waitFor(WAIT_OPTIONS)
})
