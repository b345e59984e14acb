/** What the operator has asked for, and what a restore starts from. */
import type { FileHandle } from 'node:fs/promises'
import type { RestoreHost } from './host.ts'
import type { LocalCluster, RestoreSource } from './source.ts'

export interface RestoreRequest {
  /** The path of the backup, `-` for stdin, or undefined to restore from the local data. */
  readonly file: string | undefined
  /** That file, if it was opened with privileges that this process no longer has. */
  readonly openedFile?: FileHandle | undefined
  readonly newCa: boolean
  /** Lets a copy have the CAs of its original. */
  readonly keepCa: boolean
  /** A directory with the CAs to use. */
  readonly pkiDir: string | undefined
  /** The IDs of the tokens to keep, sorted. */
  readonly keptTokenIds: readonly string[]
  readonly isDrill: boolean
  readonly isForced: boolean
  /** The clusters that `isForced` also applies to, although this host is not their member. */
  readonly namedIds: readonly string[]
  /** What to do if silent members could have quorum: take them for lost, name them at the prompt, or refuse. */
  readonly onSilence: 'assume-lost' | 'prompt' | 'refuse'
  readonly host: RestoreHost
}

/** A restore whose source has been opened. */
export interface Restore {
  readonly request: RestoreRequest
  /** Identifies the source and the options, so that a rerun resumes only the same restore. */
  readonly id: string
  readonly source: RestoreSource
  /** The member that the restore replaces. */
  readonly local: LocalCluster | undefined
}
