/** Checks which stops of `lockkeeper run` hand over leadership. */
import { readFile } from 'node:fs/promises'
import t from 'tap'
import { serverMemberDir } from '../../../src/member/state/discovery.ts'
import { Suspension } from '../../../src/platforms/process/suspension.ts'
import { connectTo, isLeader, openWatch, planListeners } from '../../support/clients.ts'
import { RunNode } from '../../support/run-node.ts'
import { until } from '../../support/until.ts'

const TRANSFERRED = { event: 'member-leadership-transferred' }

t.test('a cluster of three with authentication enabled', async t => {
  const nodes = await RunNode.startCluster(t, ['a', 'b', 'c'])
  const clients = await Promise.all(nodes.map(async node => connectTo(t, node)))
  const { auth } = clients[0]!.client
  await auth.userAdd({ name: 'root', options: { no_password: true } })
  await auth.userGrantRole({ user: 'root', role: 'root' })
  await auth.authEnable()

  const findLeader = async (): Promise<RunNode> => until('there is a leader', async () => {
    const roles = await Promise.all(clients.map(isLeader))
    return nodes.find((_, index) => roles[index])
  })

  await t.test('a leader hands over, and its etcd is not killed while it drains two listeners', async t => {
    const leader = await findLeader()
    const { urls, args } = await planListeners(leader)
    await leader.stop()
    t.equal(leader.process!.logs(TRANSFERRED).length, 1)

    await leader.run(args)
    for (const url of urls) await openWatch(t, leader, url)
    await leader.stop()
    t.equal(leader.process!.logs({ msg: 'closed etcd server' }).length, 1)
    await leader.run()
  })

  await t.test('a signal that also reaches etcd stops both cleanly', async t => {
    const leader = await findLeader()
    process.kill(Number.parseInt(await readFile(serverMemberDir(leader.dataDir).pidFile, 'utf8')), 'SIGTERM')
    t.equal(await leader.process!.stop(), 0)
    t.equal(leader.process!.logs({ msg: 'leadership transfer finished' }).length, 1)
    await leader.run()
  })

  await t.test('a restore does not wait for a handover', async t => {
    const leader = await findLeader()
    const suspension = new Suspension(leader.dataDir)
    t.teardown(() => { suspension.release() })
    await suspension.take(new AbortController().signal)
    await leader.process!.waitForLog({ event: 'restoring' })
    t.same(leader.process!.logs(TRANSFERRED), [])
  })
})
