/** A pod's steps and its loop, against an in-memory Kubernetes API. test/integration/node.test.ts has the bootstrap. */
import { once } from 'node:events'
import { existsSync, readdirSync } from 'node:fs'
import * as fs from 'node:fs/promises'
import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import type { NodeOptions } from '../../../../src/cluster/node/node.ts'
import { errorMessage, LockkeeperError } from '../../../../src/lib/errors.ts'
import type { FenceNotice } from '../../../../src/member/api/fence-schemas.ts'
import { UrgentStop } from '../../../../src/member/errors.ts'
import { readFence, saveRecords } from '../../../../src/member/fencing/files.ts'
import { signRecord } from '../../../../src/member/fencing/records.ts'
import { readRestoreRecord, writeRestoreRecord } from '../../../../src/member/fencing/restore-record.ts'
import { fenceMember } from '../../../../src/member/fencing/stop-member.ts'
import { openClaim } from '../../../../src/platforms/kubernetes/arbiter.ts'
import type { Claim, IdlePod } from '../../../../src/platforms/kubernetes/claim.ts'
import { createReporter } from '../../../../src/platforms/kubernetes/context.ts'
import type { PodContext, PodDeps } from '../../../../src/platforms/kubernetes/context.ts'
import { diagnoseVolume } from '../../../../src/platforms/kubernetes/diagnosis.ts'
import { runPodLoop, SERVICE_DRAIN_MS } from '../../../../src/platforms/kubernetes/loop.ts'
import { enforceClaim } from '../../../../src/platforms/kubernetes/notices.ts'
import { requestOffer } from '../../../../src/platforms/kubernetes/offer.ts'
import { explainOtherData } from '../../../../src/platforms/kubernetes/other-data.ts'
import { leaveIfSurplus, reconcile } from '../../../../src/platforms/kubernetes/reconcile.ts'
import type { Voter } from '../../../../src/platforms/kubernetes/rollout-rules.ts'
import { prepareStart } from '../../../../src/platforms/kubernetes/start.ts'
import { unfencePods } from '../../../../src/platforms/kubernetes/unfence.ts'
import { saveVolumeId, VOLUME_ID_FILE } from '../../../../src/platforms/kubernetes/volume.ts'
import { SUSPEND_LOCK } from '../../../../src/platforms/process/suspension.ts'
import { serverFilePath } from '../../../../src/server/server-file.ts'
import { FakeKubernetes, step } from '../../../support/fake-kubernetes.ts'
import { serveReport } from '../../support/fence-server.ts'
import { mockSource } from '../../support/mock-source.ts'
import { describePod } from '../../../support/pod.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { advanceUntilSettled, createFileIoClock, createVirtualClock } from '../../../support/virtual-clock.ts'
import type { VirtualClock } from '../../../support/virtual-clock.ts'
import { ca, createMember, member, notice, NOTICE_MS, otherCa, served, signed } from '../../member/fixtures.ts'

type OtherData = typeof import('../../../../src/platforms/kubernetes/other-data.ts')

const RECORD = { request: 'backup', clusterId: 'a', revision: 1, targets: [], issuedAtMs: 0 }
const OWN = {
  peerUrl: 'https://etcd-0.etcd-peers.db.svc.cluster.test:2380',
  etcd: { endpoint: 'http://127.0.0.1:1', ca: undefined, cert: undefined, key: undefined }
}
const COPY = { ...OWN, peerUrl: 'https://etcd-0.etcd-peers.production.svc.cluster.test:2380', secret: 'secret' }
const closed = (clusterId: string, ...notices: FenceNotice[]): Claim =>
  ({ state: 'closed', clusterId, notices, idlePods: [] })

/** Returns a pod with the data of a member of cluster `a`, whose etcd is not running. */
async function createPod (
  t: Test, claim: Claim | undefined, deps: Partial<PodDeps> = {}
): Promise<{ api: FakeKubernetes, pod: PodContext }> {
  const api = new FakeKubernetes()
  api.claim = claim
  const pod = api.createPod('etcd-0', scratchDirectory(t), deps)
  await createMember(pod.memberDir, OWN)
  const walDir = pod.memberDir.join('etcd', 'member', 'wal')
  await mkdir(walDir, { recursive: true })
  await writeFile(join(walDir, '0.wal'), '')
  return { api, pod }
}

