/** Tests how two clusters with the same data become one again. Requires root, systemd, iproute2 and Go. */
import assert from 'node:assert/strict'
import t from 'tap'
import type { FenceNotice, FenceReport } from '../../../src/member/api/fence-schemas.ts'
import { FENCES_PATH, ORDERS_PATH } from '../../../src/member/fencing/client.ts'
import { isAuthenticNotice, signOrder } from '../../../src/member/fencing/notice.ts'
import { issueTimeMs, MIN_SERVING_MS } from '../../../src/member/fencing/rules.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { buildEtcdTools } from '../../support/etcd-releases.ts'
import { buildExecutable } from '../../support/executable.ts'
import { bootMachines, copyBinaries, waitForVoters } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { until } from '../../support/until.ts'
import { bootCluster, createToken, ETCDCTL, readKey, rejoin, transfer, waitUntilFenced, writeKey } from './helpers.ts'

buildExecutable()

async function readClusterId (machine: Machine): Promise<string> {
  return (JSON.parse(await machine.mustRun('cat /var/lib/etcd/member.json')) as { clusterId: string }).clusterId
}

async function waitUntilEstablished (machine: Machine): Promise<void> {
  await until(`etcd on ${machine.name} has served for a minute`, async () =>
    Number(await machine.mustRun('ps -C etcd -o etimes=')) * 1_000 > MIN_SERVING_MS)
}

async function waitUntilServedSince (machine: Machine, notice: FenceNotice): Promise<void> {
  await until(`${machine.name} has recorded that it served after the notice`, async () => {
    const { servedAtMs } = JSON.parse(await machine.mustRun('cat /var/lib/etcd/served.json')) as { servedAtMs: number }
    return servedAtMs > issueTimeMs(notice)
  }, 3 * MIN_SERVING_MS)
}

async function fetchReport (machine: Machine): Promise<FenceReport> {
  return JSON.parse(await machine.mustRun(`curl -fsk https://127.0.0.1:9443${FENCES_PATH}`)) as FenceReport
}

/** Returns the notice that the machine's server publishes against a cluster. */
async function fetchNotice (machine: Machine, clusterId: string): Promise<FenceNotice> {
  return until(`${machine.name} publishes a notice`, async () =>
    (await fetchReport(machine)).notices.find(notice => notice.clusterId === clusterId))
}

/** Posts to the machine's server, and returns the response's body, followed by its status. */
async function post (machine: Machine, path: string, body: object): Promise<string> {
  return machine.mustRun(`curl -sk -w '%{http_code}' -H content-type:application/json -d '${JSON.stringify(body)}' ` +
    `https://127.0.0.1:9443${path}`)
}

async function waitUntilRefuses (machine: Machine, notice: FenceNotice): Promise<void> {
  await until(`${machine.name} refuses the notice`, async () =>
    (await post(machine, FENCES_PATH, notice)).includes('"FenceRefused"'))
}

async function isFenced (machine: Machine): Promise<boolean> {
  return machine.check('test -e /var/lib/etcd/fenced.json')
}

/** Turns all machines off, and then boots them at once. */
async function cutSitePower (machines: readonly Machine[]): Promise<void> {
  await Promise.all(machines.map(async machine => machine.cutPower()))
  await Promise.all(machines.map(async machine => machine.boot()))
}

async function waitForMetric (machine: Machine, value: number): Promise<void> {
  const token = await createToken(machine, '--role viewer')
  await until(`${machine.name} reports ${value} split brains`, async () => machine.mustRun(
    `curl -sk -H 'Authorization: Bearer ${token}' https://127.0.0.1:9443/metrics | grep -x 'lockkeeper_split_brain ${value}'`),
  3 * MIN_SERVING_MS)
}

