/** Restores backups on systemd hosts. Requires root, systemd, iproute2 and Go. */
import t from 'tap'
import { buildExecutable } from '../../support/executable.ts'
import { waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { bootCluster, createToken, ETCDCTL, readKey, rejoin, transfer, waitUntilFenced, writeKey } from './helpers.ts'

const COMPACTED = 'required revision has been compacted'

buildExecutable()

async function describeHost (machine: Machine): Promise<string> {
  return machine.mustRun('systemctl show --property=MainPID etcd; ls /var/lib/etcd/etcd; cat /var/lib/etcd/member.json')
}

t.test('a restore on a former node', async t => {
  const [first, second, third] = await bootCluster(t, { etcdVersion: '3.6.17' })
  const oldToken = await createToken(first)
  await second.mustRun('lockkeeper backup backup.tgz')
  await transfer(second, first, 'backup.tgz')
  let lastRevision = await writeKey(first, 'k', 'later')

  await t.test('changes nothing if the cluster has quorum, or the backup is damaged', async t => {
    const before = await describeHost(first)
    t.match(await first.run('lockkeeper restore --assume-lost --yes --json backup.tgz'),
      { code: 3, output: '"ClusterHasQuorum"' })
    t.match(await first.run('lockkeeper restore --force --json backup.tgz'), { output: '"ConfirmationRequired"' })
    t.match(await first.run('lockkeeper restore --force --dry-run backup.tgz'), { code: 0, output: second.address })
    t.match(await first.run('lockkeeper restore --no-fence --force -y --json backup.tgz'), { output: '"DataExists"' })
    await first.mustRun('head -c -20 backup.tgz > truncated.tgz')
    t.match(await first.run('lockkeeper restore --force --yes --json truncated.tgz'), { output: '"BackupInvalid"' })
    t.match(await first.run('lockkeeper restore --force --yes --json --keep-token abcdef backup.tgz'),
      { output: /"code":"TokenNotKept".*"hint":/ }, 'the staging process relays the parts of its error')
    t.equal(await describeHost(first), before)
  })

  await t.test('has the saved data at a higher revision, and makes watchers resync', async t => {
    await Promise.all([second.cutPower(), third.cutPower()])
    const output = await first.mustRun('lockkeeper restore --assume-lost --yes --json backup.tgz')
    t.match(output, new RegExp(`"MembersNotFenced".*${second.address}`))
    t.equal(await readKey(first), 'saved')
    const revision = await writeKey(first, 'other', 'x')
    t.ok(revision > lastRevision)
    // This is how a client resumes a watch that failed when quorum was lost.
    t.match(await first.run(`timeout 30 ${ETCDCTL} watch k --rev=${lastRevision + 1}`), { output: COMPACTED })
    await t.resolves(first.mustRun('cd /var/lib/etcd/etcd && ls member.aside-*/wal state.aside-*/pki/ca.key'))
  })

  await t.test('the old members do not start, even once the restored host is down', async t => {
    await Promise.all([second.boot(), third.boot()])
    await Promise.all([second, third].map(waitUntilFenced))
    await first.cutPower()
    await Promise.all([second.reboot(), third.reboot()])
    for (const machine of [second, third]) t.not((await machine.run('systemctl restart etcd')).code, 0)
    t.match(await second.run('lockkeeper status'), { code: 1, output: 'install member --rejoin --token-file -' })
    t.match(await second.run('lockkeeper restore --from-local-data --assume-lost --yes --json'),
      { output: '"AlreadyRestored"' })
    await first.boot()
    await waitForVoters(first, 1)
  })

  await t.test('the old members rejoin with a new token only', async t => {
    t.match(await second.run(`lockkeeper install member --rejoin --json ${oldToken}`), { output: '"Unauthorized"' })
    await rejoin(first, [second, third])
    t.equal(await readKey(third), 'saved')
    const before = await describeHost(third)
    const token = await createToken(first)
    t.match(await third.run(`lockkeeper install member --rejoin --json ${token}`), { output: '"MemberHealthy"' })
    t.equal(await describeHost(third), before)
    await t.resolves(third.mustRun('lockkeeper doctor'))
  })

  await t.test('a second, forced restore stops the running cluster, and still raises the revision', async t => {
    for (let index = 0; index < 20; index++) lastRevision = await writeKey(first, 'k', 'later')
    await second.mustRun(`systemd-run --unit=watcher ${ETCDCTL} watch k --rev=${lastRevision}`)
    const readWatcher = async (): Promise<string> => second.mustRun('journalctl --unit=watcher --output=cat')
    await until('the watch is established', async () => (await readWatcher()).includes('later'))
    const output = await second.mustRun('lockkeeper restore --force --yes --json backup.tgz')
    await t.resolves(until('the open watch fails', async () => (await readWatcher()).includes(COMPACTED)))
    t.notMatch(output, '"MembersNotFenced"')
    for (const machine of [first, third]) t.notOk(await machine.check('pgrep -x etcd'), machine.name)
    t.equal(await readKey(second), 'saved')
    t.ok(await writeKey(second, 'other', 'x') > lastRevision)
    await t.resolves(third.mustRun('lockkeeper uninstall member'), 'a fenced member has no cluster to leave')
  })
})

t.test('a restore on a new host', async t => {
  const options = { etcdVersion: '3.5.33', spares: 1, initOptions: '--external-url https://join.invalid:9443' }
  const [first, second, third, spare] = await bootCluster(t, options) as [Machine, Machine, Machine, Machine]
  await first.mustRun('lockkeeper backup backup.tgz')
  await transfer(first, spare, 'backup.tgz')
  await writeKey(first, 'k', 'later')

  await t.test('as a drill, leaves the original cluster alone', async t => {
    const before = await Promise.all([first, second, third].map(describeHost))
    await spare.mustRun('./lockkeeper restore --no-fence --yes backup.tgz')
    t.equal(await readKey(spare), 'saved')
    t.match(await spare.mustRun('curl -sk https://127.0.0.1:9443/v1beta1/fences'), '"notices":[]')
    t.notMatch(await spare.mustRun('lockkeeper settings show'), 'join.invalid', 'tokens do not point to the original')
    const token = await createToken(spare)
    t.match(await third.run(`lockkeeper install member --rejoin --json ${token}`), { output: '"MemberHealthy"' })
    t.same(await Promise.all([first, second, third].map(describeHost)), before)
    await spare.mustRun('lockkeeper uninstall member --force')
  })

  await t.test('fences old members that do not know its address, once it can reach them', async t => {
    await Promise.all([first, second, third].map(async machine => machine.cutPower()))
    await spare.mustRun('./lockkeeper restore --assume-lost --yes backup.tgz')
    await spare.reboot()
    await waitForVoters(spare, 1)
    await spare.mustRun(`for host in ${second.address} ${third.address}; do ` +
      'ip rule add prohibit to $host ipproto tcp dport 9443; done')
    await Promise.all([second.boot(), third.boot()])
    await until('the old cluster is back', async () => await readKey(second) === 'later')
    t.match(await spare.run('lockkeeper doctor --json'), { code: 1, output: '"SplitBrain"' })

    await spare.mustRun(`ip rule del prohibit to ${second.address} ipproto tcp dport 9443`)
    await waitUntilFenced(second)
    await t.resolves(waitUntilFenced(third), 'the notice spreads to a member that the new host cannot reach')
    await t.resolves(spare.mustRun('lockkeeper doctor'))
    await rejoin(spare, [second, third])
  })
})

t.test('a restore on a host that is waiting to join serves on the standard port', async t => {
  const machines = await bootCluster(t, { etcdVersion: '3.6.17', spares: 1 })
  const [first, second, third, spare] = machines as [Machine, Machine, Machine, Machine]
  const token = await createToken(first)
  await first.mustRun('lockkeeper backup backup.tgz')
  await transfer(first, spare, 'backup.tgz')
  await first.mustRun('lockkeeper pause --yes')
  await spare.mustRun(`./lockkeeper install member ${token} > log 2>&1 & pid=$!
    until test -e /var/lib/etcd/member.json || ! kill -0 $pid; do sleep 0.1; done; kill -KILL $pid`)
  await Promise.all([first, second, third].map(async machine => machine.cutPower()))
  await spare.mustRun('./lockkeeper restore --assume-lost --yes backup.tgz')
  t.equal(await readKey(spare), 'saved')
})
