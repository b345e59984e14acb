/** Builders for cluster views, members and requests. Everything is healthy unless overridden. */
import { createHash } from 'node:crypto'
import { normalizePeerUrl } from '../../src/admission/rules/peer-url.ts'
import { DEFAULT_POLICY } from '../../src/admission/rules/policy.ts'
import type { ClusterView, JoinRecord, JoinRequest, ObservedMember } from '../../src/admission/rules/types.ts'
import { createAdoptedRecord } from '../../src/admission/state/records.ts'
import { isStarted, memberId } from '../../src/lib/etcd.ts'
import type { MemberId } from '../../src/lib/etcd.ts'

export const policy = DEFAULT_POLICY

/** Derives a peer URL from a node name. */
export function fakePeerUrl (node: string): string {
  return `https://${node}.example:2380`
}

/** Derives a stable member ID from a node name. */
export function fakeMemberId (node: string): MemberId {
  return memberId(BigInt(`0x${createHash('sha256').update(node).digest('hex').slice(0, 16)}`).toString())
}

/** Builds a voter that has been healthy for a minute. */
export function voter (name: string, overrides: Partial<ObservedMember> = {}): ObservedMember {
  const peerUrls = overrides.peerUrls ?? [fakePeerUrl(name)]
  return {
    id: fakeMemberId(name),
    name,
    peerUrls,
    normalizedPeerUrls: peerUrls.map(normalizePeerUrl),
    clientUrls: [`https://${name}.example:2379`],
    isLearner: false,
    health: 'healthy',
    alive: true,
    ready: true,
    readyForMs: 60_000,
    unreachableForMs: 0,
    peerUnreachableForMs: 0,
    observedForMs: 60_000,
    stalledForMs: 0,
    status: undefined,
    peer: 'member',
    supportsLearners: true,
    ...overrides
  }
}

/** Builds a started, healthy learner. */
export function learner (name: string, overrides: Partial<ObservedMember> = {}): ObservedMember {
  return voter(name, { isLearner: true, ...overrides })
}

/** Builds an unstarted learner, which has no name or client URLs and does not respond at its peer URL. */
export function unstarted (node: string, overrides: Partial<ObservedMember> = {}): ObservedMember {
  return voter(node, {
    name: '',
    clientUrls: [],
    isLearner: true,
    health: 'unstarted',
    alive: false,
    ready: false,
    readyForMs: 0,
    unreachableForMs: 1_000,
    observedForMs: 1_000,
    peer: 'unreachable',
    ...overrides
  })
}

/** Returns a copy of `member` that has been down for `unreachableForMs`. */
export function dead (member: ObservedMember, unreachableForMs = 60_000): ObservedMember {
  return {
    ...member, health: 'down', alive: false, ready: false, readyForMs: 0, unreachableForMs, peer: 'unreachable'
  }
}

/** Returns a copy of `member` whose host does not respond at all. */
export function unreachable (member: ObservedMember): ObservedMember {
  return { ...dead(member), health: 'unreachable' }
}

/** Returns a copy of `member` that accepts connections, but misses the probes. */
export function stalled (member: ObservedMember): ObservedMember {
  return { ...dead(member), health: 'slow' }
}

/** Returns a copy of `member` whose Status names `leader`, or no leader. */
export function following (member: ObservedMember, leader: ObservedMember | undefined): ObservedMember {
  return { ...member, status: { dbSizeBytes: 1, leader: leader?.id, raftIndex: 1n, raftAppliedIndex: 1n, errors: [] } }
}

/** Builds a view of an idle cluster whose first voter is the leader. Its started learners have been adopted. */
export function view (members: readonly ObservedMember[], overrides: Partial<ClusterView> = {}): ClusterView {
  const learners = members.filter(member => member.isLearner && isStarted(member))
  return {
    readAtMs: 0,
    stale: false,
    clusterId: '1',
    isK0s: false,
    members,
    probeTimeoutMs: 700,
    electionTimeoutMs: 1_000,
    leader: members.find(member => !member.isLearner)?.id,
    alarms: [],
    lock: undefined,
    pendingOwner: undefined,
    blockedJoiners: [],
    replacements: [],
    cleanups: [],
    successors: [],
    queue: [],
    pause: undefined,
    maintenance: undefined,
    rotation: [],
    records: new Map(learners.map(member => [member.id, createAdoptedRecord(member, '')])),
    replicas: [],
    settings: {},
    settingsSource: { kind: 'unset' },
    obsoleteKeys: [],
    ...overrides
  }
}

/** Builds a join lock that replica r1 holds on behalf of `node`. */
export function lockHeldFor (node: string, createRevision = 5n): NonNullable<ClusterView['lock']> {
  return { value: { node, peerAddress: fakePeerUrl(node), replica: 'r1', since: '' }, createRevision }
}

/** Returns the fields of a view in which it is the turn of `member` to be down. */
export function inMaintenance ({ id }: ObservedMember, since = ''): Pick<ClusterView, 'maintenance'> {
  return { maintenance: { memberId: id, user: 'ops@m1', reason: 'new disk', since, modRevision: 7n, leaseId: '0' } }
}

/** Returns the fields of a view in which a restart of `member` has the turn. */
export function restarting ({ id }: ObservedMember, since = ''): Pick<ClusterView, 'maintenance'> {
  const turn = { memberId: id, user: 'root@m1', reason: 'reboot', since, isRestart: true }
  return { maintenance: { ...turn, modRevision: 7n, leaseId: '9' } }
}

/** Builds a join request without a token or secret. */
export function request (node: string, overrides: Partial<JoinRequest> = {}): JoinRequest {
  return { node, peerUrl: fakePeerUrl(node), peerAddress: fakePeerUrl(node), ...overrides }
}

/** Builds join records from overrides keyed by node name. */
export function records (byName: Readonly<Record<string, Partial<JoinRecord>>>): ClusterView['records'] {
  return new Map(Object.entries(byName).map(([node, overrides]) => {
    const id = fakeMemberId(node)
    return [id, { memberId: id, node, peerAddress: fakePeerUrl(node), origin: 'request', addedAt: '', ...overrides }]
  }))
}
