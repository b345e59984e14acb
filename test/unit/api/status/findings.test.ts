import t from 'tap'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { admissionBlocker } from '../../../../src/admission/rules/verdict.ts'
import { renderSections } from '../../../../src/api/page/sections.ts'
import type { FindingCode } from '../../../../src/api/schemas/finding-codes.ts'
import { collectFindings } from '../../../../src/api/status/cluster-findings.ts'
import {
  dead, following, learner, lockHeldFor, policy, records, stalled, unreachable, unstarted, view, voter
} from '../../../support/views.ts'

const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
const STALE = { stale: true }
const CLAIMS_A_LOSS = /no quorum|cannot accept writes|Quorum is lost|permanently lost|member remove|is down/i

const listCodes = (cluster: ClusterView): FindingCode[] => collectFindings(cluster, policy).map(({ code }) => code)

t.test('a member whose successful probe has expired is not said to be silent', async t => {
  const findings = collectFindings(view([m1, m2, { ...stalled(m3), responseMs: 5 }]), policy)
  t.match(findings, [{ code: 'MemberSlow', message: /responded.*This host may be overloaded/ }])
})

t.test('a slow cluster is not reported as lost, and none of its members is to be removed', async t => {
  const cases: Record<string, readonly [ClusterView, readonly FindingCode[]]> = {
    'a late response': [view([m1, m2, { ...m3, health: 'slow', responseMs: 1_500 }]), ['MemberSlow']],
    'a missed probe': [view([m1, m2, stalled(m3)]), ['MemberSlow']],
    'a stalled peer port': [view([m1, m2, { ...stalled(m3), alive: true, peerUnreachableForMs: 9 }]), ['MemberSlow']],
    'a response on the client port only':
      [view([m1, m2, { ...following(m3, m1), ready: false, peer: 'unreachable' }]), ['PeerUrlUnreachable']],
    'a slow read': [view([m1, m2, m3], STALE), ['QuorumUnknown']],
    'a slow read and missed probes':
      [view([m1, stalled(m2), stalled(m3)], STALE), ['QuorumUnknown', 'MemberSlow', 'MemberSlow']],
    'a slow read and silence': [view([m1, m2, unreachable(m3)], STALE), ['QuorumUnknown', 'MemberUnreachable']]
  }
  for (const [name, [cluster, codes]] of Object.entries(cases)) {
    t.strictSame(listCodes(cluster), codes, name)
    t.notMatch(renderSections(cluster, policy).summary, CLAIMS_A_LOSS, name)
  }
})

t.test('an outage is reported with no more certainty than the evidence gives', async t => {
  const leaderless = following(m1, undefined)
  const cases: Record<string, readonly [ClusterView, readonly FindingCode[], RegExp]> = {
    'one voter is unreachable': [view([m1, m2, unreachable(m3)]), ['MemberUnreachable'], /may be down, or only/],
    'one has been wiped':
      [view([m1, m2, { ...m3, ready: false, peer: 'uninitialized' }]), ['MemberDown'], /does not have its data/],
    'an unverified host claims to be a wiped one': [
      view([m1, m2, { ...m3, ready: false, peer: 'uninitialized', isUnverified: true }]),
      ['MemberUnreachable'],
      /cannot be verified/
    ],
    'two are down':
      [view([m1, dead(m2), dead(m3)], STALE), ['MemberDown', 'MemberDown'], /No quorum: .*Quorum is lost/s],
    'two are unreachable': [
      view([leaderless, unreachable(m2), unreachable(m3)], STALE),
      ['MemberUnreachable', 'MemberUnreachable'],
      /No quorum within reach.*may be serving/s
    ],
    'a majority runs without a leader':
      [view([leaderless, following(m2, undefined), dead(m3)], STALE), ['NoQuorum', 'MemberDown'], /need no restore/],
    'none has a leader':
      [view([m1, m2, m3].map(member => following(member, undefined)), STALE), ['NoQuorum'], /elected/]
  }
  for (const [name, [cluster, codes, summary]] of Object.entries(cases)) {
    t.strictSame(listCodes(cluster), codes, name)
    t.match(renderSections(cluster, policy).summary, summary, name)
  }
})

