/**
 * Decides whether `install server --k0s` may succeed while k0s is not serving. install.ts gathers the facts.
 *
 * k0sctl takes such a controller for a new host. It runs the installer as a hook, writes the unit and starts k0s. If
 * k0s is then refused, or is not ready within two minutes, k0sctl runs `k0s reset`, which deletes etcd's data and the
 * CA keys. It leaves a host alone whose hook has failed (`InitializeK0s` and `InstallControllers` in k0sctl 0.32).
 *
 * So the hook fails only if that reset could destroy the last copy of something, or if a host that was reset would
 * create a second cluster. Any other failure would stop an apply that succeeds on plain k0s.
 */
import { resolve } from 'node:path'
import type { DialResult } from '../../lib/dial.ts'
import { parseControllerFlags } from '../../server/k0s/command.ts'
import { DEFAULT_DATA_DIR } from '../../server/k0s/config.ts'
import { hasAlwaysBeenAlone, mayHaveBeenVoter } from '../../server/k0s/record-rules.ts'
import type { StartRecord } from '../../server/k0s/record-rules.ts'
import { decideK0sStart } from './rules.ts'
import type { K0sStartDecision, K0sStartFacts, StartRefusal } from './rules.ts'

/** Whether a member could serve if it were started. */
export type Membership =
  /** It would complete a majority of the voters, or nothing is known about it. */
  | { readonly kind: 'viable' }
  /** It would wait for the voters at `absentUrls`, which did not respond. */
  | { readonly kind: 'minority', readonly absentUrls: readonly string[] }
  /** Its removal has been verified. `memberId` is hexadecimal. */
  | { readonly kind: 'removed', readonly memberId: string }

/** Without a unit, these are the facts of a start with the last flags and no token, as on k0sctl's first host. */
export interface K0sInstallFacts extends K0sStartFacts {
  readonly hasUnit: boolean
  /** Why the guard could not write its record, if it could not. */
  readonly recordError: string | undefined
  readonly membership: Membership
  /** Whether another controller is serving under the CA that this host has or had. */
  readonly isOtherControllerServing: boolean
  /** The state of the peer port of each other known controller. Empty if they were not tried. */
  readonly formerPeerPorts: ReadonlyArray<DialResult['port']>
  /** The join API URLs of the other controllers whose servers state that they have etcd data. */
  readonly urlsWithData: readonly string[]
}

export type InstallRefusal =
  | StartRefusal
  | { readonly kind: 'refuse', readonly reason: 'NoQuorum', readonly absentUrls: readonly string[] }
  | { readonly kind: 'refuse', readonly reason: 'MemberRemoved', readonly memberId: string }
  | { readonly kind: 'refuse', readonly reason: 'OthersHaveData', readonly urls: readonly string[] }

export type K0sInstallDecision =
  /** `startRefusal` is set if the guard would refuse to start k0s as it is set up now. */
  | { readonly kind: 'install', readonly startRefusal?: StartRefusal | undefined }
  /** This host was reset, and no other controller runs etcd or states that it has data. Its cluster is forgotten. */
  | { readonly kind: 'install-as-new' }
  | InstallRefusal

/** Refuses an install if k0s would not come up, and a reset could destroy the last copy of the data or the keys. */
export function decideK0sInstall (facts: K0sInstallFacts): K0sInstallDecision {
  const wasReset = facts.data.kind === 'none' && isResetProven(facts)
  if (wasReset && (hasAlwaysBeenAlone(facts.record) || haveOthersStopped(facts))) {
    // A controller that is only stopped has a closed peer port too.
    const { urlsWithData: urls } = facts
    return urls.length > 0 ? { kind: 'refuse', reason: 'OthersHaveData', urls } : { kind: 'install-as-new' }
  }

  const start = predictStart(facts)
  switch (start.kind) {
    case 'join':
    case 'bootstrap':
      return { kind: 'install' }
    case 'restart':
      return predictRestartFailure(facts.membership) ?? { kind: 'install' }
    case 'refuse':
      if (mayHaveLastCopy(facts)) return start
      // The install creates a record that is missing.
      return start.reason === 'RecordMissing' ? { kind: 'install' } : { kind: 'install', startRefusal: start }
  }
}

