/** Checks a backup's database as a restore does. etcd checksums what it sends, so a checksum misses earlier damage. */
import { existsSync } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'
import { errorMessage, errorParts, LockkeeperError, UsageError } from '../../lib/errors.ts'
import { inspectSnapshot } from '../../member/etcd/etcdutl.ts'
import { createScratchWriter, openScratchFile } from './disk-guard.ts'
import type { ChunkWriter } from './disk-guard.ts'
import type { BackupWarning } from './summary.ts'

/** The code of the warning that replaces the word "verified". */
export const CHECKSUMS_ONLY = 'ChecksumsOnly'

/** What etcdutl and etcd 3.5 to 3.7 say about a damaged database. Any other failure says nothing about it. */
const DAMAGE = [
  // The pages, in bbolt.
  /integrity check failed|invalid database|checksum error|version mismatch|file size too small|assertion failed/,
  /invalid (page type|freelist page|meta pages)|failed to get all reachable pages|above high water mark|nil bucket/,
  // A page that points outside the file. SIGBUS can also mean that the file system has failed.
  /runtime error: (index|slice bounds) out of range|failed: signal SIGSEGV/,
  // The records, in etcd.
  /(cannot|failed to) unmarshal|: proto: |lease ID must be 8-byte/i,
  /cannot parse revision key|invalid revision length|unexpected smaller revision|not in dotted-tri format/
]

export interface CheckOptions {
  /** Undefined if this host has none. */
  readonly etcdutl: string | undefined
  readonly signal: AbortSignal
  /** Where to put the temporary copy of the database. */
  readonly scratchDir: string
  /** True if the backup will displace another. A check that cannot be completed is then an error. */
  readonly displaces?: boolean
  /** A further check, for a database whose pages are intact. */
  readonly rehearse?: (snapshot: FileHandle, etcdutl: string) => Promise<void>
}

/** Returns the directory for a command's temporary copies. /tmp is often in memory, but the image has no other. */
export function chooseScratchDir (): string {
  return process.env['TMPDIR'] ?? (existsSync('/var/tmp') ? '/var/tmp' : '/tmp')
}

/**
 * Runs `read`, which passes a whole snapshot to `copy`, and then checks that copy. A failure to copy does not stop
 * `read`, because a host with a full disk must still be able to send a backup elsewhere.
 * @returns the result of `read`, and the warnings of {@link checkDatabase}
 * @throws the errors of `read` and of {@link checkDatabase}
 */
export async function withDatabaseCheck<T> (
  options: CheckOptions, read: (copy: ChunkWriter | undefined) => Promise<T>
): Promise<[T, BackupWarning[]]> {
  if (options.etcdutl === undefined) {
    const result = await read(undefined)
    return [result, reportMissingEtcdutl()]
  }
  let failure: unknown
  const file = await openScratchFile(options.scratchDir).catch((error: unknown) => { failure = error })
  const append = file === undefined ? undefined : createScratchWriter(file)
  try {
    const result = await read(async chunk => {
      if (failure !== undefined) return
      await append?.(chunk).catch(async (error: unknown) => {
        failure = error
        await file?.close() // This frees the space.
      })
    })
    if (file !== undefined && failure === undefined) {
      const warnings = await checkDatabase(file, options)
      return [result, warnings]
    }
    const reason = `the database cannot be copied to ${options.scratchDir} (${errorMessage(failure)})`
    const alternative = options.scratchDir === chooseScratchDir() ? ', or set TMPDIR to another directory' : ''
    return [result, reportIncomplete(reason, `Make room there${alternative}`, options)]
  } finally {
    await file?.close()
  }
}

/**
 * Checks the database in a snapshot.
 * @returns a warning if it was not checked
 * @throws UsageError with the code `BackupInvalid` if it is damaged
 * @throws LockkeeperError with the code `VerificationFailed`; see {@link CheckOptions.displaces}
 */
export async function checkDatabase (snapshot: FileHandle, options: CheckOptions): Promise<BackupWarning[]> {
  const { etcdutl, signal } = options
  if (etcdutl === undefined) return reportMissingEtcdutl()
  try {
    await inspectSnapshot(etcdutl, snapshot, signal)
    await options.rehearse?.(snapshot, etcdutl)
    return []
  } catch (cause) {
    signal.throwIfAborted()
    if (showsDamage(cause)) {
      throw new UsageError('cannot read the backup: its database is damaged',
        { code: 'BackupInvalid', cause, evidence: [errorParts(cause).summary], hint: 'Use another backup' })
    }
    return reportIncomplete(errorParts(cause).summary, 'Fix that cause, or check the backup on another host', options)
  }
}

/** Rewords the error of a damaged backup for the member that has just sent it. Returns any other error unchanged. */
export function blameMember (error: unknown): unknown {
  if (!(error instanceof Error && showsDamage(error.cause))) return error
  return new LockkeeperError('the member\'s database is damaged, so its backup cannot be restored', {
    code: 'DataCorrupt',
    evidence: [errorMessage(error.cause)],
    hint: 'Back up another node, and replace this member',
    runbook: '"A member\'s data is corrupt" in docs/runbooks.md'
  })
}

function showsDamage (error: unknown): boolean {
  return DAMAGE.some(pattern => pattern.test(errorMessage(error)))
}

function reportMissingEtcdutl (): BackupWarning[] {
  const message = 'only checksums were compared, because this host has no etcdutl 3.5.10 or newer to check the ' +
    'database. Install it next to etcd, or on PATH'
  return [{ code: CHECKSUMS_ONLY, message }]
}

function reportIncomplete (reason: string, hint: string, { displaces = false }: CheckOptions): BackupWarning[] {
  if (!displaces) return [{ code: CHECKSUMS_ONLY, message: `only checksums were compared, because ${reason}. ${hint}` }]
  throw new LockkeeperError(`an unchecked backup would replace an earlier one, because ${reason}`,
    { code: 'VerificationFailed', hint })
}
