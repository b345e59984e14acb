/** Hand-made views for tests of the pure decisions: everything is healthy unless a test says otherwise. */
import { createHash } from 'node:crypto'
import { normalizePeerUrl } from '../../src/admission/rules/peer-url.ts'
import { memberId } from '../../src/admission/rules/types.ts'
import type { ClusterView, JoinRecord, JoinRequest, MemberId, ObservedMember } from '../../src/admission/rules/types.ts'
import type { Policy } from '../../src/admission/rules/policy.ts'
import { DEFAULT_POLICY } from '../../src/admission/rules/policy.ts'

export const policy: Policy = DEFAULT_POLICY

export function fakePeerUrl (node: string): string {
  return `https://${node}.example:2380`
}

/** A stable member ID for a name. */
export function fakeMemberId (node: string): MemberId {
  return memberId(BigInt(`0x${createHash('sha256').update(node).digest('hex').slice(0, 16)}`).toString())
}

/** A living voter, healthy for a minute. */
export function voter (name: string, change: Partial<ObservedMember> = {}): ObservedMember {
  const peerUrls = change.peerUrls ?? [fakePeerUrl(name)]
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
    ...change
  }
}

export function learner (name: string, change: Partial<ObservedMember> = {}): ObservedMember {
  return voter(name, { isLearner: true, ...change })
}

/** A member that has not published itself: no name, no client URLs, and by default nobody at its peer URL. */
export function unstarted (node: string, change: Partial<ObservedMember> = {}): ObservedMember {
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
    ...change
  })
}

/** The same member, when it has not answered for this long. */
export function dead (member: ObservedMember, silentForMs = 60_000): ObservedMember {
  return { ...member, health: 'unreachable', alive: false, ready: false, readyForMs: 0, unreachableForMs: silentForMs, peer: 'unreachable' }
}

export function view (members: readonly ObservedMember[], change: Partial<ClusterView> = {}): ClusterView {
  return {
    readAtMs: 0,
    stale: false,
    clusterId: '1',
    members,
    leader: members.find(member => !member.isLearner)?.id,
    alarms: [],
    lock: undefined,
    pendingOwner: undefined,
    unreachable: [],
    queue: [],
    pause: undefined,
    records: new Map(),
    replicas: [],
    ...change
  }
}

export function lockHeldFor (node: string, createRevision = 5n): NonNullable<ClusterView['lock']> {
  return { value: { node, peerAddress: fakePeerUrl(node), replica: 'r1', since: '' }, createRevision }
}

export function request (node: string, change: Partial<JoinRequest> = {}): JoinRequest {
  return { node, peerUrl: fakePeerUrl(node), peerAddress: fakePeerUrl(node), ...change }
}

/** Records by the name of their member. */
export function records (byName: Readonly<Record<string, Partial<JoinRecord>>>): ClusterView['records'] {
  return new Map(Object.entries(byName).map(([node, change]) => {
    const id = fakeMemberId(node)
    return [id, { memberId: id, node, peerAddress: fakePeerUrl(node), origin: 'request', addedAt: '', ...change }]
  }))
}
