/** Tests the progress that a joiner reports while it receives a snapshot over a slow link. */
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { pipeline } from 'node:stream/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { Etcd3 } from 'etcd3'
import t from 'tap'
import { parseExtraFlags } from '../../../src/member/etcd/config.ts'
import { checkVoter } from '../../../src/member/etcd/local-status.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { processPlatform } from '../../../src/platforms/process/platform.ts'
import { startCluster } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { createJoinToken, readStatus, startJoiner, startServer, temporaryDirectory } from '../../support/server.ts'

const DATABASE_MB = 30
const BYTES_PER_MS = 4_000
/** etcd keeps 5,000 log entries, and sends a snapshot only to a member that needs older ones. */
const LOG_ENTRIES = 5_600

/** Starts a proxy that limits each connection's rate toward `targetUrl`, and returns its URL. */
async function startSlowLink (t: Teardown, targetUrl: string): Promise<string> {
  async function* throttle (chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
    for await (const chunk of chunks) yield await sleep(chunk.length / BYTES_PER_MS, chunk)
  }
  const server = createServer(client => {
    const target = connect(Number(new URL(targetUrl).port), '127.0.0.1')
    // Connections are expected to fail until etcd starts, and again at teardown.
    pipeline(client, throttle, target, client).catch(() => undefined)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => { server.close() })
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

async function fillDatabase (clientUrl: string): Promise<void> {
  const etcd = new Etcd3({ hosts: clientUrl })
  for (let index = 0; index < DATABASE_MB; index++) await etcd.put(`large/${index}`).value(Buffer.alloc(1e6))
  for (let count = 0; count < LOG_ENTRIES; count += 200) {
    await Promise.all(Array.from({ length: 200 }, async () => etcd.put('small').value('')))
  }
  etcd.close()
}

t.test('reports the bytes and percentage of a snapshot while it arrives', async t => {
  const { first } = await startCluster(t, { size: 3, extraArgs: ['--snapshot-count=50'] })
  await fillDatabase(first.clientUrl)
  const server = await startServer(t, { flags: [`--etcd-endpoints=${first.clientUrl}`] })
  const dataDir = await temporaryDirectory(t)
  const listenUrl = await freeUrl()
  const etcdFlags = [`--listen-peer-urls=${listenUrl}`]
  const args = [`--data-dir=${dataDir}`, '--name=far', `--peer-url=${await startSlowLink(t, listenUrl)}`]
  const joiner = startJoiner(t, ...args, await createJoinToken(server), '--', ...etcdFlags)

  await joiner.waitForEvent('receiving-snapshot')
  const [installerCheck, status] = await Promise.all([
    checkVoter(processPlatform(new MemberDir(dataDir), 'join'), parseExtraFlags(etcdFlags)),
    readStatus(server)
  ])
  t.match(installerCheck, { ok: false, message: /receiving a snapshot: .+B of about [\d.]+ MB \(\d+%\)/ })
  t.match(status.admission.lock, { node: 'far', message: /loading.*about [\d.]+ MB/ })

  await joiner.waitForEvent('voter')
  const percents = joiner.events('receiving-snapshot').map(({ percent }) => percent ?? NaN)
  t.same(percents, percents.toSorted((a, b) => a - b), 'never decreases')
  t.ok(Math.min(...percents) < 50 && Math.max(...percents) > 50 && Math.max(...percents) <= 100, percents.join(' '))
})
