/**
 * Elects the host that creates a cluster, among empty hosts that have the same pre-shared CAs. These functions perform
 * no I/O.
 *
 * A founder needs the promises of N disks, and a disk keeps its promise until that founder has withdrawn. Any two sets
 * of N share a disk if there are fewer than 2N, so there is at most one founder. No rule depends on a timeout.
 */

/**
 * - candidate: may still be elected.
 * - withdrawn: will never create the cluster, so the promises to it are void. It still promises another host.
 * - founder: was elected, and never withdraws.
 * - joiner: has learned that the cluster exists, and takes no further part.
 */
export const ROLES = ['candidate', 'withdrawn', 'founder', 'joiner'] as const

/** A disk's part in an election. It must be on the disk before another host sees it. */
export interface Ballot {
  /** Random. */
  readonly diskId: string
  readonly role: typeof ROLES[number]
  /** The disk ID of the host that may create the cluster. */
  readonly promise?: string | undefined
}

/** What the hosts must agree on. */
export interface Terms {
  /** Identifies the pre-shared CA, and the permission to create a cluster with it. */
  readonly electionId: string
  /** The number of disks that must promise the founder. */
  readonly expect: number
}

/** What an empty host says about itself. */
export interface Statement extends Ballot, Terms {
  readonly node: string
}

/** What one poll has found at the address in `url`. */
export type Sighting =
  /** A server of a cluster with this CA, with or without quorum. */
  | { readonly kind: 'server', readonly url: string }
  | { readonly kind: 'host', readonly url: string, readonly statement: Statement }
  /** Something that may be either, but cannot be verified. */
  | { readonly kind: 'unverified', readonly url: string, readonly detail: string }
  | { readonly kind: 'silent', readonly url: string, readonly detail: string }

export type HostSighting = Extract<Sighting, { kind: 'host' }>

/** When a cluster may be created, in milliseconds since the epoch. */
export interface BootstrapWindow {
  readonly opensAtMs: number
  readonly closesAtMs: number
}

export interface ElectionFacts extends Terms {
  readonly ballot: Ballot
  /** From the latest poll, without this process itself. */
  readonly sightings: readonly Sighting[]
  /** Whether members of a cluster dial this host's peer port. `unknown` until it has listened for long enough. */
  readonly formerPeers: 'unknown' | 'none' | 'found'
  readonly window: BootstrapWindow
  readonly nowMs: number
}

/** Why a host may only join. It waits for a server. */
export type JoinOnlyReason = 'cluster-seen' | 'deadline-passed' | 'clock-behind'

export type WaitReason =
  | JoinOnlyReason
  | 'unverified' | 'other-terms' | 'twin' | 'listening' | 'too-few-hosts' | 'no-candidate' | 'founder' | 'promises'

export type ElectionStep =
  | { readonly kind: 'join' }
  | { readonly kind: 'found' }
  /** Store this ballot, and decide again. */
  | { readonly kind: 'write', readonly ballot: Ballot }
  | { readonly kind: 'wait', readonly reason: WaitReason }

/** Decides what an empty host with `--bootstrap-expect` does next. */
export function decideElection (facts: ElectionFacts): ElectionStep {
  const { ballot, sightings, formerPeers } = facts
  if (formerPeers === 'found' || sightings.some(({ kind }) => kind === 'server')) {
    return ballot.role === 'joiner' ? { kind: 'join' } : write({ ...ballot, role: 'joiner' })
  }
  const blocker = findJoinOnlyReason(facts) ?? findDisagreement(facts)
  if (blocker !== undefined) return wait(blocker)
  if (formerPeers === 'unknown') return wait('listening')
  return vote(ballot, [ballot, ...listHosts(sightings).map(({ statement }) => statement)], facts.expect)
}

/** Keeps an address unverified while it is silent. It may be a cluster with other CAs whose server is restarting. */
export function keepUnverified (previous: readonly Sighting[], current: readonly Sighting[]): Sighting[] {
  const unverified = previous.filter(({ kind }) => kind === 'unverified')
  return current.map(sighting => {
    return sighting.kind === 'silent' ? unverified.find(({ url }) => url === sighting.url) ?? sighting : sighting
  })
}

/** Returns why a host may not take part in the election now, if there is a reason. */
export function findJoinOnlyReason (
  { ballot, window, nowMs }: Pick<ElectionFacts, 'ballot' | 'window' | 'nowMs'>
): JoinOnlyReason | undefined {
  if (ballot.role === 'joiner') return 'cluster-seen'
  return ({ before: 'clock-behind', inside: undefined, after: 'deadline-passed' } as const)[locateTime(window, nowMs)]
}

