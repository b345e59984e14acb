/** Runs the chart into etcd's quota and a ResourceQuota, and follows the guide. Requires what guide.ts does. */
import { randomBytes } from 'node:crypto'
import t from 'tap'
import type { Test } from 'tap'
import { capture } from '../../support/capture.ts'
import { until } from '../../support/until.ts'
import { RecipeRelease } from './guide.ts'
import { etcdctl, listPods, RECOVERY_TIMEOUT_MS } from './release.ts'

const GUIDE = 'guide.md'

/** Installs three members, and writes keys until etcd raises NOSPACE. */
async function installFull (t: Test): Promise<RecipeRelease> {
  const release = await RecipeRelease.create(t)
  await release.install({ replicas: 3, etcdFlags: { 'quota-backend-bytes': '4000000' } })
  await etcdctl(release, 'etcd-0', 'put greeting hello')
  let count = 0
  await until('the database is full', async () => {
    const put = `exec --stdin etcd-0 -- etcdctl put filler/${count++}`
    await release.kubectl(put, [], randomBytes(250_000).toString('hex')).catch(() => undefined)
    return (await etcdctl(release, 'etcd-0', 'alarm list')).includes('NOSPACE')
  }, RECOVERY_TIMEOUT_MS)
  return release
}

async function follow (release: RecipeRelease, text: string, adapt?: (commands: string) => string): Promise<void> {
  await release.follow(text, adapt, GUIDE)
}

async function checkRecovered (t: Test, release: RecipeRelease): Promise<void> {
  for (const pod of listPods(3)) {
    await until(`${pod} accepts writes`, async () => etcdctl(release, pod, `put ${pod} x`))
    t.equal(await etcdctl(release, pod, 'get greeting --print-value-only'), 'hello')
  }
  t.match(JSON.parse(String(await release.lockkeeper('etcd-0', 'status --json'))), { failureTolerance: 1 })
}

t.test('a full release keeps its volumes, and an upgrade raises its quota', async t => {
  const release = await installFull(t)
  const volume = await release.readUid('pvc/data-etcd-2')
  t.match(await release.follow('pvc/data-$pod'), 'stopped before etcd-2')
  t.equal(await release.readUid('pvc/data-etcd-2'), volume)

  await follow(release, 'etcdFlags.quota-backend-bytes')
  await release.kubectl('rollout status statefulset/etcd --timeout=4m')
  await release.lockkeeper('etcd-0', 'defrag')
  await checkRecovered(t, release)
})

// The rollout reaches the highest pod first, and the lowest one last.
for (const [lost, member, otherMember] of [['etcd-2', 'etcd-0', 'etcd-1'], ['etcd-0', 'etcd-1', 'etcd-2']] as const) {
  t.test(`a full release recovers after ${lost} was replaced during the alarm`, async t => {
    const release = await installFull(t)
    await release.loseVolumes(lost)
    await release.waitForReason(lost, 'Alarm')
    t.match(await release.kubectl(`events --for=pod/${lost}`), `"The database is full" in deploy/helm/docs/${GUIDE}`)

    await follow(release, 'etcdFlags.quota-backend-bytes')
    await follow(release, '--now', commands => commands.replace('etcd-1 etcd-0', `${otherMember} ${member}`))
    const status = String(await release.lockkeeper(member, 'status'))
    const memberId = capture(new RegExp(`^${lost} .* (\\w+) +https:`, 'm'), status)
    const inMember = (commands: string): string => commands.replace('etcd-0', member).replace('$MEMBER_ID', memberId)
    await follow(release, '$MEMBER_ID', inMember)
    await follow(release, 'lockkeeper defrag', inMember)
    await checkRecovered(t, release)
  })
}

t.test('`helm test` passes under a ResourceQuota', async t => {
  const release = await RecipeRelease.create(t)
  await release.kubectl('create quota all --hard=requests.cpu=1,requests.memory=1Gi,limits.cpu=2,limits.memory=1Gi')
  await release.install({ resources: { limits: { cpu: 1, memory: '512Mi' } } })
  t.match(await release.helm('test', 'etcd'), 'Succeeded')
})
