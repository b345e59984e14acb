/** How a start and a sync apply the rules. */
import { rmSync } from 'node:fs'
import t from 'tap'
import type { Test } from 'tap'
import type { FenceReport } from '../../../../src/member/api/fence-schemas.ts'
import { pollAndEnforceFence } from '../../../../src/member/fencing/check.ts'
import type { EtcdProbes } from '../../../../src/member/fencing/check.ts'
import { httpFenceClient } from '../../../../src/member/fencing/client.ts'
import { enforceFence, NO_EVIDENCE, observeStopped, pollPeers } from '../../../../src/member/fencing/fence.ts'
import { liftNoticeFence, readFence, readServedAtMs, readServiceTimesMs } from '../../../../src/member/fencing/files.ts'
import { NEVER } from '../../../../src/member/fencing/rules.ts'
import { fenceMember } from '../../../../src/member/fencing/stop-member.ts'
import { syncWithPeers } from '../../../../src/member/join/phases/resume.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { serveReport } from '../../support/fence-server.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { ca, createMember, joinPlatform, member, notice, NOTICE_MS, served } from '../fixtures.ts'

const active = { ...member, etcd: { endpoint: member.clientUrl, ca: undefined, cert: undefined, key: undefined } }
const fence = { notice, cause: 'notice' } as const
const SERVED_SINCE = { notices: [], service: served('a', NOTICE_MS + 1) }

/** Creates a member whose peer has this report. By default, its successor has quorum. */
async function createBeside (t: Test, report: FenceReport, quorumIds = ['b']): Promise<MemberDir> {
  t.intercept(httpFenceClient, 'listQuorumIds', { value: async () => quorumIds })
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)))
  await serveReport(t, memberDir, report)
  return memberDir
}

/** Polls as a starting member does. The timeout for silent peers either never passes, or has passed already. */
async function start (t: Test, memberDir: MemberDir, timeout: 'never' | 'passed' = 'never'): Promise<void> {
  t.intercept(performance, 'eventLoopUtilization', { value: () => ({ idle: timeout === 'never' ? 0 : Infinity }) })
  return syncWithPeers(joinPlatform(memberDir), member, {}, undefined)
}

t.test('a member does not start if a peer has a notice, nor later without that peer', async t => {
  const memberDir = await createBeside(t, { notices: [notice] })
  await t.rejects(start(t, memberDir), { code: 'ClusterSuperseded' })
  t.same(await readFence(memberDir, member), fence)
})

t.test('a member starts despite a notice if its successor is down', async t => {
  const memberDir = await createBeside(t, { notices: [notice] }, [])
  await start(t, memberDir)
  t.equal(await readFence(memberDir, member), undefined)
})

t.test('a fenced member waits for a slow peer, whose service record lets it start', async t => {
  const memberDir = await createBeside(t, SERVED_SINCE)
  await fenceMember(memberDir, member, fence)
  await start(t, memberDir, 'passed')
  t.same([await readFence(memberDir, member), await readServedAtMs(memberDir, member)], [undefined, NOTICE_MS + 1])
})

t.test('a sync fences a member that is not serving, but never one of an attached cluster', async t => {
  const memberDir = await createBeside(t, { notices: [notice] })
  t.same(await pollAndEnforceFence(memberDir, { ...active, standalone: false }), { kind: 'run' })
  t.same(await pollAndEnforceFence(memberDir, active), { kind: 'stop', fence })
})

function runningForAnHour (hasQuorum: boolean): EtcdProbes {
  return { readUptimeMs: async () => 3_600_000, awaitQuorum: async () => hasQuorum }
}

t.test('without a server, a sync records that the cluster is serving, and stops a member without quorum', async t => {
  const serving = await createBeside(t, { notices: [notice] })
  t.same(await pollAndEnforceFence(serving, active, runningForAnHour(true)), { kind: 'run' })
  t.ok(await readServedAtMs(serving, member) > NOTICE_MS)
  const leaderless = await createBeside(t, { notices: [notice] })
  t.same(await pollAndEnforceFence(leaderless, active, runningForAnHour(false)), { kind: 'stop', fence })
})

t.test('beside a server, a sync does not take the uptime of etcd for service', async t => {
  const memberDir = await createBeside(t, { notices: [], nonce: 'from the local server' })
  await pollAndEnforceFence(memberDir, { ...active, peerUrl: 'https://127.0.0.1:2380' }, runningForAnHour(true))
  t.equal(await readServedAtMs(memberDir, member), NEVER)
})

t.test('a peer\'s service record from the future is neither obeyed nor copied', async t => {
  const memberDir = await createBeside(t, { notices: [notice], service: served('a', 4e12) })
  t.same(await pollAndEnforceFence(memberDir, active), { kind: 'stop', fence })
  t.same(await readServiceTimesMs(memberDir, member), [NEVER])
})

t.test('a poll reports a notice as soon as it arrives', async t => {
  let hasNotice = false
  await pollPeers(await createBeside(t, { notices: [notice] }), member, { onNotice: () => { hasNotice = true } })
  t.ok(hasNotice)
})

t.test('a serving member records that, instead of obeying', async t => {
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)))
  await enforceFence(memberDir, member, { ...NO_EVIDENCE, notices: [notice] }, { service: 'serving', nowMs: 7 })
  t.same([await readFence(memberDir, member), await readServedAtMs(memberDir, member)], [undefined, 7])
})

t.test('a notice does not stop the member that has since taken over the directory', async t => {
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)), { memberId: '2' })
  const evidence = { ...NO_EVIDENCE, notices: [notice], quorumIds: ['b'] }
  t.same(await enforceFence(memberDir, member, evidence, observeStopped()), { kind: 'undecided' })
})

t.test('a check that has seen a fence neither stores it again nor stops etcd after `member unfence`', async t => {
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)))
  const ordered = { notice, cause: 'command' } as const
  await fenceMember(memberDir, member, ordered)
  const evidence = {
    ...NO_EVIDENCE,
    // The check reads this after the fence.
    get servedAtMs () {
      rmSync(memberDir.join('fenced.json'), { force: true })
      return NEVER
    }
  }
  t.same(await enforceFence(memberDir, member, evidence, observeStopped()), { kind: 'undecided' })
  t.equal(await readFence(memberDir, member), undefined)
})

t.test('a fence by command outlasts a notice that was decided at the same time', async t => {
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)))
  const ordered = { notice, cause: 'command' } as const
  await Promise.all([ordered, fence, fence, fence].map(async each => fenceMember(memberDir, member, each)))
  t.same(await readFence(memberDir, member), ordered, 'it is not overwritten')
  await liftNoticeFence(memberDir, member)
  t.same(await readFence(memberDir, member), ordered, 'it is not lifted')
})

t.test('an old service record shows a serving peer only if its host runs a verified member', async t => {
  const memberDir = await createBeside(t, { notices: [notice], service: served('a', NOTICE_MS - 1, ca, true) })
  let url = 'https://127.0.0.1:2380'
  const findClusters = async (): Promise<unknown> => [{ clusterId: 'a', responses: [{ url }] }]
  t.intercept(httpFenceClient, 'findClusters', { value: findClusters })
  t.same(await pollAndEnforceFence(memberDir, active), { kind: 'undecided' }, 'a peer whose clock is wrong')
  url = 'https://elsewhere:2380'
  t.same(await pollAndEnforceFence(memberDir, active), { kind: 'stop', fence }, 'a replay')
})
