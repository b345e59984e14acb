/** Tests how the status page follows joins, and what its banner says while the cluster has quorum. */
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { readViewOrFail, withCluster } from '../../../src/cli/cluster.ts'
import { resolveTarget } from '../../../src/cli/target.ts'
import { hexId, memberId } from '../../../src/lib/etcd.ts'
import { signNotice } from '../../../src/member/fencing/notice.ts'
import { putConflict } from '../../../src/member/fencing/records.ts'
import { launchBrowser } from '../../support/browser.ts'
import { findTestEtcd, startCluster } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import {
  createBearerToken, createJoinToken, lockkeeper, MEMBERS_PATH, startJoiner, startServer, temporaryDirectory
} from '../../support/server.ts'
import { repeatInBackground, until } from '../../support/until.ts'
import { ALL_SECTIONS, attachServer, createSignInLink, openPage, reviewPage, waitForPage } from './helpers.ts'

const browser = await launchBrowser(t)

/** Creates an etcd that starts only once it is released. A join can otherwise end between two updates of the page. */
async function createHeldEtcd (t: Teardown): Promise<{ binary: string, release: () => Promise<void> }> {
  const binary = join(await temporaryDirectory(t), 'etcd')
  await writeFile(binary, `#!/bin/sh
case "$*" in *--version) ;; *) until [ -e '${binary}.released' ]; do sleep 0.05; done ;; esac
exec '${await findTestEtcd()}' "$@"
`, { mode: 0o755 })
  return { binary, release: async () => writeFile(`${binary}.released`, '') }
}

/** Returns the seconds until the eviction that `text` announces, which must be less than two minutes. */
function readCountdown (text: string): number {
  const match = /will be evicted in (1m)?(?:(\d+)s)? /.exec(text)
  if (match === null) throw new Error(`no countdown in: ${text}`)
  return (match[1] === undefined ? 0 : 60) + Number(match[2] ?? 0)
}

