/** Tests that a restore finds a working cluster that it would fence. Requires root, systemd, iproute2 and Go. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { bootCluster, createToken, killAtStep, readKey, transfer, writeKey } from './helpers.ts'

const HAS_QUORUM = { code: 3, output: '"ClusterHasQuorum"' }

buildExecutable()

t.test('a restore does not fence a working cluster', async t => {
  const options = { etcdVersion: '3.6.17', spares: 1, afterInit: 'lockkeeper backup early.tgz' }
  const [first, second, third, spare] = await bootCluster(t, options) as [Machine, Machine, Machine, Machine]

  await t.test('whose peer ports it cannot reach', async t => {
    await transfer(first, spare, 'early.tgz')
    await spare.mustRun('ip rule add prohibit ipproto tcp dport 2380')
    t.match(await spare.run('./lockkeeper restore --yes --json early.tgz'), HAS_QUORUM)
  })

  await t.test('whose members all joined after the backup', async t => {
    await first.mustRun('lockkeeper uninstall member --force && mv /var/lib/etcd /var/lib/etcd.old')
    t.match(await first.run('./lockkeeper restore --yes --json early.tgz'), HAS_QUORUM)
    await first.mustRun('mv /var/lib/etcd.old /var/lib/etcd && ./lockkeeper install member')
  })

  const restore = 'lockkeeper restore --from-local-data --yes --json'
  await t.test('that recovers while the data is being staged', async t => {
    await Promise.all([second.cutPower(), third.cutPower()])
    // The installer is frozen until the other members are back.
    const result = first.run(`${restore} > log & pid=$!; echo $pid > pid
      until grep -q 'copying the local data' log; do sleep 0.01; done
      kill -STOP $pid; touch frozen; wait $pid; cat log`)
    await until('the restore has passed its first check', async () => first.mustRun('ls frozen'))
    await Promise.all([second.boot(), third.boot()])
    await until('the cluster is back', async () => await readKey(second) === 'saved')
    await first.mustRun('kill -CONT $(cat pid)')
    t.match((await result).output, '"ClusterHasQuorum"')
    await t.resolves(waitForVoters(first, 3), 'the local member is started again')
  })

  await t.test('that recovered after the restore was interrupted', async t => {
    await Promise.all([second.cutPower(), third.cutPower()])
    await killAtStep(first, restore, 'fence the old members')
    await Promise.all([second.boot(), third.boot()])
    await until('the cluster is back', async () => writeKey(second, 'k', 'later'))
    t.match(await first.run(restore), HAS_QUORUM)
  })

  await t.test('and an abandoned restore is not resumed after the host has rejoined', async t => {
    await first.mustRun(`lockkeeper install member --rejoin ${await createToken(second)}`)
    await Promise.all([second.cutPower(), third.cutPower()])
    await first.mustRun(restore)
    t.equal(await readKey(first), 'later')
    t.match(await first.run('lockkeeper restore --no-fence --yes --json early.tgz'), { output: '"DataExists"' },
      'a drill does not replace a one-member cluster')
  })
})
