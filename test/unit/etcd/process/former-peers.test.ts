import t from 'tap'
import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { findFreePort } from '../../../../src/lib/free-port.ts'
import { listenForFormerPeers, createFormerPeerDetector } from '../../../../src/etcd/process/former-peers.ts'
import { startEmbeddedEtcd } from '../../../../src/etcd/process/embedded.ts'
import { temporaryDirectory } from '../../../support/server.ts'

const refused = (address: string): string => JSON.stringify({
  'level': 'warn',
  'msg': 'rejected connection on peer endpoint',
  'remote-addr': address,
  'server-name': '',
  'error': 'remote error: tls: bad certificate'
})
const mismatch = JSON.stringify({
  'level': 'warn',
  'msg': 'request cluster ID mismatch',
  'local-member-id': 'bdae9bbc11dd390d',
  'remote-peer-server-name': '2943212f5e2cf73',
  'remote-peer-server-version': '3.7.4'
})

t.test('the members of another cluster that call a running etcd are found in its log', async t => {
  const callers = [
    [refused('10.99.0.12:49886'), '10.99.0.12'],
    [refused('[fd00::2]:49886'), '[fd00::2]'],
    [mismatch, '2943212f5e2cf73']
  ] as const
  for (const [line, caller] of callers) {
    const { scanLine: look, detected: found } = createFormerPeerDetector()
    for (let call = 0; call < 5; call++) look(line)
    t.equal(await found, caller)
  }
})

t.test('a scanner that looks in once is none of them, nor is a program of this host', async t => {
  const { scanLine: look, detected: found } = createFormerPeerDetector()
  look(refused('10.0.0.1:1'))
  for (let call = 0; call < 9; call++) look(refused('127.0.0.1:2'))
  look('{"level":"info","msg":"ready to serve client requests"}')
  t.equal(await Promise.race([found, Promise.resolve('nobody')]), 'nobody')
})

t.test('listening for callers ends also when Node collects garbage meanwhile', async t => {
  setFlagsFromString('--expose-gc')
  const collectGarbage = runInNewContext('gc') as () => void
  const listening = listenForFormerPeers(`https://127.0.0.1:${await findFreePort()}`, new AbortController().signal)
  const collecting = setInterval(collectGarbage, 50)
  t.teardown(() => { clearInterval(collecting) })
  t.same(await listening, [])
})

t.test('a server stopped while it listens for callers begins no cluster, and sets an unused one aside', async t => {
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
  const pair = { cert: '', key: '' }
  const files = { ca: '', server: pair, peer: pair, client: pair }
  const starting = startEmbeddedEtcd({
    dataDir,
    files,
    peerHost: '127.0.0.1',
    signal: AbortSignal.abort(),
    onBootstrap: async () => undefined,
    log: () => undefined,
    onDelay: () => undefined
  })
  await t.rejects(starting, /stopped before/)
  t.match(await readdir(join(dataDir, 'etcd')), [/^member\.aside-/])
  t.notOk((await readdir(dataDir)).includes('etcd.pid'))
})
