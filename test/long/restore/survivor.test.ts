/** Restores from a survivor's data, and interrupts restores. Requires root, systemd, iproute2 and Go. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { hasFinding, waitForVoters } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { bootCluster, createToken, ETCDCTL, killAtStep, readKey, rejoin, waitUntilFenced, writeKey } from './helpers.ts'

buildExecutable()

t.test('--from-local-data keeps writes that are only in the log, and --new-ca locks out the old members', async t => {
  const [first, second, third] = await bootCluster(t, { etcdVersion: '3.5.33', tokenOptions: '--no-ca-keys' })
  // With this interval, the database is never flushed, as if the power had failed right after a write.
  await second.mustRun('lockkeeper install member --yes -- --backend-batch-interval=1h')
  await writeKey(second, 'k', 'unflushed')
  // A follower persists the commit index along with later entries.
  await writeKey(second, 'other', 'x')
  await second.mustRun('systemctl disable etcd')
  await second.flush('/etc/systemd/system/multi-user.target.wants')
  await Promise.all([first, second, third].map(async machine => machine.cutPower()))
  await second.boot()
  t.notOk(await second.check('grep -q unflushed /var/lib/etcd/etcd/member/snap/db'), 'the database lacks it')

  t.match(await second.run('lockkeeper restore --from-local-data --yes --json'), { output: '"CaKeysMissing"' })
  const output = await second.mustRun('lockkeeper restore --from-local-data --new-ca --assume-lost --yes --json')
  t.match(output, /"MembersNotFenced".*CA key/, 'a member without the old CA key cannot fence')
  await t.rejects(readKey(second), 'the old client certificate no longer works')
  await second.mustRun('rm -r client && lockkeeper cert issue test --out client')
  t.equal(await readKey(second), 'unflushed')
  await second.reboot()
  await waitForVoters(second, 1)
  await first.boot()
  await until('the old member is running', async () => first.mustRun('pgrep --exact --parent 1 etcd'))
  await first.mustRun(`lockkeeper install member --rejoin ${await createToken(second)}`)
  await waitForVoters(second, 2)
})

t.test('--new-ca fences members that have no server, and an old alarm does not block the new cluster', async t => {
  const initOptions = '-- --quota-backend-bytes=2000000'
  const options = { etcdVersion: '3.4.23', tokenOptions: '--no-ca-keys', initOptions }
  const [first, second, third] = await bootCluster(t, options)
  await first.mustRun(`while head -c 300000 /dev/zero | tr '\\0' x | ${ETCDCTL} put big; do :; done`)
  const { header } = JSON.parse(await first.mustRun(`${ETCDCTL} del big --write-out=json`)) as
    { header: { revision: number } }
  await first.mustRun(`${ETCDCTL} compact --physical ${header.revision} && ${ETCDCTL} defrag`)
  t.match(await first.mustRun(`${ETCDCTL} alarm list`), 'NOSPACE')
  await Promise.all([second.cutPower(), third.cutPower()])
  const oldId = (await first.mustRun('grep -oP \'"clusterId": *"\\K\\w+\' /var/lib/etcd/member.json')).trim()
  await first.mustRun('lockkeeper restore --from-local-data --new-ca --assume-lost --yes')
  const withNewKey = await first.run(`lockkeeper fence --yes --ca-key /var/lib/etcd/pki/ca.key ${oldId}`)
  t.match(withNewKey, { code: 1, output: 'none of its members' })
  // The wrong key has not replaced the notice.
  await Promise.all([second.boot(), third.boot()])
  await Promise.all([second, third].map(waitUntilFenced))
  await rejoin(first, [second, third])
})

t.test('a restore that is killed at any step can be run again', async t => {
  const [first, second, third] = await bootCluster(t, { etcdVersion: '3.6.17' })
  await Promise.all([second.cutPower(), third.cutPower()])
  const restore = 'lockkeeper restore --from-local-data --new-ca --assume-lost --yes'
  // Each attempt continues from the state that the previous one left behind.
  const steps = [
    'copying the local data', 'checking that etcd starts', 'move the restored data', 'fence the old members',
    'set up the services', 'confirm that the member is a voter', 'confirm that the join API is ready'
  ]
  for (const [index, step] of steps.entries()) {
    const output = await killAtStep(first, restore, step)
    t.notMatch(output, 'lockkeeper: ', step)
    if (index % 2 === 1) await first.reboot()
    if (output.includes('Restored revision')) t.fail(`the restore finished before "${step}"`)
  }
  await first.mustRun(`${restore} && rm -r client && lockkeeper cert issue test --out client`)
  t.equal(await readKey(first), 'saved')
  t.match(await first.run(`${restore} --json`), { output: '"ClusterHasQuorum"' }, 'a finished one is not repeated')
  await Promise.all([second.boot(), third.boot()])
  await Promise.all([second, third].map(waitUntilFenced))
})

t.test('a lock-out that cannot stop members without a server is reported on both sides', async t => {
  const [first, second] = await bootCluster(t, { etcdVersion: '3.6.17', tokenOptions: '--no-ca-keys' })
  await until('the members have served for a minute', async () =>
    Number(await second.mustRun('ps -C etcd -o etimes=')) > 60, 120_000)
  await second.mustRun('lockkeeper member sync')
  t.match(await first.run('lockkeeper restore --from-local-data --new-ca --force --yes'), { output: 'two clusters' })
  for (const machine of [first, second]) t.ok(await hasFinding(machine, 'SplitBrain'), machine.name)
})
