/** How `fence` and `member unfence` stop another cluster, on a simulated network. */
import t from 'tap'
import type { Test } from 'tap'
import { systemClock } from '../../../../src/lib/clock.ts'
import { urlHost } from '../../../../src/lib/net.ts'
import type { FenceNotice } from '../../../../src/member/api/fence-schemas.ts'
import { httpFenceClient } from '../../../../src/member/fencing/client.ts'
import type { FenceClient } from '../../../../src/member/fencing/client.ts'
import { readFence, readSavedRecords, readServedAtMs } from '../../../../src/member/fencing/files.ts'
import { NEVER } from '../../../../src/member/fencing/rules.ts'
import { fenceMember } from '../../../../src/member/fencing/stop-member.ts'
import { requireStopped, stopCluster, toPeerUrls } from '../../../../src/member/fencing/stop.ts'
import { unfenceHost } from '../../../../src/member/fencing/unfence.ts'
import type { UnfenceRequest } from '../../../../src/member/platform.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { SYSTEMD_REMEDIES } from '../../../../src/platforms/systemd/platform.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { ca, createMember, joinPlatform, member, notice, otherCa, signed } from '../fixtures.ts'

/** A host that is up, and has a member. */
interface Host {
  readonly clusterId: string
  readonly members: readonly string[]
  readonly notices?: readonly FenceNotice[]
  /** `unsigned` is an impostor that only claims to obey. */
  readonly server?: 'none' | 'unsigned'
  readonly caKey?: string
  isStopped?: boolean
}

type Hosts = Readonly<Record<string, Host>>

function createCluster (clusterId: string, members: readonly string[], fields: Partial<Host> = {}): Hosts {
  return Object.fromEntries(members.map(name => [name, { clusterId, members, ...fields }]))
}

function createClient (hosts: Hosts): Omit<FenceClient, 'deliverNotice'> {
  const listRunning = (urls: readonly string[]): Array<Host & { url: string }> =>
    urls.flatMap(url => ({ ...hosts[urlHost(url)]!, url })).filter(host => 'members' in host && !host.isStopped)
  return {
    fetchReport: async url => ({ notices: hosts[urlHost(url)]?.notices ?? [] }),
    listQuorumIds: async (_, urls) => listRunning(urls).map(({ clusterId }) => clusterId),
    async findClusters (_, urls) {
      const running = listRunning(urls)
      return [...new Set(running.map(({ clusterId }) => clusterId))].map(clusterId => {
        const responses = running.filter(host => host.clusterId === clusterId)
          .map(({ url, members }) => ({ url, members: toPeerUrls(members).map(each => ({ id: 1, peerURLs: [each] })) }))
        return { clusterId, responses, peerUrls: [] } as never
      })
    },
    async deliverOrder (url, { clusterId }, caKey, beforeStop) {
      const host = hosts[urlHost(url)]
      if (host?.clusterId !== clusterId || host.server === 'none') return { outcome: 'undecided' }
      if (host.isStopped !== true) await beforeStop?.()
      if (caKey !== (host.caKey ?? ca.key)) return { outcome: 'bad-signature' }
      host.isStopped = true
      if (host.server === 'unsigned') return { outcome: 'fenced' }
      const [peerUrl = ''] = toPeerUrls([urlHost(url)])
      return { outcome: 'fenced', receipt: { peerUrl, members: toPeerUrls(host.members), signature: '' } }
    }
  }
}

/** Replaces the network, and lets every wait pass at once. */
function simulate (t: Test, hosts: Hosts): void {
  for (const [name, value] of Object.entries(createClient(hosts))) {
    t.intercept(httpFenceClient, name as keyof FenceClient, { value })
  }
  let nowMs = 0
  t.intercept(systemClock, 'now', { value: () => nowMs })
  t.intercept(systemClock, 'sleep', { value: async (ms: number) => { nowMs += ms } })
}

async function fence (t: Test, hosts: Hosts, knownHosts: string[], isAssumedLost = false): Promise<string> {
  simulate(t, hosts)
  const order = { notice: signed('b', 'a', 1), caKey: ca.key }
  const target = { clusterId: 'b', peerUrls: toPeerUrls(knownHosts), servers: [] }
  const result = await stopCluster({ ...target, member, isAssumedLost, prepareOrders: async () => [order] })
  return requireStopped(result, SYSTEMD_REMEDIES)
}

t.test('one address leads to every member, even through a member whose list is outdated', async t => {
  const hosts = { ...createCluster('b', ['b2', 'b3', 'b4']), b1: { clusterId: 'b', members: ['b1', 'b2'] } } as Hosts
  t.equal(await fence(t, hosts, ['b1']), 'Fenced cluster b.')
  t.ok(Object.values(hosts).every(({ isStopped }) => isStopped))
})

t.test('fails if the only known host is down', async t => {
  await t.rejects(fence(t, createCluster('b', ['b2', 'b3']), ['b1']), { code: 'MembersSilent', message: /--host/ })
})

