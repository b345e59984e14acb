/** Checks what a pod does with real etcd data that is not its own. The Kubernetes suite imports such data. */
import { once } from 'node:events'
import { cp, mkdir, rm, utimes, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { dirname, join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { withStagingEtcd } from '../../src/cluster/bootstrap/staging.ts'
import { openForeignData } from '../../src/cluster/restore/source.ts'
import { errorMessage } from '../../src/lib/errors.ts'
import { ok } from '../../src/lib/etcd.ts'
import { MemberDir } from '../../src/member/state/directory.ts'
import { databasePath, readLocalMember } from '../../src/member/storage/local-member.ts'
import { createCa, MEMBER_PROFILE } from '../../src/pki/certificates.ts'
import { ensureLeaf } from '../../src/pki/leaf.ts'
import { storeCas } from '../../src/pki/trust/member-store.ts'
import type { PodContext } from '../../src/platforms/kubernetes/context.ts'
import { keepMember } from '../../src/platforms/kubernetes/imports.ts'
import { explainOtherData } from '../../src/platforms/kubernetes/other-data.ts'
import { prepareStart } from '../../src/platforms/kubernetes/start.ts'
import { findTestEtcd, startCluster } from '../support/etcd.ts'
import { FakeKubernetes, step } from '../support/fake-kubernetes.ts'
import { writeMemberFile } from '../support/member-file.ts'
import { createRawClient } from '../support/raw-client.ts'
import { temporaryDirectory } from '../support/server.ts'

// Linux connects 0.0.0.0 to loopback, but etcd treats it like the address of another host.
const peer = createServer(socket => socket.destroy()).listen(0, '127.0.0.1')
t.teardown(() => peer.close())
await once(peer, 'listening')
const PEER_URL = `http://0.0.0.0:${(peer.address() as AddressInfo).port}`

const { first } = await startCluster(t)
const raw = createRawClient(t, first.clientUrl)
// etcd 3.4 records the Raft index only with a write.
await raw.client.put('key').value('value')
await raw.addLearner(PEER_URL)
await once(peer, 'connection')
await first.stop()

/** Returns a pod that has stated that it is idle, and whose volume has the other etcd's data at this path. */
async function createPod (t: Test, path: string, api = new FakeKubernetes()): Promise<PodContext> {
  const volume = await temporaryDirectory(t)
  await cp(first.dataDir, join(volume, path), { recursive: true })
  api.replicas = 1
  const pod = api.createPod('etcd-0', volume)
  await step(pod)
  return pod
}

async function explain (pod: PodContext): Promise<string> {
  const action = await prepareStart(pod)
  return action.kind === 'wait' ? errorMessage(action.error) : action.kind
}

t.test('a pod says where it found the data of another etcd, how recent that is, and how to import it', async t => {
  for (const path of ['.', 'data', 'server/db/etcd']) {
    const pod = await createPod(t, path)
    const message = await explain(pod)
    t.match(message, `the data of another etcd, in ${join(dirname(pod.memberDir.path), path)}.`)
    t.match(message, /exec etcd-0 -- lockkeeper restore --yes --from-local-data .*Raft index [1-9]/)
  }
})

t.test('a restore does not choose between two data directories', async t => {
  await t.rejects(openForeignData([first.dataDir, first.dataDir], () => true), { code: 'DataUnidentified' })
})

t.test('the members that imported data lists must be accounted for, unless they are pods of this release', async t => {
  t.same([...(await openForeignData([first.dataDir], () => true)).members].sort(), [PEER_URL, first.peerUrl].sort())
  t.same((await openForeignData([first.dataDir], url => url !== PEER_URL)).members, [first.peerUrl])
})

t.test('etcd\'s data names its owner, unless the state file is of the same member', async t => {
  const pod = await createPod(t, 'member/etcd')
  t.same(await step(pod), ['VolumeOfAnotherPod'], 'without a state file')
  const { id, clusterId } = (await readLocalMember(first.dataDir))!
  const peerUrl = `https://etcd-0.${pod.pod.peerDomain}:2380`
  const member = { node: 'etcd-0', peerUrl, clientUrl: peerUrl, phase: 'joined', clusterId } as const
  await writeMemberFile(pod.memberDir, { ...member, memberId: '1' })
  t.same(await step(pod), ['VolumeOfAnotherPod'], 'with that of another member')
  await writeMemberFile(pod.memberDir, { ...member, memberId: id })
  t.same(await step(pod), ['start'], 'after `etcdctl member update`')
})

t.test('a pod that has joined beside the data of another etcd', async t => {
  const api = new FakeKubernetes()
  const pod = await createPod(t, 'data', api)
  const source = join(dirname(pod.memberDir.path), 'data')
  api.claim = { state: 'closed', clusterId: 'a', notices: [], idlePods: [] }
  api.offeredId = 'a'
  t.same(await step(pod), ['join'])
  const peerUrl = `https://etcd-0.${pod.pod.peerDomain}:2380`
  await writeMemberFile(pod.memberDir,
    { node: 'etcd-0', peerUrl, clientUrl: peerUrl, phase: 'joined', clusterId: 'a', memberId: '1' })
  await mkdir(pod.memberDir.join('etcd/member/wal'), { recursive: true })
  await writeFile(pod.memberDir.join('etcd/member/wal/0.wal'), '')

  const { first: later } = await startCluster(t)
  const { client } = createRawClient(t, later.clientUrl)
  for (let count = 0; count < 20; count++) await client.put('key').value('later')
  await later.stop()

  await utimes(databasePath(source), 0, 0)
  t.same(await step(pod), ['start'], 'starts if those files were only touched')
  await writeFile(databasePath(source), 'damaged')
  t.same(await step(pod), ['start'], 'or are unreadable')
  await rm(source, { recursive: true })
  t.same(await step(pod), ['start'], 'or are gone')
  t.notOk(await keepMember(pod.memberDir))

  await cp(later.dataDir, source, { recursive: true })
  t.same(await step(pod), ['ImportOutdated'], 'waits if that etcd has run')
  t.match(await explainOtherData(pod.pod, pod.memberDir), { remediation: /--from-local-data .* member keep/ })
  t.ok(await keepMember(pod.memberDir))
  t.same(await step(pod), ['start'], 'until the operator keeps its member')
})

t.test('the etcd that replays a copy connects to none of its former peers', async t => {
  const directory = new MemberDir(await temporaryDirectory(t))
  const etcdDir = directory.join('etcd')
  await mkdir(etcdDir)
  await cp(first.dataDir, etcdDir, { recursive: true })
  const ca = await createCa('throwaway')
  await storeCas(directory, { ca, clusterCa: undefined })
  await ensureLeaf(directory.leafFiles(), ca, { ...MEMBER_PROFILE, names: ['127.0.0.1'] })
  let connections = 0
  peer.on('connection', () => { connections++ })
  await withStagingEtcd({
    binary: await findTestEtcd(),
    etcdDir,
    pidFile: directory.join('etcd.pid'),
    certsFrom: directory,
    identity: { node: 'copy', peerUrl: 'https://127.0.0.1:1', clientUrl: 'https://127.0.0.1:2' },
    args: ['--force-new-cluster'],
    timeoutMs: 60_000,
    signal: new AbortController().signal
  }, async () => ok(undefined))
  t.equal(connections, 0)
})