t.test('a restore that could not reach a serving cluster', async t => {
  const machines = await bootCluster(t, { etcdVersion: '3.6.17', spares: 1 })
  const [first, second, third, spare] = machines as [Machine, Machine, Machine, Machine]
  const production = [first, second, third]
  const productionId = await readClusterId(first)
  await first.mustRun('lockkeeper backup backup.tgz')
  await transfer(first, spare, 'backup.tgz')
  const changePartition = async (verb: 'add' | 'delete'): Promise<void> => {
    for (const { address } of production) await spare.exec(['ip', 'rule', verb, 'prohibit', 'to', address])
  }
  await changePartition('add')
  t.match(await spare.run('./lockkeeper restore --yes --json backup.tgz'), { code: 3, output: '"MembersSilent"' })
  await spare.mustRun('./lockkeeper restore --assume-lost --yes backup.tgz')
  const copyId = await readClusterId(spare)
  const notice = await fetchNotice(spare, productionId)
  await writeKey(first, 'k', 'acknowledged')

  await t.test('is refused, even by a server that has just restarted or is flooded, and both report it', async t => {
    for (const machine of production) await waitUntilEstablished(machine)
    // This exceeds gRPC's message size, so the servers cannot read their view.
    await first.mustRun(`lease=$(${ETCDCTL} lease grant 3600 | cut -d' ' -f2)
      for i in $(seq 25); do head -c 1400000 /dev/zero | ${ETCDCTL} put --lease=$lease /lockkeeper/queue/$i; done`)
    await until('the first server has had no view for a while', async () =>
      first.mustRun('for i in $(seq 15); do curl -fsk https://127.0.0.1:9443/readyz && exit 1; sleep 1; done'))
    await second.mustRun('systemctl restart lockkeeper')
    await changePartition('delete')
    for (const machine of production) await waitUntilRefuses(machine, notice)
    for (const machine of production) await waitUntilServedSince(machine, notice)
    await first.mustRun(`${ETCDCTL} del --prefix /lockkeeper/queue/`)
    for (const [machine, otherId] of [[third, copyId], [spare, productionId]] as const) {
      await waitForMetric(machine, 1)
      t.match(await machine.run('lockkeeper status'), { output: `lockkeeper fence ${otherId}` })
      t.match(await machine.run('lockkeeper doctor --json'), { code: 1, output: '"SplitBrain"' })
    }
    for (const machine of production) t.equal(await readKey(machine), 'acknowledged')
  })

  await t.test('is still refused after a power cut', async t => {
    await Promise.all(production.map(async machine => machine.reboot()))
    await waitForVoters(first, 3)
    for (const machine of production) await t.resolves(waitUntilRefuses(machine, notice))
  })

  await t.test('is stopped by one command on the winner', async t => {
    t.match(await second.run(`lockkeeper fence --yes ${productionId}`), { code: 2, output: 'it is this cluster' })
    t.match(await second.run('lockkeeper fence --yes abc'), { code: 2, output: 'no such cluster' })
    await second.mustRun(`lockkeeper fence --yes ${copyId}`)
    t.notOk(await spare.check('pgrep -x etcd'))
    await waitForMetric(third, 0)
    t.match(await post(first, FENCES_PATH, notice), 'FenceRefused')
    await t.resolves(first.mustRun('lockkeeper doctor'), 'a replay of the loser\'s notice reopens nothing')
  })

  await t.test('stays fenced after a `fence` with a wrong key, and one with a wrong ID leaves no notice', async t => {
    await second.mustRun(`echo '${(await createCa('other')).key}' > other.key`)
    // The command also signs with its own cluster's key, which the copy shares.
    await second.mustRun(`lockkeeper fence --yes --ca-key other.key ${copyId}`)
    const ownKey = await second.mustRun('cat /var/lib/etcd/pki/ca.key')
    const { notices } = await until('the server publishes a notice under each key', async () => {
      const report = await fetchReport(second)
      return report.notices.length === 2 && report
    })
    t.ok(notices.some(published => isAuthenticNotice(published, ownKey)), 'the copy still obeys one of them')
    t.notOk(await spare.check('pgrep -x etcd'))
    t.match(await second.run('lockkeeper fence --yes --host 192.0.2.1 abc'), { code: 1, output: 'none of its members' })
    await second.mustRun('lockkeeper fence --yes --assume-lost --host 192.0.2.1 abc')
    t.same((await fetchReport(second)).notices, notices)
  })

  await t.test('loses to the later of two `fence` commands that reached no host', async t => {
    await changePartition('add')
    t.match(await spare.run('lockkeeper member unfence'), { code: 1, output: 'none of its members responded' })
    await spare.mustRun('lockkeeper member unfence --assume-lost')
    await waitForVoters(spare, 1)
    t.match(await spare.run(`lockkeeper fence --yes ${productionId}`), { code: 1, output: third.address })
    const earlier = await until('the copy publishes its new notice', async () => {
      const published = await fetchNotice(spare, productionId)
      return issueTimeMs(published) > issueTimeMs(notice) && published
    })
    await spare.cutPower()
    await changePartition('delete')
    t.match(await second.run(`lockkeeper fence --yes ${copyId}`), { code: 1, output: spare.address })
    t.match(await second.mustRun(`lockkeeper fence --yes --assume-lost ${copyId}`), /^Assuming/)
    await cutSitePower(machines)
    await waitUntilFenced(spare)
    for (const machine of production) {
      await waitUntilRefuses(machine, earlier)
      t.equal(await readKey(machine), 'acknowledged')
    }
  })

  let forcedNotice: FenceNotice
  await t.test('a forced restore stops production, which can be undone', async t => {
    const restore = 'lockkeeper restore --force --yes backup.tgz'
    t.match(await spare.run(`${restore} --json`), { code: 3, output: '"ClusterNotNamed"' })
    const output = await spare.mustRun(`${restore} --replace-cluster ${productionId}`)
    for (const { address } of production) t.match(output, `fenced the member at ${address}`)
    await Promise.all(production.map(waitUntilFenced))
    forcedNotice = await fetchNotice(third, productionId)
    t.match(await first.run('lockkeeper status'), { output: 'lockkeeper member unfence' })
    t.match(await first.run('lockkeeper member unfence'), { code: 2, output: 'which is running' })
    // The third member keeps handing the notice back.
    t.match(await first.mustRun('lockkeeper member unfence --yes'), /^Fenced cluster/)
    await waitUntilFenced(spare)
    await second.mustRun('lockkeeper member unfence')
    t.equal(await until('production is back', async () => readKey(first)), 'acknowledged')
    await third.mustRun('lockkeeper member unfence')
    await until('the third member is back', async () => readKey(third))
    t.match(await third.run('lockkeeper member unfence'), { code: 0, output: 'is not fenced' })
  })

  await t.test('an order cannot be replayed after `member unfence`', async t => {
    // This is what an eavesdropper would have captured from the forced restore.
    const caKey = await third.mustRun('cat /var/lib/etcd/pki/ca.key')
    const fetchNonce = async (): Promise<string> => until('the server responds', async () =>
      (await fetchReport(third)).nonce)
    const order = signOrder(forcedNotice, await fetchNonce(), caKey)
    t.match(await post(third, ORDERS_PATH, order), /200$/)
    await waitUntilFenced(third)
    await third.mustRun('lockkeeper member unfence')

    for (const machine of [third, first]) t.match(await post(machine, ORDERS_PATH, order), '"FenceUndecided"')
    await third.mustRun('systemctl restart lockkeeper')
    t.match(await post(third, ORDERS_PATH, { ...order, nonce: await fetchNonce() }), '"FenceSignatureInvalid"')
    t.match(await post(third, ORDERS_PATH, order), '"FenceUndecided"', 'by a server that has restarted')
    await waitUntilRefuses(third, order.notice)
    for (const machine of production) t.equal(await readKey(machine), 'acknowledged')
  })

  await t.test('an abandoned forced restore does not stop production after a power cut of the site', async t => {
    await Promise.all(production.map(async machine => machine.cutPower()))
    await spare.mustRun(`lockkeeper restore --force --replace-cluster ${productionId} --yes backup.tgz`)
    const abandoned = await fetchNotice(spare, productionId)
    await spare.cutPower()
    await Promise.all(production.map(async machine => machine.boot()))
    await until('production is back', async () => writeKey(first, 'k', 'latest'))
    // The other members can learn this from the first.
    await waitUntilServedSince(first, abandoned)

    await cutSitePower(machines)
    await waitForVoters(spare, 1)
    await waitForMetric(spare, 1)
    for (const machine of production) {
      await waitUntilRefuses(machine, abandoned)
      t.equal(await readKey(machine), 'latest')
      t.notOk(await isFenced(machine))
    }
    t.match(await first.run('lockkeeper doctor --json'), { code: 1, output: '"SplitBrain"' })
  })
})

