/**
 * Promotes a learner that is in sync and alive at this very moment. etcd itself would promote one that died a moment
 * ago, which may cost the quorum.
 */
import type { AdmissionContext } from './context.ts'
import type { JoinLock } from './state/join-lock.ts'
import type { EtcdFailure } from './ports.ts'
import { canReachPeerPorts, PROBE_TTL_MS, isReady } from './rules/observe.ts'
import { voters, promotionBlocker } from './rules/quorum.ts'
import type { ClusterView, MemberId, ObservedMember, Probe } from './rules/types.ts'

const PROBE_TIMEOUT_MS = 500
/** For how long an entry of the log proves that the learner hears the voters. */
const MARK_GOOD_FOR_MS = 2_000

/** What the voters have just written: a learner that has received it still hears them. */
interface Mark {
  readonly atMs: number
  /** A place in the log from just after our write. */
  readonly index: bigint
  /** Granted then, for a learner whose Status cannot be read, as in k0s. */
  readonly leaseId: string | undefined
}

/** What is kept from one attempt to the next. */
export interface Promotion {
  readonly slot: JoinLock
  mark?: Mark | undefined
  /** Why the last attempt failed, which no view shows. */
  obstacle?: string | undefined
}

/** @returns what stands in the way; undefined when it may be a voter now, and is to be looked at again at once */
export async function promote (
  { deps: world }: AdmissionContext, join: Promotion, view: ClusterView, learner: ObservedMember
): Promise<string | undefined> {
  const { clock, membership, prober, store } = world
  const { slot } = join
  const known = join.mark !== undefined && clock.now() - join.mark.atMs <= MARK_GOOD_FOR_MS ? join.mark : undefined
  let leaseId = known?.leaseId
  if (known === undefined) {
    const note = slot.note(learner.id, join.obstacle)
    const written = await store.txn({ compare: [slot.guard], success: [note] }, slot.callOptions())
    if (!written.ok) return `etcd takes no writes: ${written.failure.message}`
    if (!written.value.succeeded) return 'another server handles it now'
    if (learner.status === undefined) {
      const granted = await store.leaseGrant(MARK_GOOD_FOR_MS, slot.callOptions())
      if (!granted.ok) return `etcd grants no leases: ${granted.failure.message}`
      leaseId = granted.value
    }
  }
  const askedAtMs = clock.now()
  const [probes, knowsLease] = await Promise.all([
    prober.probe(view, PROBE_TIMEOUT_MS),
    leaseId !== undefined && prober.hasLease(learner, leaseId, PROBE_TIMEOUT_MS)
  ])
  const mark = join.mark = known ?? { atMs: askedAtMs, index: highestIndex(view, probes), leaseId }
  const seen = withProbes(view, probes)
  const self = seen.members.find(({ id }) => id === learner.id) ?? learner
  const why = promotionBlocker(seen, self) ?? whyUnproven(self)
  if (why !== undefined) return why
  // It may answer us and be cut off from the voters, which etcd does not check: our entry must have reached it.
  if (self.status === undefined ? !knowsLease : self.status.raftAppliedIndex < mark.index) {
    return known === undefined ? undefined : 'it does not receive what the voters write: check the network between them'
  }
  // This process may have been frozen since it looked.
  const freshForMs = askedAtMs + PROBE_TTL_MS - clock.now()
  if (freshForMs <= 0) return 'this server is too slow to check it: look at the load of the server\'s host'
  if (!slot.isHeld()) return undefined
  const leader = view.members.find(({ id }) => id === view.leader)
  // Nor is it to be sent later, when a connection is there at last or another endpoint's turn has come.
  const promoted = await membership.promote(learner.id, leader, slot.callOptions(freshForMs))
  // After a failure too, the next look at the member list tells what it is: a voter, still a learner, or gone.
  return promoted.ok || promoted.failure.kind === 'not-learner' ? undefined : whyRefused(promoted.failure)
}

function withProbes (view: ClusterView, probes: ReadonlyMap<MemberId, Probe>): ClusterView {
  const seesPeers = canReachPeerPorts(view.members, probes)
  const members = view.members.map(member => {
    const probe = probes.get(member.id)
    return { ...member, ...probe, ready: probe !== undefined && isReady(probe, seesPeers) }
  })
  return { ...view, members }
}

/** One that answers without saying that it has the cluster's data may be about to panic. */
function whyUnproven ({ status, peer }: ObservedMember): string | undefined {
  if (status !== undefined || peer === 'member') return undefined
  return 'its peer port refuses this server: give the server --etcd-peer-cert and --etcd-peer-key'
}

function whyRefused ({ kind, message }: EtcdFailure): string {
  switch (kind) {
    case 'not-in-sync': return 'it is still catching up with the leader'
    // All of them have started, or we would not have asked.
    case 'not-enough-started': return 'etcd 3.4.0 to 3.4.3 never lets a second member vote (etcd #11633): upgrade it'
    default: return `etcd does not promote it: ${message}`
  }
}

/** The member that has answered our write has applied it. */
function highestIndex (view: ClusterView, probes: ReadonlyMap<MemberId, Probe>): bigint {
  const indexes = voters(view).map(({ id }) => probes.get(id)?.status?.raftAppliedIndex ?? 0n)
  return indexes.reduce((highest, index) => index > highest ? index : highest, 0n)
}