/** Runs the loop until the test ends. Returns each run of the node, which lasts until its signal aborts. */
async function runLoop (
  t: Test, pod: PodContext, stop = new AbortController()
): Promise<{ clock: VirtualClock, runs: NodeOptions[] }> {
  const clock = createFileIoClock(t)
  const runs: NodeOptions[] = []
  const runNode = async (options: NodeOptions): Promise<void> => {
    runs.push(options)
    options.onEvent?.({ kind: 'started', pid: 0, dataDir: pod.memberDir.path })
    if (!options.signal.aborted) await once(options.signal, 'abort')
  }
  const loop = runPodLoop({ ...pod, signal: stop.signal, deps: { ...pod.deps, clock, runNode } })
  t.teardown(async () => {
    stop.abort()
    await loop
  })
  await clock.advance(0)
  return { clock, runs }
}

t.test('nothing unsigned keeps a member from starting', async t => {
  const { api, pod } = await createPod(t, closed('b', signed('a', 'b', NOTICE_MS, otherCa)))
  t.same(await step(pod), ['start'])
  api.mode = 'down'
  t.same(await step(pod), ['start'], 'nor does an outage of the API')
})

t.test('a superseded pod stays stopped if the claim is deleted', async t => {
  const { api, pod } = await createPod(t, closed('b', notice))
  t.same(await step(pod), ['ClusterSuperseded'])
  api.claim = undefined
  t.same(await step(pod), ['ClusterSuperseded'])
})

t.test('a superseded pod moves its data aside only for a cluster that is not superseded too', async t => {
  const { api, pod } = await createPod(t, closed('c', notice, signed('b', 'c', NOTICE_MS + 1)))
  api.offeredId = 'b'
  t.same(await step(pod), ['ClusterSuperseded'])
  api.offeredId = 'c'
  t.same(await prepareStart(pod), { kind: 'join', moveAside: member.memberId })
})

t.test('a member that has left waits for an offer', async t => {
  const { pod } = await createPod(t, closed('a'))
  await createMember(pod.memberDir, { ...OWN, phase: 'left' })
  t.same(await step(pod), ['NoQuorum'])
})

t.test('a peer\'s service record lifts a fence that did not come from the claim', async t => {
  const { pod } = await createPod(t, closed('a'))
  await fenceMember(pod.memberDir, member, { notice, cause: 'notice' })
  await serveReport(t, pod.memberDir, { notices: [], service: served('a', NOTICE_MS + 1) })
  t.same(await step(pod), ['start'])
})

t.test('an unfinished restore serves only once it has the claim, and then needs no API', async t => {
  const { api, pod } = await createPod(t, closed('e'))
  await writeRestoreRecord(pod.memberDir, RECORD)
  await saveVolumeId(pod.memberDir, 'from an earlier wait for a bootstrap')
  t.same(await step(pod), ['RestoreIncomplete'])
  api.claim = closed('a')
  t.same(await step(pod), ['start'])
  api.mode = 'down'
  t.same(await step(pod), ['start'])
  t.has(await readRestoreRecord(pod.memberDir), { clusterId: 'a' }, 'a rerun still resumes, instead of restoring again')
})

t.test('a half-restored volume does not start', async t => {
  const { pod } = await createPod(t, closed('a'))
  const staged = await createMember(pod.memberDir.restoreStagingDir())
  for (const dir of [pod.memberDir, staged]) await writeRestoreRecord(dir, RECORD)
  t.same(await step(pod), ['RestoreIncomplete'])
})

