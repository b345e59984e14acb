/** Launches the system's Chromium. */
import { existsSync } from 'node:fs'
import { chromium } from 'playwright-core'
import type { Browser } from 'playwright-core'
import type { Teardown } from './etcd.ts'

/**
 * Starts a headless browser, which is closed at teardown.
 * @throws Error if no browser is installed
 */
export async function launchBrowser (t: Teardown): Promise<Browser> {
  const executablePath = ['/usr/bin/chromium', '/usr/bin/chromium-browser', '/usr/bin/google-chrome'].find(existsSync)
  if (executablePath === undefined) throw new Error('no browser found. Install one with `apt-get install chromium`')
  const browser = await chromium.launch({ executablePath, args: ['--no-sandbox'] })
  t.teardown(() => browser.close())
  return browser
}
