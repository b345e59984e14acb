/** A world in memory for the admission core: a virtual clock, a store, and an etcd whose members a test controls. */
import { fail, ok, NOOP_LOGGER } from '../../src/admission/ports.ts'
import type { EtcdResult, AdmissionDeps } from '../../src/admission/ports.ts'
import { memberId } from '../../src/admission/rules/types.ts'
import type { Member, MemberId, MemberStatus, PeerPortState, Probe } from '../../src/admission/rules/types.ts'
import { createMemoryStore } from './memory-store.ts'
import type { MemoryStore } from './memory-store.ts'
import { createVirtualClock } from './virtual-clock.ts'
import type { VirtualClock } from './virtual-clock.ts'

export interface FakeCluster extends AdmissionDeps {
  readonly clock: VirtualClock
  readonly store: MemoryStore
  /** Names and their addresses. */
  readonly hosts: Map<string, string>
  /** The truth about membership; the test and the script change it. */
  members: Member[]
  /** What the peer port of a member says; default: `member` for a started one, else `silent`. */
  readonly peerPorts: Map<MemberId, PeerPortState>
  /** The log index that a member has applied; without one its Status cannot be read. */
  readonly appliedIndexes: Map<MemberId, bigint>
  /** Members that answer us, and hear nothing of the voters. */
  readonly partitioned: Set<MemberId>
  /** The challenges that joiners answer at their peer URLs. */
  readonly challenges: Map<string, string>
  /** What MemberAdd does; default: adds. */
  addLearner: (peerUrl: string) => Promise<EtcdResult<MemberId>>
  /** What MemberPromote does; default: promotes. */
  promote: (id: MemberId) => Promise<EtcdResult<void>>
  /** How long a read takes. Milliseconds. */
  readLatencyMs: number
  /** Linearizable reads fail. */
  noQuorum: boolean
  /** The message with which etcd refuses every call that needs a user. */
  authError: string | undefined
  /** How many more removals etcd refuses for now, as it does for 5 s after a change. */
  removalsToReject: number
  /** The steps of joins that the core has reported, as `voter ID`. */
  readonly steps: string[]
  /** The fields of each logged warning. */
  readonly warnings: Array<Readonly<Record<string, unknown>>>
  /** The membership calls so far, as `add URL`, `promote ID`, `remove ID`. */
  readonly changes: string[]
}

function statusOf (raftAppliedIndex: bigint | undefined): MemberStatus | undefined {
  if (raftAppliedIndex === undefined) return undefined
  return { dbSizeBytes: 1, leader: memberId('1'), raftIndex: raftAppliedIndex, raftAppliedIndex, errors: [] }
}

/** Adds a learner to the truth. */
export function insertLearner (world: FakeCluster, peerUrl: string): MemberId {
  const id = memberId(String(1_000 + world.changes.length))
  world.members = [...world.members, { id, name: '', peerUrls: [peerUrl], clientUrls: [], isLearner: true }]
  return id
}

/** The member has started, and published its name. */
export function markStarted (world: FakeCluster, id: MemberId, name: string): void {
  world.members = world.members.map(member => member.id === id ? { ...member, name } : member)
}

export function createFakeCluster (members: readonly Member[]): FakeCluster {
  const store = createMemoryStore()
  const world: FakeCluster = {
    clock: createVirtualClock(),
    hosts: new Map(),
    resolveHost: async host => host.endsWith('.invalid') ? [] : [world.hosts.get(host) ?? host],
    store,
    logger: {
      ...NOOP_LOGGER,
      warn: fields => { world.warnings.push(fields) },
      step: (step, { member }) => { world.steps.push(`${step} ${member}`) }
    },
    warnings: [],
    members: [...members],
    peerPorts: new Map(),
    appliedIndexes: new Map(),
    partitioned: new Set(),
    challenges: new Map(),
    readLatencyMs: 0,
    noQuorum: false,
    authError: undefined,
    removalsToReject: 0,
    steps: [],
    changes: [],
    addLearner: async peerUrl => ok(insertLearner(world, peerUrl)),
    promote: async id => {
      world.members = world.members.map(member => member.id === id ? { ...member, isLearner: false } : member)
      return ok(undefined)
    },
    membership: {
      async read (txn, options) {
        if (world.authError !== undefined) return fail('auth', world.authError)
        if (world.noQuorum) return fail('no-quorum', 'etcdserver: request timed out')
        const reply = await store.txn(txn, options)
        const { members } = world
        if (world.readLatencyMs > 0) await world.clock.sleep(world.readLatencyMs, options.signal)
        if (options.signal?.aborted === true) return fail('ambiguous', 'given up')
        return reply.ok ? ok({ reply: reply.value, list: { clusterId: '1', members } }) : reply
      },
      async readLocal ({ signal }) {
        if (signal?.aborted === true) return fail('never-sent', 'given up')
        return ok({ clusterId: '1', members: world.members })
      },
      async addLearner (peerUrl) {
        world.changes.push(`add ${peerUrl}`)
        return world.addLearner(peerUrl)
      },
      async promote (id) {
        world.changes.push(`promote ${id}`)
        return world.promote(id)
      },
      moveLeader: async () => fail('never-sent', 'nobody leads here'),
      async remove (id) {
        if (world.removalsToReject-- > 0) return fail('unhealthy', 'etcdserver: unhealthy cluster')
        world.changes.push(`remove ${id}`)
        world.members = world.members.filter(member => member.id !== id)
        return ok(undefined)
      }
    },
    prober: {
      probe: async ({ members }) => new Map(members.map(({ id, name }): [MemberId, Probe] => {
        const peer = world.peerPorts.get(id) ?? (name === '' ? 'unreachable' : 'member')
        return [id, { status: statusOf(world.appliedIndexes.get(id)), peer }]
      })),
      hasLease: async ({ id }) => !world.partitioned.has(id),
      readSettings: async () => ({}),
      verifyJoiner: async (peerUrl, challenge) => world.challenges.get(peerUrl) === challenge
    }
  }
  return world
}