t.test('old members without a server that revive their cluster are reported', async t => {
  const machines = await bootCluster(t, { etcdVersion: '3.6.17', spares: 1, tokenOptions: '--no-ca-keys' })
  const [first, second, third, spare] = machines as [Machine, Machine, Machine, Machine]
  const oldId = await readClusterId(first)
  await first.mustRun('lockkeeper backup backup.tgz')
  await transfer(first, spare, 'backup.tgz')
  await Promise.all([first, second, third].map(async machine => machine.cutPower()))
  await spare.mustRun('./lockkeeper restore --assume-lost --yes backup.tgz')
  await Promise.all([second, third].map(async machine => machine.boot()))
  await waitForMetric(spare, 1)
  const refusal = await spare.run(`lockkeeper fence --yes ${oldId}`)
  t.equal(refusal.code, 1)
  const remedy = /`(systemctl disable .*?)`/.exec(refusal.output)?.[1] ?? assert.fail(refusal.output)
  for (const machine of [second, third]) {
    await machine.mustRun(remedy)
    await machine.reboot()
    t.notOk(await machine.check('systemctl is-enabled etcd'), `the remedy survives a power cut on ${machine.name}`)
  }
  t.match(await spare.run(`lockkeeper fence --yes ${oldId}`), { code: 1, output: '--assume-lost' })
  await waitForMetric(spare, 1)
  await spare.mustRun(`lockkeeper fence --yes --assume-lost ${oldId}`)
  await waitForMetric(spare, 0)
})

