/** A world in memory for the admission core: a virtual clock, a store, and an etcd whose members a test controls. */
import { fail, ok, SILENT } from '../../src/admission/ports.ts'
import type { Result, World } from '../../src/admission/ports.ts'
import { memberId } from '../../src/admission/rules/types.ts'
import type { Member, MemberId, MemberStatus, PeerPort, Probe } from '../../src/admission/rules/types.ts'
import { memoryStore } from './memory-store.ts'
import type { MemoryStore } from './memory-store.ts'
import { virtualClock } from './virtual-clock.ts'
import type { VirtualClock } from './virtual-clock.ts'

export interface ScriptedWorld extends World {
  readonly clock: VirtualClock
  readonly store: MemoryStore
  /** Names and their addresses. */
  readonly hosts: Map<string, string>
  /** The truth about membership; the test and the script change it. */
  members: Member[]
  /** What the peer port of a member says; default: `member` for a started one, else `silent`. */
  readonly peers: Map<MemberId, PeerPort>
  /** The log index that a member has applied; without one its Status cannot be read. */
  readonly applied: Map<MemberId, bigint>
  /** Members that answer us, and hear nothing of the voters. */
  readonly cutOff: Set<MemberId>
  /** The challenges that joiners answer at their peer URLs. */
  readonly joiners: Map<string, string>
  /** What MemberAdd does; default: adds. */
  addLearner: (peerUrl: string) => Promise<Result<MemberId>>
  /** What MemberPromote does; default: promotes. */
  promote: (id: MemberId) => Promise<Result<void>>
  /** How long a read takes. Milliseconds. */
  readingTakesMs: number
  /** Linearizable reads fail. */
  noQuorum: boolean
  /** The message with which etcd refuses every call that needs a user. */
  denied: string | undefined
  /** How many more removals etcd refuses for now, as it does for 5 s after a change. */
  removalsPutOff: number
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
export function addTo (world: ScriptedWorld, peerUrl: string): MemberId {
  const id = memberId(String(1_000 + world.changes.length))
  world.members = [...world.members, { id, name: '', peerUrls: [peerUrl], clientUrls: [], isLearner: true }]
  return id
}

/** The member has started, and published its name. */
export function start (world: ScriptedWorld, id: MemberId, name: string): void {
  world.members = world.members.map(member => member.id === id ? { ...member, name } : member)
}

export function scriptedWorld (members: readonly Member[]): ScriptedWorld {
  const store = memoryStore()
  const world: ScriptedWorld = {
    clock: virtualClock(),
    hosts: new Map(),
    addressesOf: async host => host.endsWith('.invalid') ? [] : [world.hosts.get(host) ?? host],
    store,
    journal: {
      ...SILENT,
      warn: fields => { world.warnings.push(fields) },
      step: (step, { member }) => { world.steps.push(`${step} ${member}`) }
    },
    warnings: [],
    members: [...members],
    peers: new Map(),
    applied: new Map(),
    cutOff: new Set(),
    joiners: new Map(),
    readingTakesMs: 0,
    noQuorum: false,
    denied: undefined,
    removalsPutOff: 0,
    steps: [],
    changes: [],
    addLearner: async peerUrl => ok(addTo(world, peerUrl)),
    promote: async id => {
      world.members = world.members.map(member => member.id === id ? { ...member, isLearner: false } : member)
      return ok(undefined)
    },
    membership: {
      async read (txn, options) {
        if (world.denied !== undefined) return fail('auth', world.denied)
        if (world.noQuorum) return fail('no-quorum', 'etcdserver: request timed out')
        const reply = await store.txn(txn, options)
        const { members } = world
        if (world.readingTakesMs > 0) await world.clock.sleep(world.readingTakesMs, options.signal)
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
        if (world.removalsPutOff-- > 0) return fail('unhealthy', 'etcdserver: unhealthy cluster')
        world.changes.push(`remove ${id}`)
        world.members = world.members.filter(member => member.id !== id)
        return ok(undefined)
      }
    },
    prober: {
      probe: async ({ members }) => new Map(members.map(({ id, name }): [MemberId, Probe] => {
        const peer = world.peers.get(id) ?? (name === '' ? 'silent' : 'member')
        return [id, { status: statusOf(world.applied.get(id)), peer }]
      })),
      knowsLease: async ({ id }) => !world.cutOff.has(id),
      settings: async () => ({}),
      isJoinerAt: async (peerUrl, challenge) => world.joiners.get(peerUrl) === challenge
    }
  }
  return world
}