t.test('follows a join without layout shifts, and shows that the node has left', async t => {
  const server = await startServer(t)
  const page = await openPage(t, browser, await createSignInLink(server))
  await waitForPage(page, { state: 'live', level: 'ok', title: /^OK: 1 voter/, current: ALL_SECTIONS })
  t.notMatch(page.url(), /#./, 'the token is removed from the URL')
  await page.evaluate('shifts = 0; ' +
    'new PerformanceObserver(list => { for (const { value } of list.getEntries()) shifts += value })' +
    '.observe({ type: "layout-shift" })')
  const etcd = await createHeldEtcd(t)
  const flags = [`--data-dir=${await temporaryDirectory(t)}`, '--name=cp-2']
  const joiner = startJoiner(t, ...flags, `--etcd-binary=${etcd.binary}`, await createJoinToken(server))
  await waitForPage(page, { summary: /A join is in progress/, text: /cp-2\s+joining for \d+ s/ })
  await etcd.release()
  await joiner.waitForEvent('voter')
  const joined = await waitForPage(page, { text: /ready: 2 of 2.*token \w{6}\s+cp-2 joined/s })
  t.notMatch(joined.text, 'no longer a member')
  t.ok(await page.evaluate<number>('shifts') < 0.1, 'cumulative layout shift is rated good (web.dev/cls)')
  await reviewPage(t, page, 'joined')

  t.match(await lockkeeper('leave', ...flags), { code: 0 })
  await waitForPage(page, { text: /ready: 1 of 1.*@\S+\s+removed cp-2.*cp-2 joined/s })
  await reviewPage(t, page, 'left')
})

t.test('warns of a pause and of one stopped voter of five, and says whether admission is blocked', async t => {
  const cluster = await startCluster(t, { size: 5 })
  const server = await attachServer(t, cluster)
  const page = await openPage(t, browser, await createSignInLink(server))
  await waitForPage(page, { level: 'ok', summary: /5 voters, failure tolerance: 2\s+Ready to admit/ })
  await reviewPage(t, page, 'healthy')

  const reason = '<img src=x onerror=alert(1)> `etcd` upgrade'
  const admin = await createBearerToken(server, '--role=admin')
  await server.request('PUT', '/v1beta1/admission/pause', admin, { reason })
  const paused = await waitForPage(page, { level: 'warning', title: /^Warning/, summary: /Admission is blocked\./ })
  t.match(paused.summary, reason, 'the reason is shown as it was typed')
  await reviewPage(t, page, 'paused')

  await server.request('DELETE', '/v1beta1/admission/pause', admin)
  const persian = 'می\u200cخواهیم etcd را ارتقا دهیم 👩\u200d💻'
  await server.request('PUT', '/v1beta1/admission/pause', admin, { reason: persian })
  await waitForPage(page, { summary: new RegExp(persian) })
  const [firstWordX = 0, lastWordX = 0] = await page.evaluate<number[]>(`[0, 20].map(offset => {
    const range = new Range()
    range.setStart(document.querySelector('#summary bdi').firstChild, offset)
    return range.setEnd(range.startContainer, offset + 1) ?? range.getBoundingClientRect().x
  })`)
  t.ok(firstWordX > lastWordX, 'right-to-left text starts on the right, although it has a Latin word in it')
  await reviewPage(t, page, 'right-to-left')
  await server.request('DELETE', '/v1beta1/admission/pause', admin)
  await waitForPage(page, { level: 'ok' })

  await cluster.members.at(-1)?.stop()
  const { summary } = await waitForPage(page, { state: 'live', level: 'warning', summary: /tolerance: 1.*is down/s })
  await reviewPage(t, page, 'voter-down')
  // Some etcd versions refuse a new member while any voter is down.
  const { text } = await server.request('GET', '/v1beta1/admission', admin)
  t.match(summary, (JSON.parse(text) as { blocker: unknown }).blocker === null ? 'is open' : 'is blocked')
})

t.test('a split brain that the server has recorded is critical, although every member is healthy', async t => {
  const server = await startServer(t)
  const page = await openPage(t, browser, await createSignInLink(server))
  await waitForPage(page, { level: 'ok' })
  await withCluster(await resolveTarget({ dataDir: server.dataDir }), async cluster => {
    const clusterId = hexId(memberId((await readViewOrFail(cluster)).clusterId))
    const rival = { supersededBy: 'abc', peerUrl: await freeUrl('https'), issuedAt: new Date().toISOString() }
    const notice = signNotice({ clusterId, ...rival }, await readFile(cluster.node?.caKeyFile ?? '', 'utf8'))
    await putConflict(cluster.deps.store, rival.supersededBy, notice)
  })
  await waitForPage(page, { level: 'critical', title: /^Critical: Split brain/, summary: /lockkeeper status/ })
  await reviewPage(t, page, 'split-brain')
  t.match((await lockkeeper('status', `--data-dir=${server.dataDir}`)).stdout, /\[SplitBrain\].*fence abc/s)
})

t.test('counts down to the eviction of a joiner that never starts, and its command unblocks the queue', async t => {
  const server = await attachServer(t, await startCluster(t), { flags: ['--start-timeout=2m'] })
  const dataDir = `--data-dir=${server.dataDir}`
  const page = await openPage(t, browser, await createSignInLink(server))
  const token = await createBearerToken(server)
  const absent = { node: 'absent', peerAddress: await freeUrl('http') }
  const waiting = { node: 'waiting', peerAddress: await freeUrl('http') }
  await until('the first is admitted', async () =>
    (await server.request('POST', MEMBERS_PATH, token, absent)).status === 200)
  const deadlineMs = Date.now() + 120_000
  const requests = repeatInBackground(async () => { await server.request('POST', MEMBERS_PATH, token, waiting) })
  t.teardown(requests.stop)
  await waitForPage(page, { level: 'ok', summary: /A join is in progress/, text: /Queue\s+waiting/ })
  await reviewPage(t, page, 'joining')

  const { summary } = await waitForPage(page, { level: 'warning', summary: /blocked: the join of absent is stuck/ })
  const measureError = (text: string): number => Math.abs(readCountdown(text) - (deadlineMs - Date.now()) / 1_000)
  t.ok(measureError(summary) < 5, 'the page has the time left')
  const { stdout } = await lockkeeper('status', dataDir)
  t.ok(measureError(stdout) < 5, 'so has `status`')
  await reviewPage(t, page, 'stuck')

  const code = page.locator('#summary code', { hasText: 'member remove' })
  const command = await code.innerText()
  t.match(stdout, `\`${command}\``)
  await code.selectText()
  const before = readCountdown(await page.locator('#summary').innerText())
  await until('the countdown advances', async () => readCountdown(await page.locator('#summary').innerText()) < before)
  t.equal(await page.evaluate('getSelection().toString()'), command, 'an update keeps the selection')

  await page.setViewportSize({ width: 360, height: 740 })
  const [queue, members] = await Promise.all(['ol.queue', '#members'].map(async id => page.locator(id).boundingBox()))
  t.ok((queue?.y ?? Infinity) < (members?.y ?? 0), 'on a phone, the queue precedes the members')

  t.match(await lockkeeper(...command.split(' ').slice(1), '--yes', dataDir), { code: 0 })
  await waitForPage(page, { text: /waiting\s+joining for/ })
})
