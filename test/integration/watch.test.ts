/** Checks that Lockkeeper's watch neither delays etcd's shutdown nor leaks memory. */
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import t from 'tap'
import type { Test } from 'tap'
import { createClusterClient } from '../../src/etcd/client/cluster-client.ts'
import { createEndpoint } from '../../src/etcd/client/endpoint.ts'
import type { Endpoint, EtcdCredentials } from '../../src/etcd/client/endpoint.ts'
import { watchKeys } from '../../src/etcd/client/watch.ts'
import { systemClock } from '../../src/lib/clock.ts'
import type { WatchEvent } from '../../src/lib/etcd.ts'
import { readBinaryVersion } from '../../src/member/etcd/binary.ts'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../src/pki/certificates.ts'
import { writePair, writePublic } from '../../src/pki/files.ts'
import { WATCH_TIMEOUT_MS } from '../support/clients.ts'
import { findTestEtcd, startCluster } from '../support/etcd.ts'
import type { TestMember } from '../support/etcd.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

/** etcd drains for 5 s plus two election timeouts. A longer drain leaves time for a busy machine. */
const extraArgs = ['--election-timeout=5000']

// etcd 3.4.23 and 3.5.16 cut every stream as soon as they are stopped. 3.5.30 waits for open streams.
const version = await readBinaryVersion(await findTestEtcd())
const mayCutStreams = version?.minor === 4 || (version?.minor === 5 && version.patch < 30)
const skip = mayCutStreams && 'this etcd may not wait for open streams'

async function expectWatchToCloseFirst (t: Test, member: TestMember, credentials: EtcdCredentials): Promise<void> {
  const client = createClusterClient([createEndpoint(member.clientUrl, credentials)], systemClock)
  const events: WatchEvent[] = []
  const watch = watchKeys(client, systemClock, event => events.push(event))
  t.teardown(() => {
    watch.stop()
    client.close()
  })
  await until('the watch is established', () => events.some(({ kind }) => kind === 'resync'))

  // This stream responds for as long as etcd drains.
  const other = await client.preferred().stream('Watch', 'Watch', WATCH_TIMEOUT_MS)
  if (!other.ok) throw new Error(other.failure.message)
  const otherResponds = async (): Promise<boolean> => new Promise(resolve => {
    other.value.on('data', () => { resolve(true) })
    void member.exited.then(() => { resolve(false) })
    other.value.write({ create_request: { key: Buffer.from('key') } })
  })
  other.value.on('error', () => undefined)
  t.ok(await otherResponds())

  const stopped = member.stop()
  await until('the watch is lost', () => events.some(({ kind }) => kind === 'lost'))
  t.ok(await otherResponds(), 'etcd is still draining')
  other.value.cancel()
  await stopped
}

t.test('the watch closes when etcd starts to stop', { skip }, async t => {
  const { first } = await startCluster(t, { extraArgs })
  await expectWatchToCloseFirst(t, first, {})
})

// etcd drains TLS and plain listeners differently.
t.test('the watch closes when etcd starts to stop, with TLS', { skip }, async t => {
  const directory = await temporaryDirectory(t)
  const tls = { ca: join(directory, 'ca.crt'), cert: join(directory, 'etcd.crt'), key: join(directory, 'etcd.key') }
  const ca = await createCa('etcd-ca')
  const pair = await issueCertificate(ca, { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] })
  await writePublic(tls.ca, ca.cert)
  await writePair(tls, pair)
  const { first } = await startCluster(t, { tls, extraArgs })
  const credentials = { ca: Buffer.from(ca.cert), cert: Buffer.from(pair.cert), key: Buffer.from(pair.key) }
  await expectWatchToCloseFirst(t, first, credentials)
})

/** Opens a watch, and cancels it after etcd's first response. */
async function openAndCancel (endpoint: Endpoint): Promise<WeakRef<object>> {
  const openResult = await endpoint.stream('Watch', 'Watch')
  if (!openResult.ok) throw new Error(openResult.failure.message)
  const stream = openResult.value
  await new Promise((resolve, reject) => {
    stream.on('data', resolve)
    stream.on('error', reject)
    stream.write({ create_request: { key: Buffer.from('key') } })
  })
  stream.cancel()
  return new WeakRef(stream)
}

t.test('closed watches are freed while their connection stays open', async t => {
  setFlagsFromString('--expose-gc')
  const collectGarbage = runInNewContext('gc') as () => void
  const { first } = await startCluster(t)
  const endpoint = createEndpoint(first.clientUrl, {})
  t.teardown(() => { endpoint.close() })

  const streams = [await openAndCancel(endpoint), await openAndCancel(endpoint), await openAndCancel(endpoint)]
  await t.resolves(until('the streams are freed', () => {
    collectGarbage()
    return streams.every(stream => stream.deref() === undefined)
  }))
})
