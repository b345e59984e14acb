/** Follows the status page through a rotation of the CAs, in a browser that verifies certificates. */
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { connect } from 'node:tls'
import type { Page } from 'playwright-core'
import t from 'tap'
import { launchBrowser } from '../../support/browser.ts'
import { RunNode } from '../../support/run-node.ts'
import { lockkeeper } from '../../support/server.ts'
import type { CommandResult } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { ALL_SECTIONS, openStrictPage, reviewPage, submitToken, WAIT_OPTIONS, waitForPage } from './helpers.ts'

const LIVE = { state: 'live', current: ALL_SECTIONS, hasForm: false } as const
const CERTIFICATE_ERROR = /ERR_CERT_AUTHORITY_INVALID/

interface SignIn {
  readonly link: string
  readonly fingerprint: string
}

const [node] = await RunNode.startCluster(t, ['m1']) as [RunNode]
const page = await openStrictPage(t, await launchBrowser(t))

async function mustRun (command: string): Promise<CommandResult> {
  const result = await lockkeeper(...command.split(' ').slice(1), `--data-dir=${node.dataDir}`)
  if (result.code !== 0) throw new Error(result.stderr)
  return result
}

/** Repeats the command until the server responds, as its output advises. */
async function requestSignIn (command: string): Promise<SignIn> {
  return until(`\`${command}\` prints a fingerprint`, async () => {
    const { stdout, stderr } = await mustRun(command)
    const fingerprint = /(?:[0-9A-F]{2}:){31}[0-9A-F]{2}/.exec(stderr)?.[0]
    return fingerprint !== undefined && { link: stdout.trim(), fingerprint }
  })
}

/** Continues past Chromium's warning, and returns the fingerprint of the certificate that it was about. */
async function acceptCertificate (tab: Page): Promise<string> {
  await tab.locator('#error-code').click(WAIT_OPTIONS)
  const details = await tab.locator('#error-debugging-info').innerText()
  await tab.locator('#details-button').click()
  await tab.locator('#proceed-link').click()
  return new X509Certificate(details.slice(details.indexOf('-----BEGIN'))).fingerprint256
}

/** Reports whether the server presents its certificate without the cross-certificate of a rotation. */
async function presentsOnlyLeaf (link: string): Promise<boolean> {
  const { hostname, port } = new URL(link)
  const socket = connect({ host: hostname, port: Number(port), rejectUnauthorized: false })
  try {
    await once(socket, 'secureConnect')
    return !('issuerCertificate' in socket.getPeerCertificate(true))
  } finally {
    socket.destroy()
  }
}

const first = await requestSignIn('lockkeeper status --open')

await t.test('the first visit has a warning, with the fingerprint that `status --open` prints', async t => {
  await t.rejects(page.goto(first.link), CERTIFICATE_ERROR)
  t.equal(await acceptCertificate(page), first.fingerprint)
  await waitForPage(page, LIVE)
})

await t.test('after `rotate-ca start`, the page\'s advice makes it live again', async t => {
  const refused = page.waitForEvent('requestfailed', {
    ...WAIT_OPTIONS, predicate: request => CERTIFICATE_ERROR.test(request.failure()?.errorText ?? '')
  })
  await mustRun('lockkeeper cert rotate-ca start')
  await refused
  await waitForPage(page, { state: 'stale', summary: /does not respond.*certificate.*reload this page/s })
  await reviewPage(t, page, 'certificate-changed')

  const { fingerprint } = await requestSignIn(await page.locator('#summary code', { hasText: '--open' }).innerText())
  t.not(fingerprint, first.fingerprint)
  await t.rejects(page.reload(), CERTIFICATE_ERROR)
  t.equal(await acceptCertificate(page), fingerprint)
  await waitForPage(page, LIVE)
})

await t.test('after `rotate-ca finish`, a new link signs in, and the first member is no join', async t => {
  // The server restarts twice. In between, it still has the chain that the browser has accepted.
  await page.context().setOffline(true)
  await mustRun('lockkeeper cert rotate-ca finish --yes')
  await until('the server has its final chain', async () => presentsOnlyLeaf(first.link))
  await page.context().setOffline(false)
  await waitForPage(page, { state: 'stale', summary: /does not respond.*certificate.*reload this page/s })

  const { link, fingerprint } = await requestSignIn('lockkeeper status --open')
  await t.rejects(page.reload(), CERTIFICATE_ERROR)
  t.equal(await acceptCertificate(page), fingerprint)
  await waitForPage(page, { state: 'signed-out', notice: /revoked/ })
  await submitToken(page, link)
  t.notMatch((await waitForPage(page, { ...LIVE, text: /finished the rotation/ })).text, 'joined')
})
