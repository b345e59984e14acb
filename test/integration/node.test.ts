/** Checks `lockkeeper run`, and the bootstrap of a pod against an in-memory Kubernetes API. */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { AppsV1Api, CoreV1Api } from '@kubernetes/client-node'
import { pino } from 'pino'
import t from 'tap'
import type { RunFlags } from '../../src/config/options.ts'
import { errorCode } from '../../src/lib/errors.ts'
import { findFreePort } from '../../src/lib/free-port.ts'
import type { KubernetesCall } from '../../src/lib/kubernetes.ts'
import { signNotice } from '../../src/member/fencing/notice.ts'
import type { FenceRecord } from '../../src/member/fencing/records.ts'
import type { ClosedClaim } from '../../src/member/kubernetes/claim.ts'
import type { PodContext } from '../../src/member/kubernetes/context.ts'
import { ReleaseObjects } from '../../src/member/kubernetes/objects.ts'
import { takeClaim } from '../../src/member/kubernetes/restore.ts'
import { prepareVolume, VOLUME_ID_FILE } from '../../src/member/kubernetes/volume.ts'
import { readRestoreRecord, writeRestoreRecord } from '../../src/member/restore/commit.ts'
import { mustYield } from '../../src/member/restore/rules.ts'
import { readDataIds } from '../../src/member/state/directory.ts'
import { reserveMemberDir } from '../../src/member/state/member-file.ts'
import { createClusterPki } from '../../src/pki/cluster-pki.ts'
import type { Teardown } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { lockkeeper, startCommand, temporaryDirectory } from '../support/server.ts'
import type { StatusOutput } from '../support/server.ts'

t.test('`run` bootstraps or joins, serves the API, and restarts without --init or a token', async t => {
  const [first, second] = [await temporaryDirectory(t), await temporaryDirectory(t)]
  const listFlags = async (name: string, dataDir: string): Promise<string[]> => [
    'run', `--name=${name}`, `--data-dir=${dataDir}`, `--listen=127.0.0.1:${await findFreePort()}`,
    `--peer-url=${await freeUrl('https')}`
  ]
  const [firstFlags, secondFlags] = [await listFlags('a', first), await listFlags('b', second)]
  t.match(await lockkeeper(...firstFlags), { code: 2, stderr: 'token is required' }, 'never bootstraps unasked')
  await startCommand(t, [...firstFlags, '--init']).waitForLog({ event: 'ready' })

  const tokenFile = join(second, 'token')
  await writeFile(tokenFile, (await lockkeeper('token', 'create', `--data-dir=${first}`)).stdout)
  const joiner = startCommand(t, [...secondFlags, `--token-file=${tokenFile}`])
  await joiner.waitForLog({ event: 'ready' })
  t.equal(await joiner.stop(), 0)

  await startCommand(t, [...secondFlags, '--log-level=debug']).waitForLog({ event: 'member-voter' })
  const status = JSON.parse((await lockkeeper('status', '--json', `--data-dir=${second}`)).stdout) as StatusOutput
  t.same(status.members.map(({ name, role }) => `${name} ${role}`).sort(), ['a voter', 'b voter'])
})

t.test('doctor tells a host that has lost its data how to rejoin', async t => {
  const dataDir = await temporaryDirectory(t)
  await reserveMemberDir(dataDir)
  const { code, stdout } = await lockkeeper('doctor', '--json', `--data-dir=${dataDir}`)
  t.equal(code, 1)
  t.match(JSON.parse(stdout), { findings: [{ code: 'MemberMissing', remediation: '--token-file -' }] })
})

interface ConfigMap {
  readonly metadata?: { readonly resourceVersion?: string }
  readonly data?: Record<string, string>
}

/** The API of a release with two pods. */
class FakeKubernetes {
  claim: ConfigMap | undefined
  mode: 'working' | 'losing responses' | 'down' = 'working'
  #version = 0