t.test('each trace of an earlier cluster prevents a bootstrap', async t => {
  const api = new FakeKubernetes()
  const pod = api.createPod('etcd-0', scratchDirectory(t))
  t.same(await step(pod, pod), ['decide-again', 'WaitingForPods'])
  t.same(await step({ ...pod, pod: { ...pod.pod, mayBootstrap: false } }), ['BootstrapDisabled'])
  api.secret = { clusterId: 'a' }
  t.same(await step(pod), ['PreviousClusterFound'], 'a Secret')
  api.secret = {}
  for (const spec of [{ volumeName: 'pv' }, { dataSource: {} }, { dataSourceRef: {} }, { selector: {} }]) {
    api.volumes = { 'data-etcd-2': {}, 'data-etcd-3': spec }
    t.same(await step(pod), ['PreviousClusterFound'], `a retained volume with ${JSON.stringify(spec)}`)
  }
  api.volumes = {}
  await createMember(pod.memberDir, OWN)
  t.same(await step(pod), ['PreviousClusterFound'], 'a state file')
})

t.test('a volume claim that was never bound is no trace of a cluster', async t => {
  const api = new FakeKubernetes()
  api.volumes = { 'data-etcd-0': { volumeName: 'pv' }, 'data-etcd-2': { storageClassName: 'local' } }
  const pod = api.createPod('etcd-0', scratchDirectory(t))
  t.same(await step(pod, pod), ['decide-again', 'WaitingForPods'])
})

t.test('a volume gives up its ID before it joins, so that its data is never taken for a bootstrap', async t => {
  const api = new FakeKubernetes()
  const pod = api.createPod('etcd-0', scratchDirectory(t))
  await saveVolumeId(pod.memberDir, 'v')
  api.claim = closed('a')
  api.offeredId = 'a'
  t.same(await step(pod), ['join'])
  t.notOk(existsSync(pod.memberDir.join(VOLUME_ID_FILE)))
})

t.test('anything on a volume but our own files and those of the file system forbids a bootstrap', async t => {
  const outcomes = {
    'lost+found': 'WaitingForPods',
    'member/pki': 'WaitingForPods',
    'pgdata': 'ForeignDataFound',
    '.hidden': 'ForeignDataFound',
    'member/snap': 'ForeignDataFound',
    'member/wal': 'ForeignDataFound'
  }
  for (const [path, expected] of Object.entries(outcomes)) {
    const volume = scratchDirectory(t)
    await mkdir(join(volume, path), { recursive: true })
    const pod = new FakeKubernetes().createPod('etcd-0', volume)
    t.same(await step(pod, pod), ['decide-again', expected], path)
  }
})

t.test('a pod does not offer to delete a volume that it cannot read', async t => {
  const pod = new FakeKubernetes().createPod('etcd-0', scratchDirectory(t))
  const directory = join(dirname(pod.memberDir.path), 'data')
  await mkdir(directory)
  // Permissions would not stop root, but a link to itself does.
  await symlink('member', join(directory, 'member'))
  const { message, remediation } = await explainOtherData(pod.pod, pod.memberDir) ?? {}
  t.match(message, `cannot read ${directory}`)
  t.match(remediation, 'podSecurityContext')
  t.notMatch(remediation, 'delete')
})

t.test('a copy waits, and says how to make a cluster of it', async t => {
  const { pod } = await createPod(t, closed('a'))
  await createMember(pod.memberDir, COPY)
  t.same(await step(pod, pod), ['decide-again', 'VolumeOfAnotherPod'])
  const action = await prepareStart(pod)
  const command = 'kubectl --namespace db exec etcd-0 -- lockkeeper restore --yes --from-local-data --new-ca'
  t.match(action.kind === 'wait' && errorMessage(action.error), command)
})

t.test('the remedy for the volume of another pod in the release is to bind it again', async t => {
  const { pod: { pod, memberDir } } = await createPod(t, closed('a'))
  t.equal(await explainOtherData(pod, memberDir), undefined)
  await createMember(memberDir, { peerUrl: OWN.peerUrl.replace('etcd-0', 'etcd-1') })
  t.match(await explainOtherData(pod, memberDir), { message: 'belongs to etcd-1.', remediation: /^Bind each volume/ })
})

t.test('a copy neither polls the original\'s peers nor leaves its cluster', async t => {
  const { api, pod } = await createPod(t, closed('a'))
  await createMember(pod.memberDir, COPY)
  await fenceMember(pod.memberDir, member, { notice, cause: 'notice' })
  await serveReport(t, pod.memberDir, { notices: [], service: served('a', NOTICE_MS + 1) })
  await step(pod)
  t.ok(await readFence(pod.memberDir, member))
  api.replicas = 1
  await t.resolves(leaveIfSurplus({ ...pod, pod: describePod('etcd-2') }))
})