/**
 * Reports whether every former controller is up, and runs no etcd. Only a refused connection shows that: a timeout
 * shows nothing, and an etcd without quorum still accepts connections.
 */
function haveOthersStopped ({ record, formerPeerPorts, isOtherControllerServing }: K0sInstallFacts): boolean {
  // Until the server records the CA and the members, the record has only a token's URL, which may be a load balancer's.
  const areAddressesKnown = record?.caCert !== undefined && formerPeerPorts.length > 0
  return areAddressesKnown && formerPeerPorts.every(port => port === 'closed') && !isOtherControllerServing
}

function predictStart (facts: K0sInstallFacts): K0sStartDecision {
  const start = decideK0sStart(facts)
  const needsRecord = start.kind === 'join' || start.kind === 'bootstrap'
  if (!needsRecord || facts.recordError === undefined) return start
  return { kind: 'refuse', reason: 'RecordUnwritable', message: facts.recordError }
}

function predictRestartFailure (membership: Membership): InstallRefusal | undefined {
  switch (membership.kind) {
    case 'viable':
      return undefined
    case 'minority':
      // k0sctl starts the other controllers only once the first one is ready.
      return { kind: 'refuse', reason: 'NoQuorum', absentUrls: membership.absentUrls }
    case 'removed':
      return { kind: 'refuse', reason: 'MemberRemoved', memberId: membership.memberId }
  }
}

function mayHaveLastCopy (facts: K0sInstallFacts): boolean {
  const { data, record } = facts
  const mayHaveData = data.kind !== 'none' && data.kind !== 'unused'
  if (mayHaveData) return true
  // Any CA files on such a host were uploaded or downloaded, so they are a copy.
  if (!mayHaveBeenVoter(record) || isResetProven(facts)) return false
  // Nothing has looked for etcd's data, because k0s is no longer configured to use it.
  if (data.kind === 'unused') return true
  // The data and the keys may be on a disk that is about to be mounted.
  return !(mayRelyOnOthers(record) && facts.isOtherControllerServing)
}

/**
 * Reports whether a serving controller would show that a former voter's data exists elsewhere. The data of an only
 * controller never did, even if a new host has been given the same CA. Without a record, that cannot be ruled out.
 */
export function mayRelyOnOthers (record: StartRecord | undefined): boolean {
  return record !== undefined && mayHaveBeenVoter(record) && !hasAlwaysBeenAlone(record)
}

/** A missing or new unit proves nothing, because k0sctl advises removing it. A late disk deletes no account. */
function isResetProven ({ hasUnit, hasAccount, record }: K0sInstallFacts): boolean {
  const wasAccountDeleted = hasAccount === false && record?.hadAccount !== false
  return !hasUnit && wasAccountDeleted
}

/** The flags of a start that the guard has refused. */
interface RefusedFlags {
  readonly storageFlags: readonly string[]
  /** Whether the data directory that they name is empty or missing. */
  readonly isDataDirEmpty: boolean
}

/**
 * Returns the record after a refused start. k0sctl may write the refused flags again, so the installer must assume
 * them. But if they name another data directory, which is empty, a reset would delete nothing. Then the previous flags
 * stay, so that an apply works once the operator has undone the change.
 */
export function recordRefusal (record: StartRecord, { storageFlags, isDataDirEmpty }: RefusedFlags): StartRecord {
  const isOtherDir = findDataDir(storageFlags) !== findDataDir(record.storageFlags ?? [])
  return isOtherDir && isDataDirEmpty ? record : { ...record, storageFlags }
}

/** Returns the data directory that k0s has with these flags. */
export function findDataDir (flags: readonly string[]): string {
  return resolve(parseControllerFlags(flags).dataDir ?? DEFAULT_DATA_DIR)
}
