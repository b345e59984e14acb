/**
 * Decides whether `install server --k0s` may succeed while k0s is not serving. install.ts gathers the facts.
 *
 * k0sctl takes such a controller for a new host. It runs the installer as a hook, writes the unit and starts k0s. If
 * k0s is then refused, or is not ready within two minutes, k0sctl runs `k0s reset`, which deletes etcd's data and the
 * CA keys. It leaves a host alone whose hook has failed (`InitializeK0s` and `InstallControllers` in k0sctl 0.32).
 */
import { resolve } from 'node:path'
import { parseControllerFlags } from '../k0s/command.ts'
import { DEFAULT_DATA_DIR } from '../k0s/config.ts'
import type { StartRecord } from '../k0s/record-rules.ts'
import { decideK0sStart, wasReset } from './rules.ts'
import type { K0sStartFacts, StartRefusal } from './rules.ts'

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
  /** Whether the accounts exist that `k0s install` creates and `k0s reset` deletes. */
  readonly hasAccounts: boolean
  /** Whether k0s's data directory exists, even if only as an empty mount point. */
  readonly hasDataDir: boolean
  /** Why the guard could not write its record, if it could not. */
  readonly recordError: string | undefined
  readonly membership: Membership
}

export type InstallRefusal =
  | StartRefusal
  | { readonly kind: 'refuse', readonly reason: 'NoQuorum', readonly absentUrls: readonly string[] }
  | { readonly kind: 'refuse', readonly reason: 'MemberRemoved', readonly memberId: string }

export type K0sInstallDecision = { readonly kind: 'install' } | InstallRefusal

/** Refuses an install if k0s would not come up, and a reset could destroy something. */
export function decideK0sInstall (facts: K0sInstallFacts): K0sInstallDecision {
  const refusal = predictFailure(facts)
  return refusal !== undefined && hasSomethingToLose(facts) ? refusal : { kind: 'install' }
}

function predictFailure (facts: K0sInstallFacts): InstallRefusal | undefined {
  const { membership, recordError } = facts
  const start = decideK0sStart(facts)
  switch (start.kind) {
    case 'refuse':
      return start
    case 'join':
    case 'bootstrap':
      if (recordError === undefined) return undefined
      return { kind: 'refuse', reason: 'RecordUnwritable', message: recordError }
    case 'restart':
      return predictRestartFailure(membership)
  }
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

function hasSomethingToLose (facts: K0sInstallFacts): boolean {
  const { data, hasCa, record } = facts
  const mayHaveData = data.kind !== 'none' && data.kind !== 'unused'
  if (hasCa || mayHaveData) return true
  // The keys and the data may be on a disk that is about to be mounted.
  const mayHaveBeenVoter = record === undefined || record.role === 'voter'
  return mayHaveBeenVoter && !hasBeenReset(facts)
}

/** A unit that is missing or new is no sign of a reset by itself, because k0sctl advises removing it. */
function hasBeenReset (facts: K0sInstallFacts): boolean {
  // `k0s install` has created the accounts again, but not the data directory.
  return facts.hasUnit ? wasReset(facts) && !facts.hasDataDir : !facts.hasAccounts
}

/** The flags of a start that the guard has refused. */
export interface RefusedFlags {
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