t.test('a copy joins another cluster without any file of the original, and keeps those', async t => {
  const { api, pod } = await createPod(t, closed('b'))
  await createMember(pod.memberDir, COPY)
  const serverFile = serverFilePath(dirname(pod.memberDir.path))
  await writeFile(serverFile, '{}')
  api.offeredId = 'b'
  t.same(await step(pod), ['decide-again'])
  t.notOk(existsSync(serverFile), 'commands would find the original\'s URL there')
  t.same(await prepareStart(pod), { kind: 'join', moveAside: undefined })
  t.notOk(existsSync(pod.memberDir.join('member.json')))
  const paths = readdirSync(dirname(pod.memberDir.path), { recursive: true, encoding: 'utf8' })
  t.match(paths.filter(path => path.endsWith('.wal')), [/^member\.aside-/])
})

t.test('a Secret alone is no offer', async t => {
  const { api, pod } = await createPod(t, closed('b'))
  api.secret = { clusterId: 'b' }
  await t.rejects(requestOffer(pod), { code: 'WaitingForToken' })
})

t.test('a running member reports a stale claim, and stops for a signed notice', async t => {
  const { api, pod } = await createPod(t, closed('b', signed('a', 'b', NOTICE_MS, otherCa)))
  const { clock } = await runLoop(t, pod)
  t.same([api.events, await readFence(pod.memberDir, member)], [['ClusterIdMismatch'], undefined])
  api.claim = closed('b', notice)
  await clock.advance(3_000)
  t.same(await readFence(pod.memberDir, member), { notice, cause: 'command' })
})

t.test('a restart never joins', async t => {
  const { api, pod } = await createPod(t, closed('a'))
  api.secret = { 'token': 'token', 'ca.crt': ca.cert }
  const { runs: [run] } = await runLoop(t, pod)
  t.equal(run!.moveAside, undefined)
  await t.rejects((run!.token as () => Promise<unknown>)(), { code: 'WaitingForToken' })
})

t.test('the loop runs no node while the pod is fenced, and replaces it once there is an offer', async t => {
  const { api, pod } = await createPod(t, closed('b', notice))
  const { clock, runs } = await runLoop(t, pod)
  t.same([runs, api.events], [[], ['ClusterSuperseded']])
  api.offeredId = 'b'
  await clock.advance(1_000)
  t.has(runs, [{ moveAside: member.memberId }])
})

t.test('a pod whose cluster loses quorum while it waits for admission states that it is idle', async t => {
  const api = new FakeKubernetes()
  api.claim = closed('a')
  api.offeredId = 'a'
  const runNode = async ({ giveUpOn, signal }: NodeOptions): Promise<void> => {
    api.offeredId = undefined
    if (giveUpOn?.has('NoQuorum') === true) throw new LockkeeperError('no quorum', { code: 'NoQuorum' })
    await once(signal, 'abort')
  }
  const clock = createFileIoClock(t)
  const stop = new AbortController()
  const loop = runPodLoop({ ...api.createPod('etcd-0', scratchDirectory(t), { clock, runNode }), signal: stop.signal })
  await clock.advance(1_000)
  t.has(api.claim, { idlePods: [{ name: 'etcd-0' }] })
  stop.abort()
  await loop
})

t.test('a restore stops the node for as long as it holds its lock', async t => {
  const locks = new Set<string>()
  const { pod } = await createPod(t, closed('a'), { isLocked: async name => locks.has(name) })
  const { clock, runs } = await runLoop(t, pod)
  locks.add(SUSPEND_LOCK)
  await clock.advance(500)
  t.same(runs.map(({ signal }) => signal.reason instanceof UrgentStop), [true])
  locks.clear()
  await clock.advance(1_000)
  t.same(runs.map(({ signal }) => signal.aborted), [true, false])
})

