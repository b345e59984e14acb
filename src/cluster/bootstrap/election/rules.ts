/**
 * Elects the host that creates a cluster, among empty hosts that have the same pre-shared CAs. These functions perform
 * no I/O.
 *
 * A founder needs the promises of N disks, and a disk keeps its promise until that founder has withdrawn. Any two sets
 * of N share a disk if there are fewer than 2N, so there is at most one founder. No rule depends on a timeout.
 *
 * A copied disk gets a new ID (see `resumeBallot`), and so does a renamed host whose hardware UUID is unreadable, as in
 * a container. An undetected copy that cannot see its original is outside the guarantee. So is any host that `--init`
 * cannot see, because `--init` stores no promise.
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
  /** A server of the group's cluster, with or without quorum. */
  | { readonly kind: 'server', readonly url: string }
  /** `clockOffsetMs` is how far that host's clock is ahead. No rule depends on it. */
  | { readonly kind: 'host', readonly url: string, readonly statement: Statement, readonly clockOffsetMs?: number }
  /** Something that may be either, but cannot be verified. */
  | { readonly kind: 'unverified', readonly url: string, readonly cause: UnverifiedCause, readonly detail: string }
  | { readonly kind: 'silent', readonly url: string, readonly detail: string }
  /** This process itself. */
  | { readonly kind: 'self', readonly url: string }

/**
 * - ca: the token's CA has not signed the certificate or the statement.
 * - time: the certificate is not valid at this host's time.
 * - name: a server with the token's CA lacks the token's name. Two groups may share a CA.
 */
export type UnverifiedCause = 'ca' | 'time' | 'name'

export type HostSighting = Extract<Sighting, { kind: 'host' }>

/** When a cluster may be created, in milliseconds since the epoch. */
export interface BootstrapWindow {
  readonly opensAtMs: number
  readonly closesAtMs: number
}

export interface ElectionFacts extends Terms {
  readonly ballot: Ballot
  /** From the latest poll. */
  readonly sightings: readonly Sighting[]
  /** The IP addresses that keep dialing this host's peer port. Undefined until it has listened for long enough. */
  readonly dialers: readonly string[] | undefined
  readonly window: BootstrapWindow
  readonly nowMs: number
}

/** Why a host may only join. It waits for a server. */
type JoinOnlyReason = 'cluster-seen' | 'deadline-passed' | 'clock-behind'

export type WaitReason =
  | JoinOnlyReason
  | 'unverified' | 'other-terms' | 'twin' | 'dialed' | 'listening'
  | 'too-few-hosts' | 'no-candidate' | 'founder' | 'promises'

export type ElectionStep =
  | { readonly kind: 'join' }
  | { readonly kind: 'found' }
  /** Store this ballot, and decide again. */
  | { readonly kind: 'write', readonly ballot: Ballot }
  | { readonly kind: 'wait', readonly reason: WaitReason }

/** Decides what an empty host with `--bootstrap-expect` does next. */
export function decideElection (facts: ElectionFacts): ElectionStep {
  const { ballot, sightings, dialers } = facts
  if (sightings.some(({ kind }) => kind === 'server')) {
    return ballot.role === 'joiner' ? { kind: 'join' } : write({ ...ballot, role: 'joiner' })
  }
  const blocker = findJoinOnlyReason(facts) ?? findDisagreement(facts)
  if (blocker !== undefined) return wait(blocker)
  if (dialers === undefined) return wait('listening')
  // A dialer is not authenticated, and may know an earlier owner of this host's address.
  if (dialers.length > 0) return wait('dialed')
  return vote(ballot, listBallots(facts), facts.expect)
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
  // No election ends while a host waits for a silent one. A promise to another host would pass that wait on, once the
  // other is replaced. A promise to itself is one that a host can always end.
  const isStalled = findSilentFounder(ballots) !== undefined
  const favorite = chooseFavorite(isStalled ? [own] : ballots)
  const isPromised = ballots.some(({ promise }) => promise === own.diskId)
  if (own.role === 'candidate' && isPromised && favorite !== own.diskId) return write({ ...own, role: 'withdrawn' })
  const isReleased = ballots.some(({ diskId, role }) => diskId === own.promise && role === 'withdrawn')
  if (isReleased) return write({ ...own, promise: undefined })
  if (own.promise !== undefined && own.promise !== own.diskId) return wait('founder')

  if (countDisks(ballots) < expect) return wait('too-few-hosts')
  if (own.promise === undefined && favorite !== undefined) return write({ ...own, promise: favorite })
  if (isStalled) return wait('founder')
  if (own.promise === undefined) return wait('no-candidate')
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

/** Returns the ID of a disk that one of the ballots has promised, and that is not among them. */
export function findSilentFounder (ballots: readonly Ballot[]): string | undefined {
  const diskIds = new Set(ballots.map(({ diskId }) => diskId))
  return ballots.find(({ promise }) => promise !== undefined && !diskIds.has(promise))?.promise
}

/** Returns this host's ballot, and then those of the hosts that have responded. */
export function listBallots ({ ballot, sightings }: Pick<ElectionFacts, 'ballot' | 'sightings'>): Ballot[] {
  return [ballot, ...listHosts(sightings).map(({ statement }) => statement)]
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
 * silent address, one that it cannot verify does not stop it. A dialer does, because a refusal stores nothing.
 */
export function decideInit (facts: ElectionFacts): InitStep {
  if (facts.dialers !== undefined && facts.dialers.length > 0) return { kind: 'join' }
  const sightings = facts.sightings.filter(({ kind }) => kind !== 'unverified')
  const step = decideElection({ ...facts, sightings })
  const rival = listHosts(sightings).find(({ statement }) => {
    const isFavorite = step.kind === 'write' && statement.diskId === step.ballot.promise
    const awaitsAnother = step.kind === 'wait' && step.reason === 'founder' && statement.promise !== undefined
    return isFavorite || awaitsAnother || statement.role === 'founder' || !hasSameTerms(statement, facts)
  })
  return rival === undefined || step.kind === 'join' ? step : { kind: 'yield', rival }
}

/** A stored ballot, and the election and the machine for which it was written. */
export interface StoredBallot extends Ballot {
  readonly electionId: string
  /** Derived from the host's name and its hardware UUID. */
  readonly machineId: string
  /** Derived from the hardware UUID and the place of the directory on its disk. Undefined if there is no UUID. */
  readonly hardwareId?: string | undefined
}

/**
 * Returns the ballot with which a host starts. A copy of another machine's disk is a disk of its own, so that it never
 * passes for the founder. It keeps the promise, because it cannot know what became of it.
 * @param fresh the ballot for a disk that has none
 */
export function resumeBallot (stored: StoredBallot | undefined, fresh: StoredBallot): StoredBallot {
  if (stored?.electionId !== fresh.electionId) return fresh
  const isRenamed = stored.hardwareId !== undefined && stored.hardwareId === fresh.hardwareId
  if (stored.machineId === fresh.machineId || isRenamed) return stored
  return { ...fresh, role: stored.role === 'joiner' ? 'joiner' : 'candidate', promise: stored.promise }
}

function write (ballot: Ballot): ElectionStep {
  return { kind: 'write', ballot }
}

function wait (reason: WaitReason): ElectionStep {
  return { kind: 'wait', reason }
}
