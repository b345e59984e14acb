/**
 * Decides whether a k0s controller may start. src/platforms/systemd/k0s-guard/ gathers the facts and then acts.
 *
 * k0s takes etcd's `member/snap/db` as proof that it has joined. Up to 1.28, 1.29.12, 1.30.8 and 1.31.4, the CA files
 * suffice. Both exist before a join is complete. Unless k0s decides to join, it starts etcd with the defaults, and an
 * etcd without a WAL then bootstraps a cluster.
 */

export type EtcdData =
  /** etcd has a WAL, so it restarts as the member that it was. */
  | { readonly kind: 'member' }
  /** The WAL belongs to a learner that was never promoted, and whose removal has been verified. */
  | { readonly kind: 'evicted' }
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

export type JoinTokenState =
  | { readonly kind: 'none' }
  | { readonly kind: 'usable', readonly server: string }
  /** k0s is configured with a token, but it is missing or malformed. k0sctl overwrites the file after the join. */
  | { readonly kind: 'unusable', readonly source: string }
  /** The token is in K0S_TOKEN, which k0s reads only since 1.35.1. */
  | { readonly kind: 'ignored' }

export interface K0sStartFacts {
  readonly data: EtcdData
  readonly token: JoinTokenState
  /** Whether this controller has been seen in a cluster, or has tried to join one. */
  readonly hasPast: boolean
}

export type StartRefusal =
  | { readonly kind: 'refuse', readonly reason: 'DataLost' | 'StorageChanged' | 'TokenIgnored' }
  | { readonly kind: 'refuse', readonly reason: 'WalMissing' | 'WalElsewhere', readonly path: string }
  | { readonly kind: 'refuse', readonly reason: 'DataUnknown', readonly message: string }
  | { readonly kind: 'refuse', readonly reason: 'TokenUnusable', readonly source: string }

export type K0sStartDecision =
  /** k0s starts as the member that it was. */
  | { readonly kind: 'restart' }
  /** k0s joins, once the leftovers of any earlier attempt have been renamed. */
  | { readonly kind: 'join' }
  /** k0s creates the first cluster that this controller is part of, or runs no etcd. */
  | { readonly kind: 'bootstrap' }
  | StartRefusal

/** Returns what must happen at this start of k0s. The table is in docs/k0s.md. */
export function decideK0sStart ({ data, token, hasPast }: K0sStartFacts): K0sStartDecision {
  switch (data.kind) {
    case 'member':
      return { kind: 'restart' }
    case 'evicted':
      // Without a token, etcd exits and reports its removal.
      return token.kind === 'usable' ? { kind: 'join' } : { kind: 'restart' }
    case 'database-only':
      return { kind: 'refuse', reason: 'WalMissing', path: data.path }
    case 'elsewhere':
      return { kind: 'refuse', reason: 'WalElsewhere', path: data.path }
    case 'unknown':
      return { kind: 'refuse', reason: 'DataUnknown', message: data.message }
    case 'unused':
      return hasPast ? { kind: 'refuse', reason: 'StorageChanged' } : { kind: 'bootstrap' }
    case 'none':
      return decideWithoutData(token, hasPast)
  }
}

function decideWithoutData (token: JoinTokenState, hasPast: boolean): K0sStartDecision {
  if (token.kind === 'usable') return { kind: 'join' }
  if (token.kind === 'ignored') return { kind: 'refuse', reason: 'TokenIgnored' }
  // Older versions do not read the token if they have the CA files.
  if (token.kind === 'unusable') return { kind: 'refuse', reason: 'TokenUnusable', source: token.source }
  return hasPast ? { kind: 'refuse', reason: 'DataLost' } : { kind: 'bootstrap' }
}

export interface UninstallFacts {
  readonly hasWal: boolean
  /** Whether k0s responds at its status socket, which shows that its etcd has data. */
  readonly isResponding: boolean
  readonly hasPast: boolean
}

/**
 * Reports whether k0s must be stopped before its guard is removed. systemd restarts k0s by itself, and a controller
 * that the guard was holding back would then create a cluster.
 */
export function mustStopBeforeUninstall ({ hasWal, isResponding, hasPast }: UninstallFacts): boolean {
  return hasPast && !hasWal && !isResponding
}
