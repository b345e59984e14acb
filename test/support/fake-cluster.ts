/** In-memory admission dependencies: a virtual clock, a store, and an etcd membership that the test controls. */
import { NOOP_LOGGER } from '../../src/admission/ports.ts'
import type { AdmissionDeps, MembershipChange } from '../../src/admission/ports.ts'
import type { MemberStatus, PeerPortState, Probe } from '../../src/admission/rules/types.ts'
import { fail, memberId, ok } from '../../src/lib/etcd.ts'
import type { EtcdResult, Member, MemberId } from '../../src/lib/etcd.ts'
import { createMemoryStore } from './memory-store.ts'
import type { MemoryStore } from './memory-store.ts'
import { createVirtualClock } from './virtual-clock.ts'
import type { VirtualClock } from './virtual-clock.ts'

export interface FakeCluster extends AdmissionDeps {
  readonly clock: VirtualClock
  readonly store: MemoryStore
  /** Maps hostnames to IP addresses. Unlisted names resolve to themselves, except that `*.invalid` fails. */
  readonly hosts: Map<string, string>
  /** Looks up `hosts`. Replace it to return several addresses. */
  resolveHost: AdmissionDeps['resolveHost']
  /** The current member list. Tests may modify it directly. */
  members: Member[]
  /** Overrides peer port states. The default is `member` for a started member and `unreachable` otherwise. */
  readonly peerPorts: Map<MemberId, PeerPortState>
  /** The applied Raft index of each member. Members with neither this nor a revision return no Status. */
  readonly appliedIndexes: Map<MemberId, bigint>
  /** The revision in each member's Status. */
  readonly revisions: Map<MemberId, bigint>
  /** Members that respond to probes but do not receive new leases from the leader. */
  readonly partitioned: Set<MemberId>
  /** Maps each peer URL to the challenge of the joiner that listens there. */
  readonly challenges: Map<string, string>
  /** The members to whose client port this host has no access. */
  readonly closedClientPorts: Set<MemberId>
  /** The peer URLs that refuse connections. */
  readonly closedPorts: Set<string>
  /** The bytes that the leader has received from each member, or undefined if its metrics are unavailable. */
  receivedBytes: Map<MemberId, number> | undefined
  /** Handles MemberAdd. Replace it to inject faults. */
  addLearner: (peerUrl: string) => Promise<EtcdResult<MemberId>>
  /** Handles MemberPromote. Replace it to inject faults. */
  promote: (id: MemberId) => Promise<EtcdResult<void>>
  /** The delay between taking the snapshot for a linearizable read and returning it. */
  readLatencyMs: number
  /** If true, `membership.read` times out, and the members report no leader. */
  noQuorum: boolean
  /** If set, `membership.read` fails with `auth` and this message. */
  authError: string | undefined
  /** The number of upcoming MemberRemove calls to reject, as etcd does for 5 s after a membership change. */
  removalsToReject: number
  /** The logged join steps, such as `promoted ID`. */
  readonly steps: string[]
  /** What `onMembershipChange` has received. */
  readonly reportedChanges: MembershipChange[]
  /** The fields of each logged warning. */
  readonly warnings: Array<Readonly<Record<string, unknown>>>
  /** The membership calls so far, formatted as `add URL`, `promote ID` or `remove ID`. */
  readonly changes: string[]
}

const LEADERLESS: MemberStatus = { dbSizeBytes: 1, leader: undefined, raftIndex: 1n, raftAppliedIndex: 1n, errors: [] }

function buildStatus ({ appliedIndexes, revisions }: FakeCluster, id: MemberId): MemberStatus | undefined {
  const revision = revisions.get(id)
  const raftAppliedIndex = appliedIndexes.get(id) ?? revision
  if (raftAppliedIndex === undefined) return undefined
  return { dbSizeBytes: 1, leader: memberId('1'), raftIndex: raftAppliedIndex, raftAppliedIndex, revision, errors: [] }
}

/** Inserts an unstarted learner into the member list without recording a call. */
export function insertLearner (cluster: FakeCluster, peerUrl: string): MemberId {
  const id = memberId(String(1_000 + cluster.changes.length))
  cluster.members = [...cluster.members, { id, name: '', peerUrls: [peerUrl], clientUrls: [], isLearner: true }]
  return id
}

