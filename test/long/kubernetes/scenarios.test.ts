/** Runs the same faults against the chart and against a static StatefulSet, and prints both results. */
import t from 'tap'
import { errorMessage } from '../../../src/lib/errors.ts'
import { buildWorkload } from '../../soak/workload.ts'
import { until } from '../../support/until.ts'
import { BLACK_HOLE, ChartRelease, install, listPods, NO_API, OLD_IMAGE, ON_DELETE, StaticRelease } from './release.ts'
import type { Release } from './release.ts'

const NO_DNS = { dnsPolicy: 'None', dnsConfig: { nameservers: [BLACK_HOLE] } }

/** Starts pod 0 with an empty volume and a broken network, and restarts it with a working one once it has given up. */
async function startEmpty (release: Release, spec: object, reason: string): Promise<void> {
  await release.withPodSpec(spec, async () => {
    await release.loseVolumes('etcd-0')
    if (release instanceof ChartRelease) await release.waitForReason('etcd-0', reason, { hasEvent: spec !== NO_API })
    else await until('etcd-0 has run', async () => await release.kubectl('logs etcd-0') !== '')
  })
  await release.kubectl('delete pod etcd-0')
}

const BEFORE_UPGRADE = { image: OLD_IMAGE, snapshotCount: 20_000 }

/** Each starts and ends with three pods. */
const SCENARIOS: Record<string, (release: Release) => Promise<unknown>> = {
  'rolling upgrade': async release => release.apply(),
  'delete one pod': async release => release.kubectl('delete pod etcd-1'),
  'delete all pods': async release => release.kubectl('delete pod', listPods(3)),
  'restart a pod without the Kubernetes API': async release => {
    await release.withPodSpec(NO_API, async () => {
      await release.kubectl('delete pod etcd-0')
      await until('etcd-0 is ready', async () => release.kubectl('wait pod/etcd-0 --for=condition=Ready'))
    })
    await release.kubectl('delete pod etcd-0')
  },
  'uninstall, and reinstall over the volumes': async release => {
    await release.uninstall()
    await release.apply()
  },
  'lose the volume of pod 0': async release => release.loseVolumes('etcd-0'),
  'lose the volume of pod 2': async release => release.loseVolumes('etcd-2'),
  'scale 3, 5, 3, 5, 1, 3 over the volumes': async release => {
    for (const replicas of [5, 3, 5, 1]) {
      await release.apply({ replicas })
      await release.waitUntilWhole(replicas)
    }
    await release.apply()
  },
  'pod 0 starts empty without its peers': async release =>
    startEmpty(release, release.withoutRouteTo('etcd-1', 'etcd-2'), 'ServerUnreachable'),
  'pod 0 starts empty without DNS': async release => startEmpty(release, NO_DNS, 'ServerUnreachable'),
  'pod 0 starts empty without the Kubernetes API': async release =>
    startEmpty(release, NO_API, 'KubernetesUnavailable'),
  'lose the claim, the Secrets and the volume of pod 0': async release => {
    await release.uninstall()
    // The volumes that were scaled away would be a trace of the cluster too.
    await release.kubectl('delete --ignore-not-found configmap/etcd-claim', [0, 3, 4].map(n => `pvc/data-etcd-${n}`))
    await release.apply({ replicas: 0 })
    await release.kubectl('patch statefulset/etcd --patch', [JSON.stringify({ spec: { updateStrategy: ON_DELETE } })])
    // The pods with data cannot report it, and pod 0 must not take their silence for empty volumes.
    await release.withPodSpec(NO_API, async () => {
      await release.kubectl('scale statefulset/etcd --replicas=3')
      await until('the pods exist', async () => release.kubectl('get pod', listPods(3)))
    })
    await release.kubectl('delete pod etcd-0')
    if (release instanceof ChartRelease) await release.waitForReason('etcd-0', 'WaitingForPods')
    await release.kubectl('patch statefulset/etcd --patch', ['{"spec": {"updateStrategy": {"type": "RollingUpdate"}}}'])
    await release.kubectl('delete pod etcd-1 etcd-2')
  }
}

const results = new Map(Object.keys(SCENARIOS).map(name => [name, { chart: 'not run', static: 'not run' }]))

/** Returns the time until the cluster was whole again, or throws. */
async function measure (release: Release, name: string): Promise<string> {
  const startMs = performance.now()
  await SCENARIOS[name]?.(release)
  await release.waitUntilWhole()
  const seconds = Math.round((performance.now() - startMs) / 1_000)
  if (release.listClusterIds().length > 1) throw new Error('a second cluster served clients')
  const [violation] = release.checkHistory()
  if (violation !== undefined) throw new Error(violation)
  return `${seconds} s`
}

buildWorkload()

t.test('the chart keeps one cluster and every acknowledged write, without an operator', async t => {
  const release = await install(t, new ChartRelease(), BEFORE_UPGRADE)
  for (const [name, result] of results) {
    await t.test(name, async t => {
      result.chart = 'failed'
      result.chart = await measure(release, name)
      t.pass(result.chart)
    })
    if (result.chart === 'failed') break
  }
})

t.test('the baseline', async t => {
  let release: Release | undefined = await install(t, new StaticRelease(), BEFORE_UPGRADE)
  for (const [name, result] of results) {
    const current: Release = release ??= await install(t, new StaticRelease())
    result.static = await measure(current, name).catch(async (error: unknown) => {
      t.comment(`${name}: ${errorMessage(error)}\n${await current.kubectl('get pods')}`)
      await current.kubectl('delete statefulset/etcd pod/client --wait=false')
      release = undefined
      return current.listClusterIds().length > 1 ? 'second cluster' : 'does not recover'
    })
  }
  t.not(results.get('delete one pod')?.static, 'does not recover', 'it is a fair baseline')
})

t.teardown(() => {
  const rows = [...results].map(([name, result]) => `| ${name} | ${result.chart} | ${result.static} |`)
  console.error(['| Scenario | Chart | Static StatefulSet |', '|---|---|---|', ...rows].join('\n'))
})
