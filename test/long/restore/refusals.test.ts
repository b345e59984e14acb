/** Tests that a restore does not fence a cluster that may be working. Requires root, systemd, iproute2 and Go. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { bootCluster, createToken, killAtStep, readKey, runOnTerminal, transfer, writeKey } from './helpers.ts'

const HAS_QUORUM = { code: 3, output: '"ClusterHasQuorum"' }
/** Half the time for which a rollback waits for a service. */
const MAX_FAILURE_MS = 90_000

buildExecutable()

t.test('a restore does not fence a working cluster', async t => {
  const options = { etcdVersion: '3.6.17', spares: 1, afterInit: 'lockkeeper backup early.tgz' }
  const [first, second, third, spare] = await bootCluster(t, options) as [Machine, Machine, Machine, Machine]

  await t.test('whose peer ports it cannot reach', async t => {
    await transfer(first, spare, 'early.tgz')
    await spare.mustRun('ip rule add prohibit ipproto tcp dport 2380')
    t.match(await spare.run('./lockkeeper restore --assume-lost --yes --json early.tgz'), HAS_QUORUM)
  })

  await t.test('whose members all joined after the backup', async t => {
    await first.mustRun('lockkeeper uninstall member --force && mv /var/lib/etcd /var/lib/etcd.old')
    t.match(await first.run('./lockkeeper restore --assume-lost --yes --json early.tgz'), HAS_QUORUM)
    await first.mustRun('mv /var/lib/etcd.old /var/lib/etcd && ./lockkeeper install member')
  })

  const fromLocalData = 'lockkeeper restore --from-local-data'
  const restore = `${fromLocalData} --assume-lost --yes --json`
  const readState = async (): Promise<string> => first.mustRun('pgrep -x etcd; ls /var/lib/etcd/etcd')

  await t.test('whose members are silent, even with --yes', async t => {
    await waitForVoters(first, 3)
    await Promise.all([second.cutPower(), third.cutPower()])
    const before = await readState()
    const { code, output } = await first.run(`${fromLocalData} --yes --json`)
    t.equal(code, 3)
    for (const text of ['"MembersSilent"', second.address, third.address, '--assume-lost']) t.match(output, text)
    t.notMatch(output, '--force')
    t.match(await runOnTerminal(first, `${fromLocalData} --yes`, 'y'), { code: 3, output: '--assume-lost' })
    t.equal(await readState(), before)
  })

  await t.test('whose members are silent, if the operator declines a prompt that names them', async t => {
    const before = await readState()
    const { code, output } = await runOnTerminal(first, fromLocalData, 'n')
    const prompt = output.split('\n').find(line => line.includes('[y/N]')) ?? ''
    t.same(prompt.match(/\d+(\.\d+){3}/g)?.sort(), [second.address, third.address], prompt)
    t.equal(code, 1)
    t.equal(await readState(), before)
  })

  await t.test('if it fails on a survivor, whose rollback does not wait for quorum', async t => {
    await first.mustRun(`cp /etc/lockkeeper/member.yaml .
      echo 'etcd-flags: {election-timeout: "1"}' >> /etc/lockkeeper/member.yaml`)
    const startedAtMs = performance.now()
    const { output } = await first.run(`${restore} --verbose; cat member.yaml > /etc/lockkeeper/member.yaml`)
    const elapsedMs = Math.round(performance.now() - startedAtMs)
    t.match(output, /stop etcd\.service.*cannot prepare the restored member.*All changes were rolled back/s)
    t.ok(elapsedMs < MAX_FAILURE_MS, `it took ${elapsedMs} ms`)
    await Promise.all([second.boot(), third.boot()])
    t.equal(await until('the survivor serves again', async () => readKey(first)), 'saved')
    await waitForVoters(first, 3)
  })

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
    t.match(await runOnTerminal(first, fromLocalData, 'y'), { code: 0 }, 'the prompt replaces --assume-lost')
    t.equal(await readKey(first), 'later')
    t.match(await first.run('lockkeeper restore --no-fence --yes --json early.tgz'), { output: '"DataExists"' },
      'a drill does not replace a one-member cluster')
  })
})