/** Publishes a member's name, as etcd does when the member starts. */
export function markStarted (cluster: FakeCluster, id: MemberId, name: string): void {
  cluster.members = cluster.members.map(member => member.id === id ? { ...member, name } : member)
}

/** Creates a healthy fake cluster with the given members. */
export function createFakeCluster (members: readonly Member[]): FakeCluster {
  const store = createMemoryStore()
  const cluster: FakeCluster = {
    clock: createVirtualClock(),
    hosts: new Map(),
    resolveHost: async host => host.endsWith('.invalid') ? [] : [cluster.hosts.get(host) ?? host],
    store,
    logger: {
      ...NOOP_LOGGER,
      warn: fields => { cluster.warnings.push(fields) },
      step: (step, { member }) => { cluster.steps.push(`${step} ${member}`) }
    },
    onMembershipChange: change => { cluster.reportedChanges.push(change) },
    reportedChanges: [],
    warnings: [],
    members: [...members],
    peerPorts: new Map(),
    appliedIndexes: new Map(),
    revisions: new Map(),
    partitioned: new Set(),
    challenges: new Map(),
    closedClientPorts: new Set(),
    closedPorts: new Set(),
    receivedBytes: new Map(),
    readLatencyMs: 0,
    noQuorum: false,
    authError: undefined,
    removalsToReject: 0,
    steps: [],
    changes: [],
    addLearner: async peerUrl => ok(insertLearner(cluster, peerUrl)),
    promote: async id => {
      cluster.members = cluster.members.map(member => member.id === id ? { ...member, isLearner: false } : member)
      return ok(undefined)
    },
    membership: {
      async read (txn, options) {
        if (cluster.authError !== undefined) return fail('auth', cluster.authError)
        if (cluster.noQuorum) return fail('timed-out', 'etcdserver: request timed out')
        const reply = await store.txn(txn, options)
        const { members } = cluster
        if (cluster.readLatencyMs > 0) await cluster.clock.sleep(cluster.readLatencyMs, options.signal)
        if (options.signal?.aborted === true) return fail('ambiguous', 'canceled')
        return reply.ok ? ok({ reply: reply.value, list: { clusterId: '1', members } }) : reply
      },
      async readLocal ({ signal }) {
        if (signal?.aborted === true) return fail('never-sent', 'canceled')
        return ok({ clusterId: '1', members: cluster.members })
      },
      async addLearner (peerUrl) {
        cluster.changes.push(`add ${peerUrl}`)
        return cluster.addLearner(peerUrl)
      },
      async promote (id) {
        cluster.changes.push(`promote ${id}`)
        return cluster.promote(id)
      },
      moveLeader: async () => fail('never-sent', 'the fake cluster does not support MoveLeader'),
      async remove (id) {
        if (cluster.removalsToReject-- > 0) return fail('unhealthy', 'etcdserver: unhealthy cluster')
        cluster.changes.push(`remove ${id}`)
        cluster.members = cluster.members.filter(member => member.id !== id)
        return ok(undefined)
      }
    },
    prober: {
      probe: async ({ members }) => new Map(members.map(({ id, name }): [MemberId, Probe] => {
        const peer = cluster.peerPorts.get(id) ?? (name === '' ? 'unreachable' : 'member')
        const isLeaderless = cluster.noQuorum && peer === 'member'
        const status = isLeaderless ? LEADERLESS : buildStatus(cluster, id)
        return [id, { status, peer, supportsLearners: true, isClientPortClosed: cluster.closedClientPorts.has(id) }]
      })),
      hasLease: async ({ id }) => {
        const acceptsQueries = (cluster.peerPorts.get(id) ?? 'member') === 'member'
        return acceptsQueries ? !cluster.partitioned.has(id) : undefined
      },
      refusesConnections: async peerUrl => cluster.closedPorts.has(peerUrl),
      readLeaderTraffic: async ({ id }) =>
        cluster.receivedBytes && { leader: id, receivedBytes: new Map(cluster.receivedBytes) },
      readSettings: async () => ({ flags: {}, unknownFlags: [] }),
      verifyJoiner: async (peerUrl, challenge) => cluster.challenges.get(peerUrl) === challenge
    }
  }
  return cluster
}
