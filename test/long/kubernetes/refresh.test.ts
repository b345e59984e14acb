/** Follows "Refresh staging from production's backup" in deploy/helm/docs/guide.md. */
import t from 'tap'
import { until } from '../../support/until.ts'
import { readBlock, RecipeRelease } from './guide.ts'
import { etcdctl, listPods, RECOVERY_TIMEOUT_MS, run } from './release.ts'

t.test('staging is refreshed twice, and production keeps serving', async t => {
  const production = await RecipeRelease.create(t)
  await production.install()
  const staging = await RecipeRelease.create(t)
  await staging.install({ replicas: 3 })
  const recipe = (await readBlock('production.tgz', 'guide.md'))
    .replaceAll('--namespace production', `--namespace ${production.namespace}`)
    .replaceAll('--namespace staging', `--namespace ${staging.namespace}`)
  const claim = await production.readClaim()

  // The first refresh gives staging the CA of production.
  const withSameCa = recipe.replace('--new-ca', '--keep-ca')
  for (const [value, commands] of [['first', withSameCa], ['second', recipe]] as const) {
    await etcdctl(production, 'etcd-0', `put k ${value}`)
    const output = await run('bash', ['-euo', 'pipefail', '-c', `cd ${staging.directory}; exec 2>&1; ${commands}`])
    t.match(String(output), 'The result is a copy')
    for (const pod of listPods(3)) {
      await until(`${pod} has the data`, async () =>
        await etcdctl(staging, pod, 'get k --print-value-only') === value, RECOVERY_TIMEOUT_MS)
    }
    await etcdctl(staging, 'etcd-0', 'put k staging')
    t.equal(await etcdctl(production, 'etcd-0', 'get k --print-value-only'), value)
  }
  t.same(await production.readClaim(), claim)
})