t.test('names the silent members, and relies on their loss only if it is declared', async t => {
  const hosts = { b1: { clusterId: 'b', members: ['b1', 'b2', 'b3'] } }
  await t.rejects(fence(t, hosts, ['b1']), { code: 'MembersSilent', message: /on b2, b3 did not respond/ })
  t.match(await fence(t, hosts, ['b1'], true), /^Assuming .* b2, b3 are lost/)
})

t.test('names the members without a server, whatever is declared', async t => {
  const hosts = createCluster('b', ['b1', 'b2', 'b3'], { server: 'none' })
  await t.rejects(fence(t, hosts, ['b1'], true), { code: 'SplitBrain', message: /on b1, b2, b3:/ })
})

t.test('an unsigned confirmation is no evidence', async t => {
  await t.rejects(fence(t, createCluster('b', ['b1'], { server: 'unsigned' }), ['b1']), { code: 'MembersSilent' })
})

t.test('asks for the key of a cluster with another CA', async t => {
  const hosts = createCluster('b', ['b1'], { caKey: otherCa.key })
  await t.rejects(fence(t, hosts, ['b1'], true), { code: 'CaKeysMissing', message: /directory on b1\b/ })
})

/** Creates a member of cluster `a` that a notice has fenced in favor of cluster `b` on m9. */
async function createFenced (t: Test, hosts: Hosts, cause = notice): Promise<MemberDir> {
  simulate(t, hosts)
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)))
  await fenceMember(memberDir, member, { notice: cause, cause: 'command' })
  return memberDir
}

async function unfence (memberDir: MemberDir, request: Partial<UnfenceRequest> = {}): Promise<string | undefined> {
  const defaults = { isForced: true, isAssumedLost: false, hosts: [], otherCaKey: undefined, confirm: async () => {} }
  return unfenceHost(joinPlatform(memberDir), member, { ...defaults, ...request }, 'It starts')
}

t.test('an unfence stops the successor, publishes a notice against it, and can be repeated', async t => {
  const hosts = createCluster('b', ['m9', 'm8'])
  const memberDir = await createFenced(t, hosts)
  t.match(await unfence(memberDir), /^Fenced cluster b\. m1 is no longer fenced/)
  t.ok(Object.values(hosts).every(({ isStopped }) => isStopped))
  t.match(await readSavedRecords(memberDir, member),
    [{ notice: { clusterId: 'b' }, peerUrls: toPeerUrls(['m9', 'm8']) }])
  t.equal(await unfence(memberDir), undefined)
})

t.test('an unfence changes nothing if the operator declines', async t => {
  const hosts = createCluster('b', ['m9'])
  const memberDir = await createFenced(t, hosts)
  await t.rejects(unfence(memberDir, { confirm: async () => { throw new Error('aborted') } }), /aborted/)
  t.notOk(hosts['m9']!.isStopped)
})

t.test('a member without data does not stop a successor, even if only its server says that it serves', async t => {
  const hosts = createCluster('b', ['m9'])
  const memberDir = await createFenced(t, hosts)
  t.intercept(httpFenceClient, 'listQuorumIds', { value: async () => [] })
  t.intercept(httpFenceClient, 'fetchReport', { value: async () => ({ notices: [], servingClusterId: 'b' }) })
  await t.rejects(unfence(memberDir, { isForced: false }), { code: 'ClusterHasQuorum' })
  t.notOk(hosts['m9']!.isStopped)
})

t.test('a member without data does not stop a successor that returns only after the first poll', async t => {
  const hosts = createCluster('b', ['m9'])
  const memberDir = await createFenced(t, hosts)
  t.intercept(httpFenceClient, 'listQuorumIds', { value: async () => [] })
  await t.rejects(unfence(memberDir, { isForced: false }), { code: 'ClusterHasQuorum' })
  t.notOk(hosts['m9']!.isStopped)
})

t.test('a refused unfence names the runbook for hosts that have rejoined', async t => {
  const memberDir = await createFenced(t, createCluster('b', ['m9']))
  await t.rejects(unfence(memberDir, { isForced: false }), /"Undo a fence" in docs\/backup.md/)
})

t.test('a member stays fenced while its successor is silent, and nothing lets its peers start', async t => {
  const memberDir = await createFenced(t, {})
  await t.rejects(unfence(memberDir), { code: 'MembersSilent' })
  t.ok(await readFence(memberDir, member))
  t.equal(await readServedAtMs(memberDir, member), NEVER)
  await unfence(memberDir, { isAssumedLost: true })
  t.equal(await readFence(memberDir, member), undefined)
})

t.test('an unfence stops the cluster that has replaced the successor', async t => {
  const hosts = createCluster('c', ['m9'], { notices: [notice, { ...signed('b', 'c', 1e6) }] })
  const memberDir = await createFenced(t, hosts)
  t.match(await unfence(memberDir, { hosts: ['m9'] }), /^Fenced cluster c\./)
})

t.test('an unfence keeps no time from the future', async t => {
  const memberDir = await createFenced(t, {}, signed('a', 'c', 4e12))
  await unfence(memberDir, { isAssumedLost: true })
  const servedAtMs = await readServedAtMs(memberDir, member)
  t.ok(servedAtMs > NEVER && servedAtMs <= Date.now())
})
