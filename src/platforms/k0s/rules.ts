/**
 * Decides whether a k0s controller may start. guard.ts gathers the facts and then acts.
 *
 * k0s takes etcd's `member/snap/db` as proof that it has joined. Up to 1.28, 1.29.12, 1.30.8 and 1.31.4, the CA files
 * suffice. Both exist before a join is complete. Unless k0s decides to join, it starts etcd with the defaults, and an
 * etcd without a WAL then bootstraps a cluster.
 *
 * A missing WAL does not prove that the data is lost, because its disk may be mounted a moment later. So a former voter
 * joins again only at the operator's request.
 */
import satisfies from 'semver/functions/satisfies.js'
import { hasPast, mayHaveBeenVoter, recordFounder, recordJoiner, recordVoter } from '../../server/k0s/record-rules.ts'
import type { JoinTokenState, K0sSetup, StartRecord } from '../../server/k0s/record-rules.ts'

export type EtcdData =
  /** etcd has a WAL, so it restarts as the member that it was. */
  | { readonly kind: 'member' }
  /** The WAL belongs to a learner that was never promoted, and whose removal has been verified. */
  | { readonly kind: 'evicted' }
  /** The WAL is in `path`, outside k0s's data directory, but etcd's database or k0s's CA is missing. */
  | { readonly kind: 'wal-only', readonly path: string }
  /** There is no WAL, but the database in the directory `path` has members or keys, or is unreadable. */
  | { readonly kind: 'database-only', readonly path: string }
  /** There is no WAL, but the directory `path`, which the last run used, has one. */
  | { readonly kind: 'elsewhere', readonly path: string }
  /** There is no WAL, and at most an empty database. */
  | { readonly kind: 'none' }
  /** No WAL was found, but there may be one. */
  | { readonly kind: 'unknown', readonly message: string }
  /** k0s is configured for kine or an external etcd. */
  | { readonly kind: 'unused' }

export interface K0sStartFacts extends K0sSetup {
  readonly data: EtcdData
  /** Whether k0s's data directory has a CA certificate. */
  readonly hasCa: boolean
  /** Undefined if the record is missing or damaged. */
  readonly record: StartRecord | undefined
}

export type StartRefusal =
  | { readonly kind: 'refuse', readonly reason: 'DataMissing' | 'RecordMissing' | 'StorageChanged' | 'TokenIgnored' }
  | { readonly kind: 'refuse', readonly reason: 'WalAlone' | 'WalMissing' | 'WalElsewhere', readonly path: string }
  | { readonly kind: 'refuse', readonly reason: 'DataUnknown' | 'RecordUnwritable', readonly message: string }
  | { readonly kind: 'refuse', readonly reason: 'TokenUnchanged' | 'TokenUnusable', readonly source: string }
  /** The controller has never had data, so all that it lacks is a token. */
  | { readonly kind: 'refuse', readonly reason: 'TokenNeeded', readonly token: DeficientToken }

export type DeficientToken = Exclude<JoinTokenState, { kind: 'usable' }>

export type K0sStartDecision =
  /** k0s restarts its existing etcd member. */
  | { readonly kind: 'restart' }
  /** k0s joins, once the leftovers of any earlier attempt have been renamed. */
  | { readonly kind: 'join' }
  /** k0s creates the first cluster that this controller is part of, or runs no etcd. */
  | { readonly kind: 'bootstrap' }
  | StartRefusal

/** Returns what must happen at this start of k0s. The table is in docs/k0s-guard.md. */
export function decideK0sStart (facts: K0sStartFacts): K0sStartDecision {
  const { data, token, record } = facts
  switch (data.kind) {
    case 'member':
      return { kind: 'restart' }
    case 'evicted':
      // Without a token, etcd exits and reports its removal.
      return token.kind === 'usable' ? { kind: 'join' } : { kind: 'restart' }
    case 'wal-only':
      return { kind: 'refuse', reason: 'WalAlone', path: data.path }
    case 'database-only':
      return { kind: 'refuse', reason: 'WalMissing', path: data.path }
    case 'elsewhere':
      return { kind: 'refuse', reason: 'WalElsewhere', path: data.path }
    case 'unknown':
      return { kind: 'refuse', reason: 'DataUnknown', message: data.message }
    case 'unused':
      return hasPast(record) ? { kind: 'refuse', reason: 'StorageChanged' } : { kind: 'bootstrap' }
    case 'none':
      return decideWithoutData(facts)
  }
}

function decideWithoutData (facts: K0sStartFacts): K0sStartDecision {
  const { token, record } = facts
  if (record === undefined) return { kind: 'refuse', reason: 'RecordMissing' }
  if (token.kind === 'none' && !hasPast(record)) return { kind: 'bootstrap' }
  if (token.kind !== 'usable' && !mayHaveBeenVoter(record)) return { kind: 'refuse', reason: 'TokenNeeded', token }
  switch (token.kind) {
    case 'none':
      return { kind: 'refuse', reason: 'DataMissing' }
    case 'ignored':
      return { kind: 'refuse', reason: 'TokenIgnored' }
    case 'unusable':
      // Older versions do not read the token if they have the CA files.
      return { kind: 'refuse', reason: 'TokenUnusable', source: token.source }
    case 'usable': {
      const isRejoinRequested = token.hash !== record.tokenHash || wasReset(facts)
      const mayJoin = record.role !== 'voter' || isRejoinRequested
      return mayJoin ? { kind: 'join' } : { kind: 'refuse', reason: 'TokenUnchanged', source: token.source }
    }
  }
}

/** Detects `k0s reset` followed by `k0s install`: the CA is missing, and the unit has been recreated. */
function wasReset ({ hasCa, installation, record }: K0sStartFacts): boolean {
  const previous = record?.installation
  if (hasCa || installation === undefined || previous === undefined) return false
  return installation.unitTime !== previous.unitTime && installation.linkTime !== previous.linkTime
}

/** Returns the record that must be stored before k0s starts. */
export function recordStart ({ kind }: Exclude<K0sStartDecision, StartRefusal>, facts: K0sStartFacts): StartRecord {
  switch (kind) {
    case 'restart':
      return recordVoter(facts.record, facts)
    case 'join':
      return recordJoiner(facts.record, facts)
    case 'bootstrap':
      return recordFounder(facts)
  }
}

/** The releases of k0s that lack k0s #5151. */
const UNFIXED_RELEASES = '<1.29.13 || 1.30.0 - 1.30.8 || 1.31.0 - 1.31.4 || 1.32.0'

/**
 * Reports whether a version of k0s may take its CA files as proof that it has joined.
 * @param version the output of `k0s version`, such as `v1.28.14+k0s.0`
 * @returns true if the version is unknown, because an old one would bootstrap a cluster instead of joining
 */
export function takesCaAsProofOfJoin (version: string): boolean {
  const release = /^v(\d+\.\d+\.\d+)/.exec(version)?.[1]
  return release === undefined || satisfies(release, UNFIXED_RELEASES)
}
