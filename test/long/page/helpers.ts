/** Opens the status page in Chromium, and reads it as an operator would. */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import axe from 'axe-core'
import type { Browser, BrowserContextOptions, Page } from 'playwright-core'
import type { Test } from 'tap'
import type { Teardown, TestCluster } from '../../support/etcd.ts'
import { lockkeeper, startServer } from '../../support/server.ts'
import type { ServerOptions, TestServer } from '../../support/server.ts'
import { until } from '../../support/until.ts'

/** Screenshots for manual review. The directory is ignored by git. */
const SCREENSHOT_DIR = join(import.meta.dirname, '..', '..', '..', '.tap', 'screenshots')
const WIDE = { width: 1280, height: 800 }
const NARROW = { width: 360, height: 740 }
const LAYOUTS = [['narrow', NARROW, 'dark'], ['wide', WIDE, 'light']] as const

export const WAIT_OPTIONS = { timeout: 60_000 }
export const WRONG_TOKEN = 'abcdef.0123456789abcdef'
export const ALL_SECTIONS = ['admission', 'members', 'history', 'servers']

export interface PageContent {
  readonly state: 'live' | 'stale' | 'signed-out'
  readonly title: string
  /** The banner's level. */
  readonly level: string
  /** The banner and the findings. */
  readonly summary: string
  readonly notice: string
  readonly hasForm: boolean
  /** The IDs of the visible sections that are shown as current. */
  readonly current: readonly string[]
  /** All visible text. */
  readonly text: string
}

const READ_CONTENT = `({
  state: document.body.dataset.state,
  title: document.title,
  level: document.querySelector('#summary .banner').classList[1],
  summary: document.querySelector('#summary').innerText,
  notice: document.querySelector('#notice').innerText,
  hasForm: document.querySelector('#token').checkVisibility(),
  current: [...document.querySelectorAll('#cluster > :not(.stale)')]
    .filter(card => card.checkVisibility()).map(card => card.lastElementChild.id),
  text: document.body.innerText
})`

const errorsByPage = new WeakMap<Page, string[]>()

/** Starts a server for a cluster that the test runs, so that each member can be stopped or frozen by itself. */
export async function attachServer (
  t: Teardown, { endpoints }: Pick<TestCluster, 'endpoints'>, options: ServerOptions = {}
): Promise<TestServer> {
  return startServer(t, { ...options, flags: [`--etcd-endpoints=${endpoints.join(',')}`, ...options.flags ?? []] })
}

/** Returns the URL of a server's status page, without a token. */
export function pageUrl ({ port }: { readonly port: number }): string {
  return `https://127.0.0.1:${port}/`
}

/** Returns the link that `status --open` prints. */
export async function createSignInLink ({ dataDir }: TestServer): Promise<string> {
  const { code, stdout, stderr } = await lockkeeper('status', '--open', `--data-dir=${dataDir}`)
  if (code !== 0) throw new Error(stderr)
  return stdout.trim()
}

/** Opens a tab with storage of its own, which is closed at teardown. It accepts any certificate. */
export async function openPage (
  t: Teardown, browser: Browser, url: string, prepare?: (page: Page) => Promise<unknown>
): Promise<Page> {
  const page = await openTab(t, browser, { ignoreHTTPSErrors: true })
  await prepare?.(page)
  await page.goto(url)
  return page
}

/** Opens an empty tab that verifies certificates, as a user's does. */
export async function openStrictPage (t: Teardown, browser: Browser): Promise<Page> {
  return openTab(t, browser, {})
}

async function openTab (t: Teardown, browser: Browser, options: BrowserContextOptions): Promise<Page> {
  const page = await browser.newPage({ viewport: WIDE, ...options })
  t.teardown(async () => page.close())
  const errors: string[] = []
  errorsByPage.set(page, errors)
  page.on('pageerror', ({ message }) => errors.push(message))
  page.on('console', message => { if (message.text().includes('Content Security Policy')) errors.push(message.text()) })
  return page
}

/** Returns what the page shows now. */
export async function readPage (page: Page): Promise<PageContent> {
  return page.evaluate<PageContent>(READ_CONTENT)
}

/** Waits until each given field has that value or matches that pattern, and returns the page's content. */
export async function waitForPage (
  page: Page, expected: { readonly [Key in keyof PageContent]?: PageContent[Key] | RegExp },
  timeoutMs = WAIT_OPTIONS.timeout
): Promise<PageContent> {
  return until(`the page shows ${Object.values(expected).join(', ')}`, async () => {
    const content = await readPage(page)
    const isMatch = Object.entries(expected).every(([key, value]) => {
      const actual = String(content[key as keyof PageContent])
      return value instanceof RegExp ? value.test(actual) : String(value) === actual
    })
    if (!isMatch) throw new Error(JSON.stringify(content))
    return content
  }, timeoutMs)
}

/** Pastes `text` into the form, and submits it. */
export async function submitToken (page: Page, text: string): Promise<void> {
  await page.getByLabel('Sign-in link or token').fill(text, WAIT_OPTIONS)
  await page.keyboard.press('Enter')
}

/** Saves screenshots of the page as on a phone and on a desktop, and checks its accessibility and layout in both. */
export async function reviewPage (t: Test, page: Page, name: string): Promise<void> {
  await page.evaluate(axe.source)
  for (const [layout, viewport, colorScheme] of LAYOUTS) {
    await page.setViewportSize(viewport)
    await page.emulateMedia({ colorScheme })
    await saveScreenshot(page, `${name}-${layout}`)
    const { violations } = await page.evaluate(async () => (globalThis as unknown as { axe: typeof axe }).axe.run())
    const problems = violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html }) => html.slice(0, 120)).join()}`)
    t.same(problems, [], `${name}, ${layout}: accessibility`)
    t.notOk(await overflows(page), `${name}, ${layout}: no horizontal overflow`)
    t.ok(await page.evaluate('document.querySelector("h1").offsetHeight < 30'), `${name}, ${layout}: one-line title`)
  }
  t.same(errorsByPage.get(page), [], `${name}: no script errors or violations of the content security policy`)
}

/** Reports whether the page is wider than its window. */
export async function overflows (page: Page): Promise<boolean> {
  return page.evaluate<boolean>('document.documentElement.scrollWidth > document.documentElement.clientWidth')
}

/** Saves a screenshot of the whole page. */
export async function saveScreenshot (page: Page, name: string): Promise<void> {
  await mkdir(SCREENSHOT_DIR, { recursive: true })
  await page.screenshot({ path: join(SCREENSHOT_DIR, `${name}.png`), fullPage: true })
}
