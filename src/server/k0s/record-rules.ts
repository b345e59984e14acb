/** The record of a k0s controller's past, which the start guard, the server and the installer share. */
import type { JoinToken } from '../../api/tokens/join-token.ts'

export type JoinTokenState =
  | { readonly kind: 'none' }
  /** `source` names the file or the setting that holds the token. `hash` identifies its secret. */
  | { readonly kind: 'usable', readonly source: string, readonly hash: string } & Pick<JoinToken, 'server' | 'ca'>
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
   * - joiner: it has begun a join, and has never been seen with data.
   * - voter: it has been seen with data. A learner that restarts counts too, because it may be promoted at any time.
   * - rejoiner: it was a voter, and has begun another join. Its old data may still be on a disk that is late.
   */
  readonly role: 'none' | 'joiner' | 'voter' | 'rejoiner'
  /** The last token that it was seen with in that role. */
  readonly tokenHash?: string | undefined
  readonly installation?: Installation | undefined
  /** The last flags that located its data. They stand in for a unit that has been removed. */
  readonly storageFlags?: readonly string[] | undefined
  /** Where etcd kept its WAL when k0s last ran. */
  readonly walDir?: string | undefined
  /** Whether k0s's account existed when k0s last ran. If not, its absence is no sign of a reset. */
  readonly hadAccount?: boolean | undefined
  /**
   * The join API URLs of the other controllers, from when it last had any. Empty if it is known never to have had
   * another controller, and undefined if nothing is known.
   */
  readonly otherControllers?: readonly string[] | undefined
  /** The certificate of the cluster's CA, in PEM format. It identifies those controllers if the disk is lost. */
  readonly caCert?: string | undefined
}

/** What the server sees while the local voter is serving. */
interface ObservedCluster {
  /** The join API URLs of the other controllers. */
  readonly otherControllers: readonly string[]
  /** Undefined if the certificate is unreadable. */
  readonly caCert: string | undefined
}

/** How k0s is set up at some moment. */
export interface K0sSetup {
  readonly token: JoinTokenState
  /** Undefined if the unit is missing or disabled. */
  readonly installation: Installation | undefined
  /** The flags that decide where k0s keeps its data. Undefined if the unit is missing. */
  readonly storageFlags?: readonly string[] | undefined
  /** Whether the account exists that `k0s install` creates and `k0s reset` deletes. Undefined if that is unknown. */
  readonly hasAccount?: boolean | undefined
  /** Whether k0s runs its own join API, through which controllers can join while the server is down. */
  readonly hasBuiltInApi?: boolean | undefined
}

/** Reports whether the controller may have been in a cluster, or have tried to join one. */
export function hasPast (record: StartRecord | undefined): boolean {
  return record?.role !== 'none'
}

/** Reports whether the controller may have had data, which could still be on a disk that is not mounted. */
export function mayHaveBeenVoter (record: StartRecord | undefined): boolean {
  return record === undefined || record.role === 'voter' || record.role === 'rejoiner'
}

/** Reports whether the controller is known never to have had another controller. */
export function hasAlwaysBeenAlone (record: StartRecord | undefined): boolean {
  return record?.otherControllers?.length === 0
}

/**
 * Returns the record of a controller that is about to bootstrap. That can fail before there is a cluster, so the role
 * changes only once the controller has been seen with data.
 */
export function recordFounder (setup: K0sSetup): StartRecord {
  return { role: 'none', otherControllers: chooseOtherControllers(undefined, [], setup) }
}

/**
 * Returns the record of a controller that has been seen with its data.
 * @param cluster set if the controller is serving
 */
export function recordVoter (record: StartRecord | undefined, setup: K0sSetup, cluster?: ObservedCluster): StartRecord {
  return {
    ...updateRecord(record, 'voter', setup),
    otherControllers: chooseOtherControllers(record?.otherControllers, cluster?.otherControllers, setup),
    caCert: cluster?.caCert ?? record?.caCert
  }
}

/** Returns the record of a controller that is about to join. Its token proves that there is another controller. */
export function recordJoiner (record: StartRecord | undefined, setup: K0sSetup): StartRecord {
  const role = mayHaveBeenVoter(record) ? 'rejoiner' : 'joiner'
  const issuers = setup.token.kind === 'usable' ? [setup.token.server] : []
  const otherControllers = [...new Set([...issuers, ...record?.otherControllers ?? []])]
  return { ...updateRecord(record, role, setup), otherControllers }
}

/** A controller that is alone again remembers the others. After a restore, they may still form the old cluster. */
function chooseOtherControllers (
  recorded: readonly string[] | undefined, observed: readonly string[] | undefined, { hasBuiltInApi }: K0sSetup
): readonly string[] | undefined {
  if (observed !== undefined && observed.length > 0) return observed
  if (recorded !== undefined && recorded.length > 0) return recorded
  return hasBuiltInApi === true ? undefined : observed ?? recorded
}

/** Keeps what cannot be observed now. A token file that is missing today may be back at the next boot. */
function updateRecord (record: StartRecord | undefined, role: StartRecord['role'], setup: K0sSetup): StartRecord {
  const { token, installation, storageFlags, hasAccount } = setup
  return {
    ...record,
    role,
    tokenHash: token.kind === 'usable' ? token.hash : record?.tokenHash,
    installation: installation ?? record?.installation,
    storageFlags: storageFlags ?? record?.storageFlags,
    hadAccount: hasAccount ?? record?.hadAccount
  }
}

interface UninstallFacts {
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