/** Compares a time with a window. A clock that is far behind, as just after a boot, does not reopen it. */
export function locateTime ({ opensAtMs, closesAtMs }: BootstrapWindow, nowMs: number): 'before' | 'inside' | 'after' {
  if (nowMs >= closesAtMs) return 'after'
  return nowMs < opensAtMs ? 'before' : 'inside'
}

function findDisagreement (facts: ElectionFacts): WaitReason | undefined {
  const { ballot, sightings } = facts
  const statements = listHosts(sightings).map(({ statement }) => statement)
  if (sightings.some(({ kind }) => kind === 'unverified')) return 'unverified'
  if (statements.some(other => !hasSameTerms(other, facts))) return 'other-terms'
  return statements.some(({ diskId }) => diskId === ballot.diskId) ? 'twin' : undefined
}

/** @param ballots those of every host that has responded, and this host's own */
function vote (own: Ballot, ballots: readonly Ballot[], expect: number): ElectionStep {
  const favorite = chooseFavorite(ballots)
  const isPromised = ballots.some(({ promise }) => promise === own.diskId)
  if (own.role === 'candidate' && isPromised && favorite !== own.diskId) return write({ ...own, role: 'withdrawn' })
  const isReleased = ballots.some(({ diskId, role }) => diskId === own.promise && role === 'withdrawn')
  if (isReleased) return write({ ...own, promise: undefined })
  if (own.promise !== undefined && own.promise !== own.diskId) return wait('founder')

  if (countDisks(ballots) < expect) return wait('too-few-hosts')
  if (own.promise === undefined) {
    return favorite === undefined ? wait('no-candidate') : write({ ...own, promise: favorite })
  }
  // A host that has not promised yet may not see this one, and may elect another.
  if (ballots.some(({ promise }) => promise !== own.diskId)) return wait('promises')
  return own.role === 'founder' ? { kind: 'found' } : write({ ...own, role: 'founder' })
}

/** Returns the disk ID of the founder if there is one, and otherwise that of the lowest candidate. */
function chooseFavorite (ballots: readonly Ballot[]): string | undefined {
  const listIds = (wanted: Ballot['role']): string[] =>
    ballots.filter(({ role }) => role === wanted).map(({ diskId }) => diskId).sort()
  return listIds('founder')[0] ?? listIds('candidate')[0]
}

/** Counts a host that has several addresses once. */
export function countDisks (ballots: readonly Ballot[]): number {
  return new Set(ballots.map(({ diskId }) => diskId)).size
}

/** Reports whether two hosts take part in the same election. */
export function hasSameTerms (a: Terms, b: Terms): boolean {
  return a.electionId === b.electionId && a.expect === b.expect
}

/** Returns the sightings of empty hosts. */
export function listHosts (sightings: readonly Sighting[]): HostSighting[] {
  return sightings.filter(sighting => sighting.kind === 'host')
}

/** `rival` is the host that goes on instead of this one. */
export type InitStep = ElectionStep | { readonly kind: 'yield', readonly rival: HostSighting }

/**
 * Decides what `--init` does next. It is an election with N = 1 that never waits for another host's cluster. Like a
 * silent address, one that it cannot verify does not stop it.
 */
export function decideInit (facts: ElectionFacts): InitStep {
  const sightings = facts.sightings.filter(({ kind }) => kind !== 'unverified')
  const step = decideElection({ ...facts, sightings })
  const rival = listHosts(sightings).find(({ statement }) => {
    const isFavorite = step.kind === 'write' && statement.diskId === step.ballot.promise
    return isFavorite || statement.role === 'founder' || !hasSameTerms(statement, facts)
  })
  return rival === undefined || step.kind === 'join' ? step : { kind: 'yield', rival }
}

/** A stored ballot, and the election and the machine for which it was written. */
export interface StoredBallot extends Ballot {
  readonly electionId: string
  readonly machineId: string
}

/**
 * Returns the ballot with which a host starts. A copy of another machine's disk is a disk of its own, so that it never
 * passes for the founder. It keeps the promise, because it cannot know what became of it.
 * @param fresh the ballot for a disk that has none
 */
export function resumeBallot (stored: StoredBallot | undefined, fresh: StoredBallot): StoredBallot {
  if (stored?.electionId !== fresh.electionId) return fresh
  if (stored.machineId === fresh.machineId) return stored
  return { ...fresh, role: stored.role === 'joiner' ? 'joiner' : 'candidate', promise: stored.promise }
}

function write (ballot: Ballot): ElectionStep {
  return { kind: 'write', ballot }
}

function wait (reason: WaitReason): ElectionStep {
  return { kind: 'wait', reason }
}
