/** Tests dead-member cleanup in clusters that another tool runs. */
import t from 'tap'
import type { JoinHistory } from '../../../src/api/schemas/schemas.ts'
import { startCluster } from '../../support/etcd.ts'
import { joinAsK0s, startK0s, startK0sServer } from '../../support/k0s.ts'
import { createRawClient } from '../../support/raw-client.ts'
import {
  createBearerToken, createViewerToken, joinByPolling, lockkeeper, readStatus, startServer, waitForHealthyVoters
} from '../../support/server.ts'
import type { TestServer } from '../../support/server.ts'
import { until } from '../../support/until.ts'

async function run ({ dataDir }: TestServer, ...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await lockkeeper(...args, `--data-dir=${dataDir}`)
  if (code !== 0) throw new Error(stderr)
  return stdout
}

async function waitForVacancy (server: TestServer): Promise<void> {
  await until('the removal waits only for a joiner', async () => {
    const [cleanup] = (await readStatus(server)).admission.cleanups
    return cleanup?.remainingSeconds === 0 && cleanup.needsSuccessor && cleanup.blocker === null
  })
}

t.test('removes a hung voter down to --min-voters, and a dead one only for a joiner', async t => {
  const { members: [first, second, third, fourth], endpoints } = await startCluster(t, { size: 4 })
  const server = await startServer(t, { flags: [`--etcd-endpoints=${endpoints.join()}`, '--dead-member-timeout=10s'] })
  const viewerToken = await createViewerToken(server)
  const token = await createBearerToken(server)

  await fourth!.freeze()
  await server.waitForLog({ step: 'pruned', node: fourth!.name })
  await waitForHealthyVoters(server, viewerToken, 3)
  const history = await server.request('GET', '/v1beta1/admission/history', viewerToken)
  t.match((JSON.parse(history.text) as JoinHistory).joins, [{ node: fourth!.name, removedAt: String }])
  t.match((await server.request('GET', '/metrics', viewerToken)).text, 'lockkeeper_join_steps_total{step="pruned"} 1')
  fourth!.thaw()
  await fourth!.exited

  await third!.kill9()
  await waitForVacancy(server)
  await joinByPolling(t, server, token, 'm5')
  const voters = await waitForHealthyVoters(server, viewerToken, 3)
  t.same(voters.map(({ name }) => name).sort(), [first!.name, second!.name, 'm5'])
})

t.test('on k0s, the server on the leader\'s host makes room for a new controller', async t => {
  const k0s = await startK0s(t)
  const server = await startK0sServer(t, k0s)
  const token = k0s.createToken(`https://127.0.0.1:${server.port}`)
  const etcd = createRawClient(t, k0s.etcd.clientUrl, k0s.etcdTls)
  const waitForVoters = async (...names: string[]): Promise<unknown> => until(`${names.join()} are voters`, async () =>
    (await etcd.list()).map(({ name, isLearner }) => isLearner ? '' : name).sort().join() === names.join())
  const second = await joinAsK0s(t, k0s, token, 'controller-2')
  const third = await joinAsK0s(t, k0s, token, 'controller-3')
  await waitForVoters('controller-1', 'controller-2', 'controller-3')
  const output = await run(server, 'settings', 'set', 'dead-member-timeout=10s', 'max-request-bytes=2097152')
  t.match(output, 'spec.storage.etcd.extraArgs', 'an etcd flag does not apply to k0s')
  const ids = new Map((await etcd.list()).map(({ name, id }) => [name, id]))

  await etcd.client.maintenance.moveLeader({ targetID: ids.get('controller-2')! })
  await third.kill9()
  await server.waitForLog({ event: 'cleanup-blocked', node: 'controller-3' })
  t.match((await readStatus(server)).admission.cleanups, [{ remainingSeconds: null, blocker: /leader's host/ }])

  const leader = createRawClient(t, second.clientUrl, k0s.etcdTls)
  await leader.client.maintenance.moveLeader({ targetID: ids.get('controller-1')! })
  await waitForVacancy(server)
  await joinAsK0s(t, k0s, token, 'controller-4')
  await t.resolves(waitForVoters('controller-1', 'controller-2', 'controller-4'))
})
