/** Fences real members, to see what they report about writes after a notice. */
import t from 'tap'
import type { Test } from 'tap'
import { isListening } from '../../src/member/etcd/urls.ts'
import { readFence } from '../../src/member/fencing/files.ts'
import { fenceMember, hasHadQuorumSince } from '../../src/member/fencing/stop-member.ts'
import { MemberDir, readDataIds } from '../../src/member/state/directory.ts'
import type { AdmittedMember } from '../../src/member/state/member-file.ts'
import { startCluster } from '../support/etcd.ts'
import type { TestMember } from '../support/etcd.ts'
import { until } from '../support/until.ts'
import { replaced } from '../unit/member/notices.ts'

async function toMemberFile ({ name: node, peerUrl, clientUrl, dataDir }: TestMember): Promise<AdmittedMember> {
  const ids = (await readDataIds(new MemberDir(dataDir)))!
  return { node, peerUrl, clientUrl, phase: 'joined', ...ids, etcd: { endpoint: clientUrl } }
}

/** Fences a member for a notice from some time ago, and reports whether it says that it has had quorum since. */
async function fence (t: Test, etcd: TestMember, noticeMs: number): Promise<boolean> {
  const memberDir = new MemberDir(etcd.dataDir)
  const member = await toMemberFile(etcd)
  const fence = { notice: replaced(member.clusterId, 'b', noticeMs), cause: 'notice' } as const
  await fenceMember(memberDir, member, fence)
  t.has(await etcd.exited, { signal: 'SIGKILL' })
  // A server repeats this whenever the notice arrives again.
  await fenceMember(memberDir, member, fence)
  return (await readFence(memberDir, member))?.hadQuorum === true
}

t.test('a returning majority reports that it had quorum, and a returning minority does not', async t => {
  const noticeMs = Date.now() - 60_000
  const [first, second, third] = (await startCluster(t, { size: 3 })).members as [TestMember, TestMember, TestMember]
  await third.stop()
  // A fence probes only once, and the first call of this process is slow, because it compiles the gRPC client.
  await until('the first member responds to a probe', async () =>
    hasHadQuorumSince(new MemberDir(first.dataDir), await toMemberFile(first), noticeMs))
  t.equal(await fence(t, first, noticeMs), true)
  t.equal(await fence(t, second, noticeMs), true, 'even once its peer is fenced')

  third.restart()
  await until('the third member runs', async () => isListening(third.peerUrl))
  t.equal(await fence(t, third, noticeMs), false)
})
