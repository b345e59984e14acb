/**
 * Tries the steps that need a quorum beside a real member whose WAL hangs, and which still responds to every probe.
 * hung-wal-hosts.test.ts has the steps that need systemd. Requires root and strace.
 */
import { spawn, spawnSync } from 'node:child_process'
import t from 'tap'
import type { Test } from 'tap'
import { hexId, memberId } from '../../../src/lib/etcd.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import type { PodContext } from '../../../src/platforms/kubernetes/context.ts'
import { readVoters } from '../../../src/platforms/kubernetes/reconcile.ts'
import { startCluster, startMember } from '../../support/etcd.ts'
import type { ClusterOptions, TestMember } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { describePod } from '../../support/pod.ts'
import { createRawClient } from '../../support/raw-client.ts'
import { startReplica } from '../support/replica.ts'
import {
  createBearerToken, createJoinToken, lockkeeper, MEMBERS_PATH, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import { repeatInBackground, until } from '../../support/until.ts'
import { delayWalCommand, HANG_MS, isTracedCommand } from './wal-delay.ts'

const NAMES_M2 = /m2 \(\w+\) (?:has not confirmed a new write|is stalled|is busy)/
const WRITER_COUNT = 8

/** Returns a function that ends the delay. */
async function delayWal (t: Test, { pid }: TestMember, delayMs: number): Promise<() => void> {
  const tracer = spawn('sh', ['-c', `exec ${delayWalCommand(pid, delayMs)}`], { stdio: 'ignore' })
  const recover = (): void => { tracer.kill('SIGKILL') }
  t.teardown(recover)
  await until('strace is attached', () => spawnSync('sh', ['-c', isTracedCommand(pid)]).status === 0)
  return recover
}

/** Starts a cluster that m1 leads. */
async function startLedByFirst (t: Test, options: ClusterOptions) {
  const { first, members } = await startCluster(t, options)
  const etcd = createRawClient(t, first.clientUrl)
  const clients = members.map(({ clientUrl }) => createRawClient(t, clientUrl).client)
  await until('m1 leads', async () => {
    const { leader, header: { member_id: targetID } } = await etcd.client.maintenance.status()
    if (leader === targetID) return true
    await Promise.allSettled(clients.map(async client => client.maintenance.moveLeader({ targetID })))
    return false
  })
  return { etcd, m2: members[1]!, endpoint: `--etcd-endpoints=${first.clientUrl}` }
}

for (const advertiseSameClientUrl of [false, true]) {
  t.test(advertiseSameClientUrl ? 'by the peer port, as on k0s' : 'by Status', async t => {
    t.test('a learner is promoted only once its WAL is back', async t => {
      const { first, endpoints } = await startCluster(t)
      const etcd = createRawClient(t, first.clientUrl)
      // etcd itself rejects the promotion of a learner that lacks a tenth of the log.
      for (let count = 0; count < 300; count++) await etcd.client.put('key').value(count)
      const peerUrl = await freeUrl()
      const admitting = await startReplica(t, endpoints)
      await admitting.joinWithRetry('m2', peerUrl)
      await admitting.close()
      const learner = await startMember(t, {
        name: 'm2',
        peerUrl,
        initialCluster: [first.initialClusterEntry, `m2=${peerUrl}`],
        state: 'existing',
        ...advertiseSameClientUrl && { advertiseClientUrl: first.clientUrl }
      })
      await learner.ready()
      const recover = await delayWal(t, learner, HANG_MS)

      const { views } = await startReplica(t, endpoints)
      await until('the wait is published', () => views.latest()?.lock?.value.message?.includes('not receiving log'))
      await t.resolves(etcd.client.put('key').value('').exec())
      recover()
      await until('it is a voter', async () => (await etcd.list(true)).every(({ isLearner }) => !isLearner))
    })

    t.test('the API removes a healthy voter only once the WAL of another is back', async t => {
      const { etcd, m2, endpoint } = await startLedByFirst(t, { size: 3, advertiseSameClientUrl })
      const server = await startServer(t, { flags: [endpoint] })
      const token = await createBearerToken(server, '--role=admin')
      const { id } = (await etcd.list()).find(({ name }) => name === 'm3')!
      const remove = async () => server.request('DELETE', `${MEMBERS_PATH}/${hexId(memberId(id))}`, token)
      const recover = await delayWal(t, m2, HANG_MS)
      t.match(await remove(), { status: 503, text: NAMES_M2 })
      t.equal((await etcd.list(true)).length, 3)
      recover()
      await until('it is removed', async () => (await remove()).status === 204)
    })

    t.test('`member remove` waits for the voter whose WAL hangs, but removes that voter', async t => {
      const { etcd, m2, endpoint } = await startLedByFirst(t, { size: 3, advertiseSameClientUrl })
      await delayWal(t, m2, HANG_MS)
      for (const name of ['m3', 'm1']) {
        const result = await lockkeeper('member', 'remove', name, '--yes', '--timeout=8s', endpoint)
        t.match(result, { code: 1, stderr: NAMES_M2 }, name)
      }
      t.match(await lockkeeper('member', 'remove', 'm2', '--yes', endpoint), { code: 0 })
      await t.resolves(etcd.client.put('key').value('').exec())
    })

    t.test('`defrag` blocks no member', async t => {
      const { m2, endpoint } = await startLedByFirst(t, { size: 3, advertiseSameClientUrl })
      await delayWal(t, m2, HANG_MS)
      const { code, stdout, stderr } = await lockkeeper('defrag', endpoint)
      t.match({ code, stderr }, { code: 3, stderr: NAMES_M2 })
      t.notMatch(stdout + stderr, 'defragmenting')
    })

    t.test('a removal succeeds under continuous writes, beside a voter that is always behind', async t => {
      const { etcd, m2, endpoint } = await startLedByFirst(t, { size: 3, advertiseSameClientUrl })
      await delayWal(t, m2, 400)
      const write = async (): Promise<void> => { await etcd.client.put('key').value('') }
      const writers = Array.from({ length: WRITER_COUNT }, () => repeatInBackground(write))
      t.match(await lockkeeper('member', 'remove', 'm3', '--yes', endpoint), { code: 0 })
      await t.resolves(Promise.all(writers.map(async writer => writer.stop())), 'no write fails')
    })
  })
}

t.test('a pod that is being stopped does not count on a voter whose WAL hangs', async t => {
  const { m2, endpoint } = await startLedByFirst(t, { size: 2 })
  const token = await createJoinToken(await startServer(t, { flags: [endpoint] }))
  const dataDir = await temporaryDirectory(t)
  await startVoter(t, token, '--name=m3', `--data-dir=${dataDir}`, `--peer-url=${await freeUrl()}`)
  const context = { pod: describePod('etcd-2'), memberDir: new MemberDir(dataDir) } as PodContext
  const countUp = async () => (await readVoters(context))?.filter(({ isUp }) => isUp).length
  await until('all voters count', async () => await countUp() === 3)
  await delayWal(t, m2, HANG_MS)
  t.equal(await countUp(), 2)
})
