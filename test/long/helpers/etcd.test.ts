import { existsSync } from 'node:fs'
import t from 'tap'
import { UnexpectedExitError } from '../../support/etcd-process.ts'
import { startCluster, startMember } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { createRawClient } from '../../support/raw-client.ts'
import { until } from '../../support/until.ts'

t.test('startCluster starts the requested number of voters', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const members = await createRawClient(t, cluster.first.clientUrl).list(true)
  t.same(members.map(member => member.name).sort(), ['m1', 'm2', 'm3'])
  t.notOk(members.some(member => member.isLearner))
})

t.test('advertiseSameClientUrl gives all members the same client URL, as in k0s', async t => {
  const cluster = await startCluster(t, { size: 3, advertiseSameClientUrl: true })
  const members = await createRawClient(t, cluster.first.clientUrl).list(true)
  for (const member of members) t.same(member.clientUrls, [cluster.first.clientUrl])
})

t.test('startMember starts a learner in an existing cluster', async t => {
  const { first, initialCluster } = await startCluster(t)
  const etcd = createRawClient(t, first.clientUrl)
  const peerUrl = await freeUrl()
  const added = await etcd.addLearner(peerUrl)
  t.equal(added.name, '')

  const joiner = await startMember(t, {
    name: 'm2',
    peerUrl,
    initialCluster: [...initialCluster, `m2=${peerUrl}`],
    state: 'existing'
  })
  await joiner.ready()
  // The first member may apply the entry that publishes the joiner's name slightly later than the joiner does.
  const started = await until('the member list shows the learner as started', async () => {
    const members = await etcd.list(true)
    return members.find(({ id, name }) => id === added.id && name === 'm2')
  })
  t.ok(started.isLearner)
})

t.test('a killed member restarts with its data', async t => {
  const { first } = await startCluster(t)
  await createRawClient(t, first.clientUrl).client.put('key').value('value')
  const { pid } = first
  t.same(await first.kill9(), { code: null, signal: 'SIGKILL' })
  t.notOk(first.running)

  first.restart()
  await first.ready()
  t.not(first.pid, pid)
  t.equal(await createRawClient(t, first.clientUrl).client.get('key').string(), 'value')
})

t.test('a frozen member does not respond until it is thawed', async t => {
  const { first } = await startCluster(t)
  const { client } = createRawClient(t, first.clientUrl)
  await first.freeze()
  await t.rejects(client.get('key').options({ deadline: Date.now() + 300 }).string())
  first.thaw()
  t.equal(await client.get('key').string(), null)
})

t.test('a frozen member can be stopped', async t => {
  const { first } = await startCluster(t)
  await first.freeze()
  await first.stop()
  t.notOk(first.running)
})

t.test('ready() rejects if etcd fails to start, and the log shows the cause', async t => {
  const { first } = await startCluster(t)
  const second = await startMember(t, { name: 'late', peerUrl: first.peerUrl })
  await t.rejects(second.ready(), UnexpectedExitError)
  t.match(second.log(), /address already in use/)
})

t.test('teardown kills the process and removes the data directory', async t => {
  let pid = 0
  let dataDir = ''
  await t.test('starts a cluster', async t => {
    const { first } = await startCluster(t)
    pid = first.pid
    dataDir = first.dataDir
    t.ok(existsSync(dataDir))
  })
  t.throws(() => process.kill(pid, 0), { code: 'ESRCH' })
  t.notOk(existsSync(dataDir))
})

t.test('a new member is restarted while its peer does not list it, but not forever', async t => {
  const { first } = await startCluster(t)
  async function startUnlisted (name: string) {
    const peerUrl = await freeUrl()
    const initialCluster = [first.initialClusterEntry, `${name}=${peerUrl}`]
    return startMember(t, { name, peerUrl, initialCluster, state: 'existing' })
  }
  await t.rejects((await startUnlisted('never-added')).ready(), /member count is unequal/)

  const client = createRawClient(t, first.clientUrl)
  await client.list()
  const early = await startUnlisted('early')
  await early.waitForLog(/member count is unequal/)
  await client.addLearner(early.peerUrl)
  await t.resolves(early.ready())
})
