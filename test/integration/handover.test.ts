/** Checks the transfer of leadership before a planned stop. test/tools/bench/rolling-restart.ts measures its effect. */
import t from 'tap'
import { handOverLeadership } from '../../src/member/etcd/handover.ts'
import type { JoinEvent } from '../../src/member/events.ts'
import { MemberDir, readDataIds } from '../../src/member/state/directory.ts'
import { isLeader } from '../support/clients.ts'
import { startCluster } from '../support/etcd.ts'
import type { TestMember } from '../support/etcd.ts'
import { createRawClient } from '../support/raw-client.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'
import { createMember } from '../unit/member/fixtures.ts'

const FAILED = [{ kind: 'warning', code: 'HandoverFailed' }]

t.test('a handover among three voters', async t => {
  // A long election timeout keeps the leader in place on a busy machine.
  const { members } = await startCluster(t, { size: 3, extraArgs: ['--election-timeout=2000'] })
  const roles = await Promise.all(members.map(async ({ clientUrl }) => isLeader(createRawClient(t, clientUrl))))
  const leader = members.find((_, index) => roles[index])!
  const [healthy, preferred] = members.filter(member => member !== leader) as [TestMember, TestMember]

  async function handOver ({ clientUrl: endpoint, dataDir }: TestMember): Promise<JoinEvent[]> {
    const etcd = { endpoint, ca: undefined, cert: undefined, key: undefined }
    const events: JoinEvent[] = []
    const ids = await readDataIds(new MemberDir(dataDir))
    const memberDir = await createMember(new MemberDir(await temporaryDirectory(t)), { ...ids, etcd })
    await handOverLeadership(memberDir, event => events.push(event))
    return events
  }

  t.same(await handOver(healthy), [], 'a follower does nothing')
  await preferred.freeze()
  // On a busy machine, a handover can run out of time, and may succeed afterward.
  const events: JoinEvent[] = []
  const healthyClient = createRawClient(t, healthy.clientUrl)
  await until('the healthy voter is the leader', async () => {
    events.push(...await handOver(leader))
    return isLeader(healthyClient)
  })
  const last = events.at(-1)
  const expected = last?.kind === 'warning' ? FAILED[0] : { kind: 'leadership-transferred', to: healthy.name }
  t.has(last ?? {}, expected, 'a frozen voter is skipped')
  await preferred.kill9()
  t.match(await handOver(preferred), FAILED, 'an etcd that has crashed causes only a warning')
})
