/** Takes turns in another tool's cluster of three, through the commands and through the API. */
import t from 'tap'
import type { JoinHistory, MemberSummary } from '../../src/api/schemas/schemas.ts'
import { isLeader } from '../support/clients.ts'
import { startCluster } from '../support/etcd.ts'
import type { TestMember } from '../support/etcd.ts'
import { createRawClient } from '../support/raw-client.ts'
import {
  createBearerToken, lockkeeper, MEMBERS_PATH, sendRequest, startCommand, startServer, waitForHealthyVoters
} from '../support/server.ts'
import type { HttpResponse } from '../support/server.ts'
import { until } from '../support/until.ts'

// A long election timeout keeps the leader in place on a busy machine.
const { members } = await startCluster(t, { size: 3, extraArgs: ['--election-timeout=2000'] })
const server = await startServer(t, { flags: [`--etcd-endpoints=${members.map(({ clientUrl }) => clientUrl).join()}`] })
const dataDir = `--data-dir=${server.dataDir}`
const admin = await createBearerToken(server, '--role=admin')
const summaries = await waitForHealthyVoters(server, admin, 3)
const summaryOf = ({ name }: TestMember): MemberSummary => summaries.find(summary => summary.name === name)!
const leader = members.find(member => summaryOf(member).leader)!
const [follower] = members.filter(member => member !== leader) as [TestMember]

async function send (method: string, member: TestMember, query = '', body?: object): Promise<HttpResponse> {
  const url = `https://127.0.0.1:${server.port}${MEMBERS_PATH}/${summaryOf(member).id}/maintenance${query}`
  return sendRequest(url, { method, rejectUnauthorized: false, headers: { prefer: 'wait=0' } }, admin, body)
}

/** Repeats a request while it gets a 503, as a client does. */
async function sendUntilDone (...args: Parameters<typeof send>): Promise<HttpResponse> {
  return until('the server has decided', async () => {
    const response = await send(...args)
    return response.status !== 503 && response
  })
}

/** Runs a command as `sudo` does, and returns its exit code. */
async function sudo (...args: readonly string[]): Promise<number | string> {
  return startCommand(t, [...args, dataDir], { SUDO_USER: 'ops' }).exited
}

await t.test('the leader takes its turn, and gives up the leadership', async t => {
  t.equal(await sudo('maintenance', 'begin', leader.name, '--reason=new disk'), 0)
  t.notOk(await isLeader(createRawClient(t, leader.clientUrl)))
  const { stdout } = await lockkeeper('status', dataDir)
  t.match(stdout, new RegExp(`In maintenance: ${leader.name}, since \\S+, by ops@.*: new disk`))
})

await t.test('another member has to wait, and is told for whom', async t => {
  const response = await until('the server has a view', async () => {
    const result = await send('PUT', follower)
    return result.text.includes('MaintenanceInProgress') && result
  })
  t.match(response, { status: 503, headers: { 'retry-after': '5' }, text: 'new disk' })
  const dryRun = await lockkeeper('maintenance', 'begin', follower.name, '--dry-run', dataDir)
  t.match(dryRun, { code: 1, stderr: `${leader.name} (${summaryOf(leader).id}) is in maintenance` })
})

await t.test('the turn ends only once the member is back', async t => {
  await leader.stop()
  const ending = startCommand(t, ['maintenance', 'end', leader.name, dataDir])
  await ending.waitFor('the wait', () => ending.output().includes('waiting:') || undefined)
  leader.restart()
  t.equal(await ending.exited, 0)
  t.match(ending.stdout(), /has caught up.* the turn of ops@\S+ \(new disk\)/)
})

await t.test('the API gives a turn to an admin, and takes it back by force', async t => {
  const viewer = await createBearerToken(server, '--role=viewer')
  t.has(await server.request('PUT', `${MEMBERS_PATH}/${summaryOf(follower).id}/maintenance`, viewer), { status: 403 })
  t.match(await sendUntilDone('PUT', follower, '', { reason: 'kernel' }), { status: 200, text: '"reason":"kernel"' })
  await follower.stop()
  t.has(await send('DELETE', follower), { status: 503 })
  t.has(await sendUntilDone('DELETE', follower, '?force=true'), { status: 204 })
  t.has(await sendUntilDone('DELETE', follower), { status: 204 }, 'a member without a turn has nothing to end')
})

await t.test('the history says who has removed a member', async t => {
  t.equal(await sudo('member', 'remove', follower.name, '--yes'), 0)
  const removal = await until('the server has seen the removal', async () => {
    const { joins } = JSON.parse((await server.request('GET', '/v1beta1/admission/history', admin)).text) as JoinHistory
    return joins.find(({ removedAt }) => removedAt !== undefined)
  })
  t.match(removal, { node: follower.name, removedBy: /^ops@/, message: 'requested by an operator' })
})

await t.test('with two voters, the outage needs consent', async t => {
  t.match(await lockkeeper('maintenance', 'begin', leader.name, dataDir), { code: 2, stderr: 'Use --yes' })
  t.match(await sendUntilDone('PUT', leader), { status: 409, text: 'OutageNotAccepted' })
  t.has(await sendUntilDone('PUT', leader, '', { allowOutage: true }), { status: 200 })
})