t.test('a pod that is stopped keeps serving until its Service has dropped it', async t => {
  const { pod } = await createPod(t, closed('a'))
  const sigterm = new AbortController()
  const { clock, runs: [run] } = await runLoop(t, pod, sigterm)
  run!.onEvent?.({ kind: 'voter', node: 'etcd-0', clusterId: 'a', members: 3, clientUrl: '' })
  sigterm.abort()
  await clock.advance(SERVICE_DRAIN_MS - 1)
  t.notOk(run!.signal.aborted)
  await clock.advance(1)
  t.ok(run!.signal.aborted)
  t.notOk(run!.signal.reason instanceof UrgentStop)
})

t.test('the loop leaves a volume alone that another process has locked', async t => {
  const { pod } = await createPod(t, closed('a'), { tryLock: async () => undefined })
  t.same((await runLoop(t, pod)).runs, [])
})

t.test('a pod that a rollout stops while another is down', async t => {
  async function startDelayedStop (
    t: Test
  ): Promise<{ api: FakeKubernetes, up: Set<string>, isServingAfter: (ms: number) => Promise<boolean> }> {
    const up = new Set(['etcd-0', 'etcd-1'])
    const voters = (): Voter[] => ['etcd-0', 'etcd-1', 'etcd-2'].map(name => ({ name, isUp: up.has(name) }))
    const { api, pod } = await createPod(t, closed('a'), { readVoters: async () => voters() })
    const sigterm = new AbortController()
    const { clock, runs } = await runLoop(t, pod, sigterm)
    Object.assign(api, { replicas: 3, revision: 'new' })
    api.pods.set('etcd-0', { gracePeriodSeconds: 60 })
    sigterm.abort()
    const isServingAfter = async (ms: number): Promise<boolean> => {
      await clock.advance(ms)
      return runs[0]?.signal.aborted === false
    }
    t.ok(await isServingAfter(2_000))
    return { api, isServingAfter, up }
  }

  await t.test('serves through a rollback and an outage of the API, until the other is back', async t => {
    const { api, isServingAfter, up } = await startDelayedStop(t)
    t.ok(api.events.includes('RolloutWaiting'))
    api.revision = 'old'
    t.ok(await isServingAfter(2_000))
    api.mode = 'down'
    t.ok(await isServingAfter(2_000))
    up.add('etcd-2')
    t.notOk(await isServingAfter(2_000))
  })

  for (const object of ['namespace', 'statefulSet'] as const) {
    await t.test(`does not hold up the deletion of its ${object}`, async t => {
      const { api, isServingAfter } = await startDelayedStop(t)
      api.terminating = object
      t.notOk(await isServingAfter(2_000))
    })
  }

  await t.test('stops once the release is uninstalled, which revokes its access to the API', async t => {
    const { api, isServingAfter } = await startDelayedStop(t)
    api.mode = 'denying'
    t.ok(await isServingAfter(5_000))
    t.notOk(await isServingAfter(15_000))
  })

  await t.test('stops in time to shut down before the kubelet kills it', async t => {
    const { isServingAfter } = await startDelayedStop(t)
    t.ok(await isServingAfter(25_000))
    t.notOk(await isServingAfter(5_000))
  })
})

t.test('a running pod deletes one whose template cannot run', async t => {
  const { api, pod } = await createPod(t, closed('a'))
  api.pods.set('etcd-1', { revision: 'mistyped', isRunning: false })
  const { clock } = await runLoop(t, pod)
  await clock.advance(1_000)
  t.has(Object.fromEntries(api.pods), { 'etcd-1': { gracePeriodSeconds: 1_800 } })
  t.notOk(api.pods.has('etcd-0'))
})

t.test('a pod that cannot start its member gives way to a new template, unless a restore is at work', async t => {
  for (const isRestoring of [false, true]) {
    const { api, pod } = await createPod(t, closed('b', notice), { isLocked: async () => isRestoring })
    api.revision = 'new'
    const { clock } = await runLoop(t, pod)
    await clock.advance(10_000)
    t.notOk(api.pods.has('etcd-0'))
    await clock.advance(20_000)
    t.equal(api.pods.has('etcd-0'), !isRestoring)
  }
})

