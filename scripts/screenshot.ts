/** `npm run screenshot` grows a real cluster on loopback, and saves its status page in the middle of a join. */
import { mkdir } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { withTeardown } from '../test/tools/bench/benchmark.ts'
import { launchBrowser } from '../test/support/browser.ts'
import type { Teardown } from '../test/support/etcd.ts'
import {
  createJoinToken, createViewerToken, startJoiner, startServer, temporaryDirectory
} from '../test/support/server.ts'
import type { Joiner, TestServer } from '../test/support/server.ts'

const OUTPUT = join(import.meta.dirname, '..', 'docs', 'images', 'status-page.png')
const CONTROLLER_COUNT = 7
/** On an idle machine, this makes the controllers arrive in the order of their names. */
const STAGGER_MS = 700
/** Just wide enough for the two-column layout, so that the text stays legible when a README scales it down. */
const PAGE_OPTIONS = { viewport: { width: 980, height: 600 }, colorScheme: 'light', ignoreHTTPSErrors: true } as const

/** Runs in the browser. Returns the document once it shows three voters, a learner and two joiners with estimates. */
const CAPTURE_JOIN = `() => {
  const select = selector => [...document.querySelectorAll(selector)]
  const estimates = select('ol.queue li').filter(item => item.textContent.includes('remaining'))
  return select('.members .voter.healthy').length >= 3 && select('.members .learner').length === 1 &&
    estimates.length >= 2 && document.documentElement.outerHTML
}`

async function startJoiners (t: Teardown, server: TestServer): Promise<Joiner[]> {
  const token = await createJoinToken(server)
  const joiners = []
  for (let number = 2; number <= CONTROLLER_COUNT; number++) {
    joiners.push(startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, `--name=controller-${number}`, token))
    await sleep(STAGGER_MS)
  }
  return joiners
}

async function saveScreenshot (t: Teardown): Promise<void> {
  const server = await startServer(t, { flags: ['--name=controller-1'] })
  const browser = await launchBrowser(t)
  const live = await browser.newPage({ ...PAGE_OPTIONS, bypassCSP: true })
  await live.goto(`https://127.0.0.1:${server.port}/#${await createViewerToken(server)}`)
  await live.locator('.headline').waitFor()
  // Teardown closes the browser, which rejects the wait if it is still pending.
  const capturing = live.waitForFunction(`(${CAPTURE_JOIN})()`, undefined, { polling: 100, timeout: 0 })
    .then(async handle => String(await handle.jsonValue()), () => undefined)
  const joiners = await startJoiners(t, server)
  const allJoined = Promise.all(joiners.map(async joiner => joiner.waitForEvent('voter'))).then(() => undefined)
  const html = await Promise.race([capturing, allJoined])
  if (html === undefined) {
    throw new Error('cannot take the screenshot: the page never showed a learner and a queue. Retry on an idle machine')
  }
  // A learner is promoted within a second, which is too soon for a screenshot. Render a copy that cannot change.
  const still = await browser.newPage({ ...PAGE_OPTIONS, deviceScaleFactor: 1.5, javaScriptEnabled: false })
  await still.setContent(`<!doctype html>${html.replace(/<noscript>.*<\/noscript>/s, '')}`)
  const history = await still.locator('section:has(#history)').boundingBox()
  const clip = { x: 0, y: 0, ...PAGE_OPTIONS.viewport, ...history && { height: Math.floor(history.y) - 1 } }
  await mkdir(dirname(OUTPUT), { recursive: true })
  await still.screenshot({ path: OUTPUT, fullPage: true, clip })
}

await withTeardown(saveScreenshot)
console.log(`wrote ${relative(process.cwd(), OUTPUT)}`)