t.test('a stuck learner\'s finding has the time left where it is known, and a removal only if that works', async t => {
  const joining = { lock: lockHeldFor('n'), records: records({ n: { addedAt: new Date(0).toISOString() } }) }
  const absent = view([m1, m2, m3, unstarted('n')], joining)
  const withLearner = (member: typeof m1): ClusterView => view([m1, m2, m3, member], joining)
  const cases: Record<string, readonly [ClusterView, nowMs: number, RegExp, hasCommand: boolean]> = {
    'never started': [absent, 280_000, /evicted in 20s at the earliest/, true],
    'overdue': [absent, 301_000, /due for eviction.*up to 5m/, true],
    'started, then down': [withLearner(dead(learner('n'))), 280_000, /persists for 5m/, true],
    'silent': [withLearner(unreachable(learner('n'))), 280_000, /persists for 5m/, false],
    'running': [withLearner(learner('n', { tlsError: 'has expired' })), 280_000, /persists for 5m/, false],
    'without quorum': [{ ...absent, ...STALE }, 280_000, /neither promoted nor evicted/, false]
  }
  for (const [name, [cluster, nowMs, pattern, hasCommand]] of Object.entries(cases)) {
    const finding = collectFindings(cluster, policy, nowMs).find(({ code }) => code === 'LearnerStuck')
    t.match(finding?.remediation, pattern, name)
    t.equal(finding?.remediation.includes('`lockkeeper member remove '), hasCommand, name)
  }
})

t.test('a peer URL that does not respond is compared with the member\'s flags before a firewall is blamed', async t => {
  const cluster = view([m1, m2, { ...following(m3, m1), ready: false, peer: 'unreachable' }])
  const remediation = /^If that URL differs .*`--listen-peer-urls`.*etcdctl member update.*"A peer URL is unreachable"/
  t.match(collectFindings(cluster, policy), [{ remediation }])
})

t.test('a peer URL that resolves to loopback is blamed on /etc/hosts before anything else', async t => {
  const blocked = { ...following(m1, m1), ready: false, peer: 'unreachable', isUnreachableLocally: true } as const
  const local = { ...blocked, resolvesToLoopback: true }
  const remediation = /^This host resolves the name in that URL to loopback.*\/etc\/hosts/
  t.match(collectFindings(view([local, m2, m3]), policy), [{ code: 'PeerUrlUnreachable', remediation }])
  t.match(collectFindings(view([{ ...local, ready: true }]), policy), [{ remediation }], 'the only voter')
  t.match(admissionBlocker(view([local, m2, m3]), policy), { detail: /resolves to loopback.*\/etc\/hosts/ })
  t.match(collectFindings(view([{ ...dead(m1), resolvesToLoopback: true }, m2, m3]), policy),
    [{ code: 'MemberDown', remediation: /^Start the member.*\/etc\/hosts/ }], 'it may just be stopped')
  t.notMatch(collectFindings(view([blocked, m2, m3]), policy)[0]?.remediation, '/etc/hosts')
})

t.test('a host that cannot reach several peer URLs is suspected before those URLs are', async t => {
  const block = (member: typeof m1): typeof m1 => ({ ...following(member, m1), ready: false, peer: 'unreachable' })
  const suspectsHost = { code: 'PeerUrlUnreachable', remediation: /from this host, so check its routes/ }
  t.match(collectFindings(view([block(m1), block(m2), m3]), policy), [suspectsHost, suspectsHost])
  t.match(collectFindings(view([m1, block(m2), m3]), policy), [{ remediation: /^If that URL differs/ }])
})

