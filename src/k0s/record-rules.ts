/** The record of a k0s controller's past, which the start guard, the server and the installer share. */

export type JoinTokenState =
  | { readonly kind: 'none' }
  /** `source` names the file or the setting that holds the token. `hash` identifies its secret. */
  | { readonly kind: 'usable', readonly source: string, readonly server: string, readonly hash: string }
  /** k0s is configured with a token, but it is missing or malformed. k0sctl overwrites the file after the join. */
  | { readonly kind: 'unusable', readonly source: string }
  /** The token is in K0S_TOKEN, which k0s reads only since 1.35.1. */
  | { readonly kind: 'ignored' }

/**
 * Identifies one run of `k0s install`, by when it wrote the unit and the link that enables it. Editing the unit changes
 * only the first time, and enabling it only the second.
 */
export interface Installation {
  readonly unitTime: string
  readonly linkTime: string
}

/** The controller's past. The installer creates this record, and the guard and the server update it. */
export interface StartRecord {
  /**
   * - none: it has never had data or tried to join.
   * - joiner: it has begun a join, and has not been seen with data since.
   * - voter: it has been seen with data. A learner that restarts counts too, because it may be promoted at any time.
   */
  readonly role: 'none' | 'joiner' | 'voter'
  /** The last token that it was seen with in that role. */
  readonly tokenHash?: string | undefined
  readonly installation?: Installation | undefined
  /** The last flags that located its data. They stand in for a unit that has been removed. */
  readonly storageFlags?: readonly string[] | undefined
  /** Where etcd kept its WAL when k0s last ran. */
  readonly walDir?: string | undefined
}

/** How k0s is set up at some moment. */
export interface K0sSetup {
  readonly token: JoinTokenState
  /** Undefined if the unit is missing or disabled. */
  readonly installation: Installation | undefined
  /** The flags that decide where k0s keeps its data. Undefined if the unit is missing. */
  readonly storageFlags?: readonly string[] | undefined
}

/** Reports whether the controller may have been in a cluster, or have tried to join one. */
export function hasPast (record: StartRecord | undefined): boolean {
  return record?.role !== 'none'
}

/** Returns the record of a controller that has been seen with its data. */
export function recordVoter (record: StartRecord | undefined, setup: K0sSetup): StartRecord {
  return updateRecord(record, 'voter', setup)
}

/** Returns the record of a controller that is about to join. */
export function recordJoiner (record: StartRecord | undefined, setup: K0sSetup): StartRecord {
  return updateRecord(record, 'joiner', setup)
}

/** Keeps what cannot be observed now. A token file that is missing today may be back at the next boot. */
function updateRecord (
  record: StartRecord | undefined, role: StartRecord['role'], { token, installation, storageFlags }: K0sSetup
): StartRecord {
  return {
    role,
    tokenHash: token.kind === 'usable' ? token.hash : record?.tokenHash,
    installation: installation ?? record?.installation,
    storageFlags: storageFlags ?? record?.storageFlags,
    walDir: record?.walDir
  }
}

export interface UninstallFacts {
  readonly hasWal: boolean
  /** Whether k0s responds at its status socket, which shows that its etcd has data. */
  readonly isResponding: boolean
  readonly record: StartRecord | undefined
}

/**
 * Reports whether k0s must be stopped before its guard is removed. systemd restarts k0s by itself, and a controller
 * that the guard was holding back would then create a cluster.
 */
export function mustStopBeforeUninstall ({ hasWal, isResponding, record }: UninstallFacts): boolean {
  return hasPast(record) && !hasWal && !isResponding
}
