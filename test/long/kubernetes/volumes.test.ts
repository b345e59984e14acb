/** Checks the chart on volumes that have a past: copies, those of another pod, and those of another chart. */
import t from 'tap'
import { buildWorkload } from '../../tools/soak/workload.ts'
import { capture } from '../../support/capture.ts'
import { until } from '../../support/until.ts'
import {
  BUSYBOX, ChartRelease, etcdctl, install, listPods, RECOVERY_TIMEOUT_MS, RESTRICTED_CONTAINER, StaticRelease
} from './release.ts'
import type { Release } from './release.ts'

const PODS = listPods(3)
const RUN_AS_ETCD = { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: 'RuntimeDefault' } }

type Shell = (script: string, input?: Buffer) => Promise<string>

/** Runs scripts in a pod that has the volume of each stopped pod at `/etcd-N`. Creates the volumes if necessary. */
async function withVolumes<T> (release: Release, work: (shell: Shell) => Promise<T>): Promise<T> {
  const claimSpec = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } }
  const existing = await release.kubectl('get pvc --output=name')
  const claims = PODS.map(pod => `data-${pod}`).filter(name => !existing.includes(name))
    .map(name => ({ apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata: { name }, spec: claimSpec }))
  const spec = {
    terminationGracePeriodSeconds: 0,
    securityContext: RUN_AS_ETCD,
    containers: [{
      name: 'shell', image: BUSYBOX, command: ['sleep', 'inf'], securityContext: RESTRICTED_CONTAINER,
      volumeMounts: PODS.map(name => ({ name, mountPath: `/${name}` }))
    }],
    volumes: PODS.map(name => ({ name, persistentVolumeClaim: { claimName: `data-${name}` } }))
  }
  const items = [...claims, { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'shell' }, spec }]
  await release.kubectl('create --filename=-', [], JSON.stringify({ apiVersion: 'v1', kind: 'List', items }))
  await release.kubectl('wait pod/shell --for=condition=Ready --timeout=3m')
  const result = await work(async (script, input) => release.kubectl('exec --stdin shell -- sh -ec', [script], input))
  await release.kubectl('delete pod/shell')
  return result
}

async function stopPods (release: Release): Promise<void> {
  await release.kubectl('scale statefulset/etcd --replicas=0')
  await release.kubectl('wait --for=delete --timeout=3m', PODS.map(pod => `pod/${pod}`))
}

async function swapFirstVolumes (release: Release): Promise<void> {
  await stopPods(release)
  await withVolumes(release, async shell =>
    shell('mv /etcd-0/member /etcd-1/swapped; mv /etcd-1/member /etcd-0/; mv /etcd-1/swapped /etcd-1/member'))
  await release.kubectl('scale statefulset/etcd --replicas=3')
}