t.test('a peer URL at which something else responds is named, with a remedy that suits the role', async t => {
  const wrongUrl = { ready: false, peer: 'other-service' } as const
  const message = /something other than etcd's peer port/
  t.match(collectFindings(view([m1, m2, { ...following(m3, m1), ...wrongUrl }]), policy),
    [{ code: 'PeerUrlUnreachable', message, remediation: /etcdctl member update/ }])
  t.match(collectFindings(view([m1, m2, { ...unreachable(m3), ...wrongUrl }]), policy),
    [{ code: 'MemberUnreachable', message, remediation: /etcdctl member update/ }])
  const [finding] = collectFindings(view([m1, learner('n', wrongUrl)], { lock: lockHeldFor('n') }), policy)
  t.match(finding, { code: 'LearnerStuck', message, remediation: /member remove/ })
})

t.test('a voter that responded only to clients as it stopped is down, and its peer URL is not blamed', async t => {
  const stopped = { ...dead(m3), alive: true, status: undefined, peerUnreachableForMs: 200 }
  t.same(listCodes(view([m1, m2, stopped])), ['MemberDown'])
})

t.test('the only voter\'s peer URL is reported once if its own host cannot reach it', async t => {
  const moved = { ...following(m1, m1), peer: 'unreachable', isUnreachableLocally: true } as const
  t.same(listCodes(view([moved])), ['PeerUrlUnreachable'])
  t.same(listCodes(view([{ ...moved, ready: false }])), ['PeerUrlUnreachable'], 'just after it has moved')
  t.same(listCodes(view([{ ...moved, isUnreachableLocally: false }])), [], 'from another host')
  t.same(listCodes(view([moved, following(m2, m1), following(m3, m1)])), [], 'among voters that count as ready')
})

t.test('the only voter\'s finding allows for containers before it advises a change, except on k0s', async t => {
  const cluster = view([{ ...following(m1, m1), peer: 'unreachable', isUnreachableLocally: true }])
  t.match(collectFindings(cluster, policy), [{ remediation: /^That URL may be .* containers.*member update/ }])
  t.match(collectFindings({ ...cluster, isK0s: true }, policy), [{ remediation: /^(?!.*container)/ }])
})

t.test('a voter that its own host cannot reach gets a remedy for NAT that fits the tool that runs it', async t => {
  const blocked = { ...following(m1, m1), ready: false, peer: 'unreachable' } as const
  const local = { ...blocked, isUnreachableLocally: true }
  const clusters = { 'alone': view([{ ...local, ready: true }]), 'among others': view([local, m2, m3]) }
  for (const [name, cluster] of Object.entries(clusters)) {
    t.match(collectFindings(cluster, policy), [{ remediation: /NAT.*"A peer URL is unreachable"/ }], name)
    const [onK0s] = collectFindings({ ...cluster, isK0s: true }, policy)
    t.match(onK0s?.remediation, '"A controller is behind NAT"', `${name}, on k0s`)
    t.notMatch(onK0s?.remediation, '127.0.0.1', 'k0s issues no peer certificate for that address')
  }
  t.notMatch(collectFindings(view([blocked, m2, m3]), policy)[0]?.remediation, 'NAT', 'on another host')
})

t.test('a missing link is reported only once both members have had time to connect', async t => {
  const unlinked = (readyForMs: number): ClusterView =>
    view([m1, { ...m2, connectedPeers: [m1.id] }, { ...m3, connectedPeers: [m1.id], readyForMs }])
  t.same(listCodes(unlinked(4_999)), [])
  t.same(listCodes(unlinked(5_000)), ['PeersDisconnected'])
})

t.test('a voter whose name gets no DNS answer is not offered for removal', async t => {
  for (const lookupFailure of ['timeout', 'failed'] as const) {
    for (const absent of [unreachable(m3), { ...following(m3, m1), ready: false, peer: 'unreachable' } as const]) {
      const findings = collectFindings(view([m1, m2, { ...absent, lookupFailure }]), policy)
      t.match(findings, [{ code: 'MemberUnreachable', message: 'DNS', remediation: 'name servers' }])
      t.notMatch(JSON.stringify(findings), /member (remove|update)/)
    }
  }
  const findings = collectFindings(view([m1, m2, { ...unreachable(m3), lookupFailure: 'not-found' }]), policy)
  t.match(findings, [{ remediation: 'member remove' }], 'a name may have gone with its host')
})