t.test('a pod that has served keeps its template, however often its etcd exits', async t => {
  const { api, pod } = await createPod(t, closed('a'))
  api.revision = 'new'
  const [clock, stop] = [createFileIoClock(t), new AbortController()]
  let exits = 0
  async function runNode ({ onEvent }: NodeOptions): Promise<void> {
    onEvent?.({ kind: 'voter', node: 'etcd-0', clusterId: 'a', members: 2, clientUrl: '' })
    throw new Error(`exit ${++exits}`)
  }
  const loop = runPodLoop({ ...pod, signal: stop.signal, deps: { ...pod.deps, clock, runNode } })
  await clock.advance(30_000)
  stop.abort()
  await loop
  t.ok(exits > 6)
  t.notOk(api.pods.has('etcd-0'))
})

t.test('a pod with plain HTTP waits for its password before it takes part in a cluster', async t => {
  const api = new FakeKubernetes()
  const context = api.createPod('etcd-0', scratchDirectory(t))
  const passwordFile = join(scratchDirectory(t), 'password')
  const { clock } = await runLoop(t, { ...context, pod: { ...context.pod, servesPlainHttp: true, passwordFile } })
  await writeFile(passwordFile, '\n')
  await clock.advance(5_000)
  t.same([...new Set(api.events)], ['PasswordMissing'])
  t.equal(api.claim, undefined)
  await writeFile(passwordFile, 'secret')
  await clock.advance(5_000)
  t.has(api.claim, { state: 'open' })
})

t.test('only a member with quorum publishes its notices', async t => {
  let hasQuorum = false
  const { api, pod } = await createPod(t, closed('e'), { hasQuorum: async () => hasQuorum })
  const issued = signed('e', 'a', NOTICE_MS)
  await saveRecords(pod.memberDir, member, [signRecord(issued, { peerUrls: [], servers: [] }, ca.key)])
  await enforceClaim(pod)
  t.same(api.claim, closed('e'))
  hasQuorum = true
  await enforceClaim(pod)
  t.same(api.claim, closed('a', issued))
})

t.test('a member without quorum writes no Secret', async t => {
  const { api, pod } = await createPod(t, closed('a'))
  t.same([await reconcile(pod, false), api.secret], [false, {}])
})

const UNFENCE = { member, caKey: ca.key, otherCaKey: undefined, isForced: false, confirm: async () => {} }

t.test('an unfence withdraws the notice, even if the older claim is put back', async t => {
  const { api, pod } = await createPod(t, closed('b', notice))
  await step(pod)
  t.has(await unfencePods(pod.objects, { ...UNFENCE, memberDir: pod.memberDir }), [{ notice: { clusterId: 'b' } }])
  t.has(api.claim, { clusterId: 'a', notices: [notice, { clusterId: 'b', supersededBy: 'a' }] })
  api.claim = closed('b', notice)
  t.same(await step(pod), ['start'])
})

t.test('an unfence stops a cluster that has a ready pod only if forced', async t => {
  const { api, pod: { objects, memberDir } } = await createPod(t, closed('b', notice))
  const request = { ...UNFENCE, memberDir }
  api.readyReplicas = 1
  await t.rejects(unfencePods(objects, { ...request, isForced: false }), { code: 'ClusterHasQuorum' })
  t.same(api.claim, closed('b', notice))
  t.has(await unfencePods(objects, { ...request, isForced: true }), [{ notice: { clusterId: 'b' } }])
})

t.test('of two concurrent restores, one takes the claim, and later ones keep its notices', async t => {
  const { api, pod: { pod, objects } } = await createPod(t, closed('a'))
  const claim = openClaim(pod, objects)
  const restore = async (clusterId: string, predecessorId: string): Promise<number | undefined> =>
    claim.take({ ...RECORD, clusterId, predecessorId }, atMs => [signed(predecessorId, clusterId, atMs)])
  api.mode = 'losing responses'
  t.equal(await restore('b', 'a'), undefined)
  api.mode = 'working'
  t.ok(await restore('b', 'a'), 'a lost response does not turn the winner into a loser')
  await t.rejects(restore('c', 'a'), { code: 'AlreadyRestored' })
  t.ok(await restore('d', 'b'))
  t.has(api.claim, { clusterId: 'd', notices: [{ clusterId: 'a' }, { clusterId: 'a' }, { clusterId: 'b' }] })
})