  readonly call: KubernetesCall = async run => {
    if (this.mode === 'down') throw new Error('connection refused')
    const write = async ({ body }: { body: ConfigMap }): Promise<ConfigMap | undefined> => {
      if (body.metadata?.resourceVersion !== this.claim?.metadata?.resourceVersion) return undefined
      this.claim = { data: body.data ?? {}, metadata: { resourceVersion: String(++this.#version) } }
      if (this.mode === 'losing responses') throw new Error('connection reset')
      return this.claim
    }
    const core = {
      readNamespacedConfigMap: async () => this.claim,
      createNamespacedConfigMap: write,
      replaceNamespacedConfigMap: write,
      readNamespacedSecret: async () => ({}),
      listNamespacedPersistentVolumeClaim: async () => ({ items: [] })
    }
    const apps = { readNamespacedStatefulSet: async () => ({ spec: { replicas: 2 } }) }
    return run(core as unknown as CoreV1Api, apps as unknown as AppsV1Api)
  }

  /** Returns a pod with an empty volume. */
  async createPod (t: Teardown, name: string): Promise<PodContext> {
    const peerDomain = 'etcd-peers.db.svc.test'
    const pod = { name, uid: '', namespace: 'db', statefulSet: 'etcd', peerDomain, passwordFile: undefined }
    return {
      pod,
      flags: { init: true, etcdFlags: [] } as unknown as RunFlags,
      dataDir: await temporaryDirectory(t),
      objects: new ReleaseObjects(pod, this.call),
      logger: pino({ enabled: false }),
      report: () => {},
      signal: new AbortController().signal
    }
  }
}

/** Lets the pods take one step each, in order. Returns what each did: `start`, `retry` or the reason for waiting. */
async function step (...pods: readonly PodContext[]): Promise<string[]> {
  const outcomes: string[] = []
  for (const pod of pods) outcomes.push(await prepareVolume(pod).then(it => it === 'retry' ? it : 'start', errorCode))
  return outcomes
}

t.test('one volume is bootstrapped, even if the response to every write is lost', async t => {
  const api = new FakeKubernetes()
  const [founder, other] = [await api.createPod(t, 'etcd-1'), await api.createPod(t, 'etcd-0')]
  api.mode = 'losing responses'
  t.same(await step(founder, founder), ['KubernetesUnavailable', 'WaitingForPods'])
  t.same(await step(other, other, founder), ['KubernetesUnavailable', 'WaitingForFounder', 'retry'])
  t.same(await step(other), ['WaitingForFounder'], 'the claim is open until the founder closes it')
  t.same(await step(founder, founder, other), ['KubernetesUnavailable', 'start', 'start'])
  t.match(api.claim?.data?.['claim.json'], (await readDataIds(founder.dataDir))?.clusterId ?? 'a cluster')
  t.equal(await readDataIds(other.dataDir), undefined)

  api.mode = 'down'
  t.same(await step(founder, other), ['start', 'KubernetesUnavailable'], 'only a pod without data needs the API')
})

t.test('a founder that returns after its claim has passed on never serves its own cluster', async t => {
  const api = new FakeKubernetes()
  const [founder, other] = [await api.createPod(t, 'etcd-0'), await api.createPod(t, 'etcd-1')]
  await step(founder, other, founder)
  t.ok(await readDataIds(founder.dataDir), 'it has bootstrapped')
  api.mode = 'down'
  t.same(await step(founder), ['KubernetesUnavailable'], 'and does not start before it has closed the claim')

  api.mode = 'working'
  const successor = await api.createPod(t, 'etcd-0')
  t.same(await step(successor, successor, successor), ['retry', 'retry', 'start'])
  t.same(await step(founder, founder), ['retry', 'start'])
  t.equal(await readDataIds(founder.dataDir), undefined)
  t.notOk(existsSync(join(founder.dataDir, VOLUME_ID_FILE)))
})

t.test('a member does not start while the claim names another cluster', async t => {
  const api = new FakeKubernetes()
  const [founder, other] = [await api.createPod(t, 'etcd-0'), await api.createPod(t, 'etcd-1')]
  t.equal((await step(founder, other, founder, founder)).at(-1), 'start')
  await (await other.objects.readClaim()).write({ clusterId: 'b' })
  t.same(await step(founder), ['ClusterIdMismatch'])
  api.mode = 'down'
  t.same(await step(founder), ['start'], 'an API that does not respond is no evidence')
  api.mode = 'working'
  api.claim = undefined
  t.same(await step(founder), ['start'], 'deleting the claim keeps this cluster')
})

t.test('an unfinished restore serves only once it has the claim', async t => {
  const api = new FakeKubernetes()
  const [restored, other] = [await api.createPod(t, 'etcd-0'), await api.createPod(t, 'etcd-1')]
  await step(restored, other, restored, restored)
  const { clusterId } = (await readDataIds(restored.dataDir))!
  await writeRestoreRecord(restored.dataDir, { request: 'backup', clusterId, revision: 1, fences: [] })
  await (await other.objects.readClaim()).write({ clusterId: 'b' })
  t.same(await step(restored), ['RestoreIncomplete'])
  api.claim = undefined
  t.same(await step(restored), ['RestoreIncomplete'], 'deleting the claim does not start a second cluster')
  await writeFile(join(restored.dataDir, VOLUME_ID_FILE), 'id')
  t.same(await step(restored), ['RestoreIncomplete'], 'even if the volume was waiting for a bootstrap before')
  await (await other.objects.readClaim()).write({ clusterId })
  api.mode = 'down'
  t.same(await step(restored), ['RestoreIncomplete'], 'an outage of the API does not either')
  api.mode = 'working'
  t.same(await step(restored), ['start'])
  api.mode = 'down'
  t.same(await step(restored), ['start'], 'once it has had the claim, it starts without the API')
  t.has(await readRestoreRecord(restored.dataDir), { clusterId }, 'a rerun still resumes, instead of restoring again')
})

t.test('an interrupted restore yields to a later one, and to a predecessor that has regained quorum', async t => {
  const record = { request: 'backup', clusterId: 'b', revision: 1, fences: [], predecessorId: 'a' }
  const listWinners = (hasQuorum: boolean, isForced: boolean): string[] =>
    ['a', 'b', 'c'].filter(clusterId => mustYield(record, { clusterId, url: '', hasQuorum }, isForced))
  t.same(listWinners(false, false), ['c'])
  t.same(listWinners(true, false), ['a', 'c'])
  t.same(listWinners(true, true), ['c'])
})

t.test('of two concurrent restores, one takes the claim, and later ones keep its notices', async t => {
  const { objects } = await new FakeKubernetes().createPod(t, 'etcd-0')
  const { key } = (await createClusterPki(undefined)).etcdCa
  const restore = async (clusterId: string, claimedId: string): Promise<boolean> => {
    const statement = { clusterId: claimedId, supersededBy: clusterId, peerUrl: 'https://etcd-0:2380', isForced: false }
    const notice = signNotice({ ...statement, issuedAt: new Date().toISOString() }, key)
    return takeClaim(objects, { request: 'backup', clusterId, revision: 1, fences: [{ notice } as FenceRecord] })
  }
  await (await objects.readClaim()).write({ clusterId: 'a' })
  t.ok(await restore('b', 'a'))
  t.ok(await restore('b', 'a'), 'a lost response does not turn the winner into a loser')
  await t.rejects(restore('c', 'a'), { code: 'AlreadyRestored' })
  t.ok(await restore('d', 'b'))
  const { notices = [] } = (await objects.readClaim()).value as ClosedClaim
  t.same(notices.map(({ clusterId }) => clusterId), ['a', 'b'])
})