/** Runs the `lockkeeper` command from a pod's Event, exactly as it is printed. */
async function followEvent (release: ChartRelease, pod: string, reason: string): Promise<string> {
  await release.waitForReason(pod, reason)
  const selector = `involvedObject.uid=${await release.readUid(`pod/${pod}`)},reason=${reason}`
  const message = await release.kubectl(`get events --field-selector=${selector} --output=jsonpath={..message}`)
  return release.kubectl(capture(/`kubectl (--namespace \S+ exec [^`]+)`/, message))
}

async function readValue (release: Release, pod: string): Promise<string> {
  return etcdctl(release, pod, 'get k --print-value-only')
}

buildWorkload()

t.test('the volumes of a release', async t => {
  const production = await install(t, new ChartRelease())
  const productionId = await production.waitUntilWhole()
  await etcdctl(production, 'etcd-0', 'put k production')
  await stopPods(production)
  const archive = await withVolumes(production, async shell => shell('cd /; tar -cz etcd-?/* | base64'))
  await production.kubectl('scale statefulset/etcd --replicas=3')
  await production.waitUntilWhole()

  await t.test('become an independent cluster in another namespace, and only on command', async t => {
    const staging = new ChartRelease()
    await staging.createNamespace(t)
    await withVolumes(staging, async shell => shell('base64 -d | tar -xz -C /', Buffer.from(archive)))
    await staging.apply()
    for (const pod of PODS) await staging.waitForReason(pod, 'VolumeOfAnotherPod')
    await production.kubectl('delete pod/etcd-1')
    t.equal(await production.waitUntilWhole(), productionId, 'an original returns to its place')

    for (const command of ['leave', 'member remove --yes etcd-2', 'token create']) {
      await t.rejects(staging.lockkeeper('etcd-1', command), /this volume belongs to etcd-1/, command)
    }
    await t.rejects(staging.lockkeeper('etcd-1', 'doctor --json'), /"ForeignData"/)

    t.match(await followEvent(staging, 'etcd-1', 'VolumeOfAnotherPod'), 'Do not contact or fence the original')
    await staging.startClients(t)
    t.not(await staging.waitUntilWhole(), productionId)
    t.equal(await readValue(staging, 'etcd-2'), 'production')
    await etcdctl(staging, 'etcd-0', 'put k staging')
    t.equal(await readValue(production, 'etcd-0'), 'production')
    const readCa = async (release: Release): Promise<string> =>
      release.kubectl('get secret/etcd-client --output=jsonpath={.data.ca\\.crt}')
    t.not(await readCa(staging), await readCa(production), 'its clients have no access to production')
    t.strictSame((await staging.readClaim() as { notices?: unknown }).notices, [], 'it has fenced nothing')
    t.has(JSON.parse(String(await staging.lockkeeper('etcd-0', 'doctor --json'))), { ok: true })
  })

  await t.test('wait if they are bound to each other\'s pods, and lose nothing', async t => {
    await swapFirstVolumes(production)
    for (const pod of ['etcd-0', 'etcd-1']) await production.waitForReason(pod, 'VolumeOfAnotherPod')
    await swapFirstVolumes(production)
    t.equal(await production.waitUntilWhole(), productionId)
    t.same(production.checkHistory(), [])
  })

  await t.test('can also be restored where they are', async t => {
    await swapFirstVolumes(production)
    await production.waitUntilIdle('etcd-1')
    await followEvent(production, 'etcd-0', 'VolumeOfAnotherPod').catch(async (error: unknown) => {
      // The clients were writing while the pods stopped, so the pod that has its own volume may be ahead.
      t.match(String(error), /etcd-2\S+ has newer data .* Run this command on that host/)
      await production.lockkeeper('etcd-2', 'restore --yes --from-local-data')
    })
    t.not(await production.waitUntilWhole(), productionId)
    t.equal(await readValue(production, 'etcd-2'), 'production')
  })
})

t.test('a migration that was abandoned is repeated', async t => {
  const former = new StaticRelease()
  await former.createNamespace(t)
  const release = new ChartRelease(former.namespace)
  async function migrateAfterWrite (value: string): Promise<void> {
    await former.apply()
    await until('the other chart serves', async () => etcdctl(former, 'etcd-0', `put k ${value}`), RECOVERY_TIMEOUT_MS)
    await former.kubectl('rollout status statefulset/etcd --timeout=3m')
    await former.uninstall()
    await release.apply()
  }
  async function expectValue (value: string): Promise<void> {
    await release.kubectl('rollout status statefulset/etcd --timeout=4m')
    for (const pod of PODS) t.equal(await readValue(release, pod), value)
  }
  async function goBackAndReturn (value: string): Promise<void> {
    await release.uninstall()
    await migrateAfterWrite(value)
    for (const pod of PODS) await release.waitForReason(pod, 'ImportOutdated')
  }

  await migrateAfterWrite('first')
  await followEvent(release, 'etcd-0', 'ForeignDataFound')
  await expectValue('first')

  await goBackAndReturn('second')
  await t.rejects(release.lockkeeper('etcd-1', 'doctor --json'), /"ForeignData"/)
  await followEvent(release, 'etcd-1', 'ImportOutdated')
  await expectValue('second')

  await goBackAndReturn('unwanted')
  for (const pod of PODS) await release.lockkeeper(pod, 'member keep')
  await expectValue('second')
})

t.test('the data of another chart is imported in place', async t => {
  const former = new StaticRelease()
  await former.createNamespace(t)
  await former.apply()
  await until('the other chart serves', async () => etcdctl(former, 'etcd-0', 'put k migrated'), RECOVERY_TIMEOUT_MS)
  await etcdctl(former, 'etcd-0', 'user add root:secret')
  await etcdctl(former, 'etcd-0', 'auth enable')
  await former.kubectl('rollout status statefulset/etcd --timeout=3m')
  await former.uninstall()
  // Some charts give etcd the whole volume, so that its `member` directory is also ours.
  const checksums = 'cd /; find etcd-0/etcd etcd-1/member/wal etcd-1/member/snap -type f | sort | xargs md5sum'
  const before = await withVolumes(former, async shell =>
    shell(`mv /etcd-1/etcd/member /etcd-1/; rm -r /etcd-1/etcd /etcd-2/etcd; ${checksums}`))

  const release = new ChartRelease(former.namespace)
  await release.apply()
  await release.waitForReason('etcd-0', 'ForeignDataFound')
  await release.waitForReason('etcd-2', 'OtherVolumeNotEmpty')
  t.match(await followEvent(release, 'etcd-1', 'ForeignDataFound'), 'the etcd data in /var/lib/lockkeeper (Raft index')
  await release.startClients(t)
  await release.waitUntilWhole()
  t.equal(release.listClusterIds().length, 1)
  for (const pod of PODS) t.equal(await readValue(release, pod), 'migrated')

  await stopPods(release)
  t.equal(await withVolumes(release, async shell => shell(checksums)), before, 'the old files are unchanged')
})
