/** Runs the same faults against the chart and against a static StatefulSet, and prints both results. */
import t from 'tap'
import { errorMessage } from '../../../src/lib/errors.ts'
import { buildWorkload } from '../../tools/soak/workload.ts'
import { until } from '../../support/until.ts'
import {
  BLACK_HOLE, ChartRelease, install, listPods, NO_API, NotWholeError, OLD_IMAGE, ON_DELETE, StaticRelease
} from './release.ts'
import type { Release } from './release.ts'

const NO_DNS = { dnsPolicy: 'None', dnsConfig: { nameservers: [BLACK_HOLE] } }

/** Starts pod 0 with an empty volume and a broken network, and restarts it with a working one once it has given up. */
async function startEmpty (release: Release, spec: object, reason: string): Promise<void> {
  await release.withPodSpec(spec, async () => {
    await release.loseVolumes('etcd-0')
    if (release instanceof ChartRelease) await release.waitForReason('etcd-0', reason, { hasEvent: spec !== NO_API })
    else await until('etcd-0 has run', async () => await release.kubectl('logs etcd-0') !== '')
  })
  await release.deletePods('etcd-0')
}

const BEFORE_UPGRADE = { image: OLD_IMAGE, snapshotCount: 20_000 }

type Scenario = (release: Release) => Promise<unknown>

/** Each starts and ends with three pods. */
const SCENARIOS: Record<string, Scenario> = {
  'rolling upgrade': async release => release.apply(),
  'delete one pod': async release => release.deletePods('etcd-1'),
  'delete all pods': async release => release.deletePods(...listPods(3)),
  'restart a pod without the Kubernetes API': async release => {
    await release.withPodSpec(NO_API, async () => {
      await release.deletePods('etcd-0')
      await until('etcd-0 is ready', async () => release.kubectl('wait pod/etcd-0 --for=condition=Ready'))
    })
    await release.deletePods('etcd-0')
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
    await release.deletePods('etcd-0')
    if (release instanceof ChartRelease) await release.waitForReason('etcd-0', 'WaitingForPods')
    await release.kubectl('patch statefulset/etcd --patch', ['{"spec": {"updateStrategy": {"type": "RollingUpdate"}}}'])
    await release.deletePods('etcd-1', 'etcd-2')
  }
}

type Outcome =
  | { readonly kind: 'recovers', readonly seconds: number }
  | { readonly kind: 'does not recover' | 'second cluster' | 'inconsistent history', readonly detail: string }

/** Runs a scenario, and judges the release by what its clients saw. Throws only for an error of the test itself. */
async function measure (release: Release, scenario: Scenario): Promise<Outcome> {
  const startMs = performance.now()
  let notWhole: NotWholeError | undefined
  try {
    await scenario(release)
    await release.waitUntilWhole()
  } catch (error) {
    if (!(error instanceof NotWholeError)) throw error
    notWhole = error
  }
  const seconds = Math.round((performance.now() - startMs) / 1_000)

  const clusterIds = release.listClusterIds()
  if (clusterIds.length > 1) return { kind: 'second cluster', detail: `${clusterIds.join(' and ')} served clients` }
  const [violation] = release.checkHistory()
  if (violation !== undefined) return { kind: 'inconsistent history', detail: violation }
  if (notWhole !== undefined) return { kind: 'does not recover', detail: notWhole.message }
  return { kind: 'recovers', seconds }
}

function formatOutcome (outcome: Outcome): string {
  return outcome.kind === 'recovers' ? `${outcome.seconds} s` : outcome.kind
}

/** A row of the printed table. A scenario that threw has no outcome, and remains "not measured". */
const rows = Object.entries(SCENARIOS)
  .map(([name, scenario]) => ({ name, scenario, chart: 'not measured', static: 'not measured' }))

buildWorkload()

t.test('the chart keeps one cluster and every acknowledged write, without an operator', async t => {
  const release = await install(t, new ChartRelease(), BEFORE_UPGRADE)
  for (const row of rows) {
    await t.test(row.name, async t => {
      const outcome = await measure(release, row.scenario)
      row.chart = formatOutcome(outcome)
      t.has(outcome, { kind: 'recovers' }, JSON.stringify(outcome))
    })
    if (!t.passing()) break
  }
})

t.test('the baseline', async t => {
  let release: Release | undefined = await install(t, new StaticRelease(), BEFORE_UPGRADE)
  for (const row of rows) {
    const current: Release = release ??= await install(t, new StaticRelease())
    // Any outcome is a result. An error fails the test, but the other scenarios are still measured.
    const outcome = await measure(current, row.scenario).catch((error: unknown) => {
      t.fail(`${row.name}: ${errorMessage(error)}`)
      return undefined
    })
    if (outcome !== undefined) row.static = formatOutcome(outcome)
    if (row.name === 'delete one pod') t.equal(outcome?.kind, 'recovers', 'it is a fair baseline')
    if (outcome?.kind === 'recovers') continue

    t.comment(`${row.name}: ${JSON.stringify(outcome)}\n${await current.kubectl('get pods')}`)
    await current.kubectl('delete statefulset/etcd pod/client --ignore-not-found --wait=false')
    release = undefined
  }
})

t.teardown(() => {
  const lines = rows.map(row => `| ${row.name} | ${row.chart} | ${row.static} |`)
  console.error(['| Scenario | Chart | Static StatefulSet |', '|---|---|---|', ...lines].join('\n'))
})