t.test('a restore sees no lapsed statement and no withdrawn notice', async t => {
  const withdrawal = signed('b', 'a', NOTICE_MS + 1)
  const idlePods = [{ name: 'etcd-1', uid: 'former', isEmpty: true }]
  const { api, pod: { pod, objects } } = await createPod(t, { ...closed('a', notice, withdrawal), idlePods })
  api.readyReplicas = 1
  const { claimedId, readyPods, idleUrls, notices } = await openClaim(pod, objects).read()
  t.same([claimedId, readyPods, idleUrls, notices], ['a', 1, [], [withdrawal]])
})

t.test('a restore counts a pod as idle only if the pod says so again', async t => {
  const state = (name: string): IdlePod => ({ name, uid: describePod(name).uid, isEmpty: true })
  const idlePods = [state('etcd-1'), state('etcd-2')]
  const { api, pod: { pod, objects } } = await createPod(t, { ...closed('a'), idlePods })
  for (const name of ['etcd-1', 'etcd-2', 'etcd-3']) api.createPod(name, '')
  const clock = createVirtualClock()
  // The statement of etcd-3 was not asked for, so it may come from a claim that was put back.
  clock.after(5_000, () => {
    api.claim = { ...closed('a'), idlePods: [...api.claim!.idlePods, state('etcd-1'), state('etcd-3')] }
  })
  const { idleUrls } = await advanceUntilSettled(clock, openClaim(pod, objects, clock).read())
  t.same(idleUrls, [`https://etcd-1.${pod.peerDomain}:2380`])
})

t.test('a pod that may not write to its empty volume says when to delete the claim', async t => {
  let canEnter = true
  // No permission would stop root.
  const access = async (path: string, mode?: number): Promise<void> => {
    if (mode === fs.constants.W_OK || !canEnter) throw Object.assign(new Error(), { code: 'EACCES' })
    return fs.access(path, mode)
  }
  const { explainUnwritableVolume } = await mockSource<OtherData>(t, 'platforms/kubernetes/other-data.ts', {
    'node:fs/promises': { ...fs, access }
  })
  const { pod, memberDir } = new FakeKubernetes().createPod('etcd-0', scratchDirectory(t))
  t.match(await explainUnwritableVolume(pod, memberDir), { remediation: /not mounted.*Only if.*delete pvc/ })
  canEnter = false
  t.equal(await explainUnwritableVolume(pod, memberDir), undefined, 'but not if it cannot see what the volume has')
  canEnter = true
  await createMember(memberDir, OWN)
  t.equal(await explainUnwritableVolume(pod, memberDir), undefined, 'but not once the volume has a member')
})

t.test('a pod whose volume directory was deleted says so in its Event and in doctor', async t => {
  const volumeDir = join(scratchDirectory(t), 'volume')
  await mkdir(volumeDir)
  // Like a mount, a descriptor keeps a deleted directory reachable.
  const mount = await fs.open(volumeDir)
  await fs.rmdir(volumeDir)
  const api = new FakeKubernetes()
  api.claim = closed('a')
  api.offeredId = 'a'
  const runNode = async (): Promise<void> => fs.mkdir(`/proc/self/fd/${mount.fd}/member`)
  const pod = api.createPod('etcd-0', `/proc/self/fd/${mount.fd}`, { runNode })
  t.has(await diagnoseVolume(pod.pod, pod.memberDir), { code: 'VolumeNotWritable' })

  const stop = new AbortController()
  const report = (reason: string): void => { stop.abort(reason) }
  await runPodLoop({ ...pod, report, signal: stop.signal })
  t.equal(stop.signal.reason, 'VolumeNotWritable')
  await mount.close()
})

t.test('a routine wait is reported once it has lasted, and any wait only every five minutes', async t => {
  const [api, clock] = [new FakeKubernetes(), createVirtualClock()]
  const { objects, logger } = api.createPod('etcd-0', '')
  const report = createReporter(objects, logger, clock)
  for (const ms of [20_000, 280_000, 0]) {
    for (const reason of ['Queued', 'ScaledDown']) report(reason, '')
    await clock.advance(ms)
  }
  t.same(api.events, ['ScaledDown', 'Queued', 'ScaledDown'])
})
