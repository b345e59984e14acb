import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import t from 'tap'
import { startEmbeddedEtcd } from '../../../../src/etcd/process/embedded.ts'
import { createFormerPeerDetector, listenForFormerPeers } from '../../../../src/etcd/process/former-peers.ts'
import { findFreePort } from '../../../../src/lib/free-port.ts'
import { temporaryDirectory } from '../../../support/server.ts'

const formatRejectionLine = (address: string): string => JSON.stringify({
  'level': 'warn',
  'msg': 'rejected connection on peer endpoint',
  'remote-addr': address,
  'server-name': '',
  'error': 'remote error: tls: bad certificate'
})
const mismatchLine = JSON.stringify({
  'level': 'warn',
  'msg': 'request cluster ID mismatch',
  'local-member-id': 'bdae9bbc11dd390d',
  'remote-peer-server-name': '2943212f5e2cf73',
  'remote-peer-server-version': '3.7.4'
})

t.test('detects a former peer from repeated rejections in the etcd log', async t => {
  const cases = [
    [formatRejectionLine('10.99.0.12:49886'), '10.99.0.12'],
    [formatRejectionLine('[fd00::2]:49886'), '[fd00::2]'],
    [mismatchLine, '2943212f5e2cf73']
  ] as const
  for (const [line, expectedPeer] of cases) {
    const { scanLine, detected } = createFormerPeerDetector()
    for (let dial = 0; dial < 5; dial++) scanLine(line)
    t.equal(await detected, expectedPeer)
  }
})

t.test('ignores a single connection and connections from loopback', async t => {
  const { scanLine, detected } = createFormerPeerDetector()
  scanLine(formatRejectionLine('10.0.0.1:1'))
  for (let dial = 0; dial < 9; dial++) scanLine(formatRejectionLine('127.0.0.1:2'))
  scanLine('{"level":"info","msg":"ready to serve client requests"}')
  t.equal(await Promise.race([detected, Promise.resolve('none')]), 'none')
})

t.test('stops listening on time even if garbage collection runs', async t => {
  setFlagsFromString('--expose-gc')
  const collectGarbage = runInNewContext('gc') as () => void
  const listening = listenForFormerPeers(`https://127.0.0.1:${await findFreePort()}`, new AbortController().signal)
  const gcTimer = setInterval(collectGarbage, 50)
  t.teardown(() => { clearInterval(gcTimer) })
  t.same(await listening, [])
})

t.test('an aborted start moves leftover data aside and does not bootstrap', async t => {
  const dataDir = await temporaryDirectory(t)
  await mkdir(join(dataDir, 'etcd', 'member', 'wal'), { recursive: true })
  await writeFile(join(dataDir, 'etcd', 'member', 'wal', '0-0.wal'), '')
  await writeFile(join(dataDir, 'etcd.json'), JSON.stringify({
    name: 'lockkeeper',
    peerUrl: 'https://127.0.0.1:2380',
    clientPort: 2379,
    clusterToken: '',
    formed: false
  }))
  const keyFiles = { cert: '', key: '' }
  const files = { ca: '', server: keyFiles, peer: keyFiles, client: keyFiles }
  const starting = startEmbeddedEtcd({
    dataDir,
    files,
    peerHost: '127.0.0.1',
    signal: AbortSignal.abort(),
    onBootstrap: async () => undefined,
    log: () => undefined,
    onDelay: () => undefined
  })
  await t.rejects(starting, { code: 'StartAborted' })
  t.match(await readdir(join(dataDir, 'etcd')), [/^member\.aside-/])
  t.notOk((await readdir(dataDir)).includes('etcd.pid'))
})
