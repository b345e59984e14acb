/** Checks that a rollout neither costs the quorum nor blocks the upgrade that repairs a release. */
import t from 'tap'
import { buildWorkload } from '../../tools/soak/workload.ts'
import { until } from '../../support/until.ts'
import { ChartRelease, etcdctl, IMAGE, install, listPods, RECOVERY_TIMEOUT_MS, UNSCHEDULABLE } from './release.ts'

const MISTYPED_IMAGE = `${IMAGE}-mistyped`

async function waitUntilImageFails (release: ChartRelease, pod: string): Promise<void> {
  const readReasons = async (): Promise<string> => release.kubectl(`get pod ${pod} --output=jsonpath={..reason}`)
  await until(`${pod} cannot pull its image`, async () => /Image/.test(await readReasons()), RECOVERY_TIMEOUT_MS)
}

/** Makes etcd-0 unschedulable until it is deleted. Its label says that it has the same template as the others. */
async function takeFirstPodDown (release: ChartRelease): Promise<void> {
  const revision = await release.kubectl('get pod etcd-1 --output=jsonpath={.metadata.labels.controller-revision-hash}')
  await release.withPodSpec(UNSCHEDULABLE, async () => {
    await release.kubectl('delete pod etcd-0')
    await until('etcd-0 has the revision of the others', async () =>
      release.kubectl(`label pod etcd-0 --overwrite controller-revision-hash=${revision}`))
  })
}

buildWorkload()

t.test('a running release', async t => {
  const release = await install(t, new ChartRelease())
  const clusterId = await release.waitUntilWhole()

  await t.test('keeps its quorum if a broken upgrade arrives while a pod is down', async t => {
    await takeFirstPodDown(release)
    await release.apply({ image: MISTYPED_IMAGE })
    await release.waitForReason('etcd-2', 'RolloutWaiting')
    t.equal(await etcdctl(release, 'etcd-1', 'put k served'), 'OK')
    t.equal(await release.kubectl('get pod etcd-0 --output=jsonpath={.spec..image}'), IMAGE, 'etcd-0 can still return')

    await release.helm('rollback', 'etcd')
    t.equal(await etcdctl(release, 'etcd-1', 'put k served'), 'OK', 'also after a rollback')
    await release.kubectl('delete pod etcd-0')
    t.equal(await release.waitUntilWhole(), clusterId)
  })

  await t.test('is repaired by the next upgrade after a broken one has reached two pods', async t => {
    await release.apply({ image: MISTYPED_IMAGE })
    await waitUntilImageFails(release, 'etcd-2')
    await release.kubectl('delete pod etcd-0 --now')
    await waitUntilImageFails(release, 'etcd-0')
    await release.apply({ snapshotCount: 20_000 })
    t.equal(await release.waitUntilWhole(), clusterId)
  })

  await t.test('stops a rollout at its first pod if etcd rejects a flag, and is rolled back', async t => {
    release.values = { 'etcdFlags.tls-min-version': 'mistyped' }
    await release.apply()
    await release.waitForReason('etcd-2', 'EtcdExited|EtcdFlagInvalid')
    t.match(await release.kubectl('get events'), /tls-min-version|TLS version/)
    t.notMatch(await release.kubectl('get events'), 'delete pvc')
    t.equal(await etcdctl(release, 'etcd-1', 'put k served'), 'OK')
    release.values = {}
    await release.helm('rollback', 'etcd')
    t.equal(await release.waitUntilWhole(), clusterId)
  })

  await t.test('is scaled down and upgraded at once, without an operator', async t => {
    await release.apply({ replicas: 1, snapshotCount: 30_000 })
    t.equal(await release.waitUntilWhole(1), clusterId)
  })

  t.same(release.listClusterIds(), [clusterId])
  t.same(release.checkHistory(), [], 'it has lost no write')
})

t.test('a rollout that is stuck does not hold up the deletion of the namespace', async t => {
  const release = new ChartRelease()
  await release.createNamespace(t)
  await release.apply()
  await release.kubectl('rollout status statefulset/etcd --timeout=4m')
  await release.apply({ image: MISTYPED_IMAGE })
  await waitUntilImageFails(release, 'etcd-2')
  await release.kubectl(`delete namespace ${release.namespace} --wait=false`)
  await t.resolves(release.kubectl('wait --for=delete --timeout=2m pod', listPods(3)))
})

t.test('a pod that is deleted while Lockkeeper loads does not use up its grace period', async t => {
  const release = new ChartRelease()
  await release.createNamespace(t)
  // With so little CPU, loading takes many seconds.
  release.values = { 'resources.limits.cpu': '50m' }
  await release.apply({ replicas: 1 })
  await until('the pod exists', async () => release.readUid('pod/etcd-0'))
  await release.kubectl('wait pod/etcd-0 --for=jsonpath={.status.phase}=Running --timeout=2m')
  await t.resolves(release.kubectl('delete pod/etcd-0 --timeout=90s'))
})

t.test('an installation that has never worked is repaired by upgrades alone', async t => {
  const release = new ChartRelease()
  await release.createNamespace(t)
  await release.apply({ image: MISTYPED_IMAGE })
  await waitUntilImageFails(release, 'etcd-0')

  release.values = { bootstrap: false }
  await release.apply()
  for (const pod of listPods(3)) await release.waitForReason(pod, 'BootstrapDisabled')

  release.values = {}
  await release.apply()
  await t.resolves(release.kubectl('rollout status statefulset/etcd --timeout=5m'))
})