t.test('the same backup is restored more than once', async t => {
  const machines = await bootCluster(t, { etcdVersion: '3.6.17', spares: 1 })
  const [first, second, third, spare] = machines as [Machine, Machine, Machine, Machine]
  const members = [first, second, third]
  await first.mustRun('lockkeeper backup backup.tgz')
  for (const machine of [second, third, spare]) await transfer(first, machine, 'backup.tgz')

  await t.test('on every host at once, which leaves one cluster', async t => {
    await Promise.all(members.map(async machine => machine.mustRun('systemctl stop etcd')))
    const restore = 'lockkeeper restore --assume-lost --yes backup.tgz'
    const results = await Promise.all(members.map(async machine => machine.run(restore)))
    t.same(results.map(({ code }) => code).sort(), [0, 3, 3], results.map(({ output }) => output.slice(-300)).join())
    const winner = members[results.findIndex(({ code }) => code === 0)]!
    const losers = members.filter(machine => machine !== winner)
    for (const machine of losers) t.notOk(await machine.check('pgrep -x etcd'), machine.name)
    t.match(await winner.mustRun('ls /var/lib/etcd/backups'), await readClusterId(winner), 'it has a backup')
    await rejoin(winner, losers)
  })

  await t.test('after a second disaster, which fences the first restore too', async t => {
    await writeKey(first, 'k', 'later')
    await Promise.all(members.map(async machine => machine.cutPower()))
    await spare.mustRun('./lockkeeper restore --assume-lost --yes backup.tgz')
    await Promise.all(members.map(async machine => machine.boot()))
    await Promise.all(members.map(waitUntilFenced))
    t.equal(await readKey(spare), 'saved')
    await t.resolves(spare.mustRun('lockkeeper doctor'))
  })
})

t.test('concurrent restores of a snapshot of a cluster without TLS leave one cluster', async t => {
  const machines = await bootMachines(t, 3)
  const ca = await createCa('etcd-ca')
  const initialCluster = machines.map(({ name, address }) => `${name}=http://${address}:2380`).join()
  for (const machine of machines) {
    await copyBinaries(machine)
    for (const name of ['etcdctl', 'etcdutl']) await machine.copy(await buildEtcdTools(), `/usr/bin/${name}`)
    await machine.mustRun(`mkdir pki; echo '${ca.cert}' > pki/ca.crt; echo '${ca.key}' > pki/ca.key`)
    const peerUrl = `http://${machine.address}:2380`
    await machine.mustRun(`systemd-run --unit=old etcd --name=${machine.name} --data-dir=/root/old \\
      --listen-peer-urls=${peerUrl} --initial-advertise-peer-urls=${peerUrl} --initial-cluster=${initialCluster}`)
  }
  for (const machine of machines) await machine.mustRun('etcdctl --command-timeout=60s snapshot save old.db')
  await Promise.all(machines.map(async machine => machine.mustRun('systemctl stop old')))
  const restore = './lockkeeper restore --assume-lost --yes --pki-dir pki old.db'
  const results = await Promise.all(machines.map(async machine => machine.run(restore)))
  t.same(results.map(({ code }) => code).sort(), [0, 3, 3], results.map(({ output }) => output.slice(-300)).join())
})
