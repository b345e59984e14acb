/** Tests that the status page tells apart states that look alike. */
import t from 'tap'
import { launchBrowser } from '../../support/browser.ts'
import { startCluster } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { createBearerToken, lockkeeper, MEMBERS_PATH } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { attachServer, createSignInLink, openPage, reviewPage, waitForPage } from './helpers.ts'

const browser = await launchBrowser(t)

t.test('a joiner that has stopped asking loses its estimate, on another server too', async t => {
  const cluster = await startCluster(t)
  const [server, other] = [await attachServer(t, cluster, { flags: ['--hold=0s'] }), await attachServer(t, cluster)]
  const page = await openPage(t, browser, await createSignInLink(other))
  const token = await createBearerToken(server)
  const ask = async (joiner: object): Promise<number> => {
    return (await server.request('POST', MEMBERS_PATH, token, joiner)).status
  }
  const [first, gone] = await Promise.all(['first', 'gone'].map(async node => {
    return { node, peerAddress: await freeUrl('http') }
  }))
  await until('the first is admitted', async () => await ask(first!) === 200)
  t.equal(await ask(gone!), 503)
  await waitForPage(page, { text: /gone\s+queued for \d s, about \d+ s remaining/ })
  // After 11 s, the first join would be overdue, which also ends the estimate.
  await waitForPage(page, { text: /gone\s+queued for [5-9] s, no estimate/ })
})

t.test('a member that is down in its turn does not look crashed', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const server = await attachServer(t, cluster)
  const page = await openPage(t, browser, await createSignInLink(server))
  await waitForPage(page, { state: 'live', level: 'ok' })
  const member = cluster.members[2]!
  const begin = ['maintenance', 'begin', member.name, '--reason=new disk', `--data-dir=${server.dataDir}`]
  t.match(await lockkeeper(...begin), { code: 0 })
  await member.kill9()
  await waitForPage(page, { text: /voter, down as planned\s+in maintenance for \d+ s, by .*: new disk/ })
  await reviewPage(t, page, 'in-turn')
})
