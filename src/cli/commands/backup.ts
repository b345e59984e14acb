import { existsSync } from 'node:fs'
import { lstat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { Writable } from 'node:stream'
import type { Command } from 'commander'
import { blameMember, CHECKSUMS_ONLY, withDatabaseCheck } from '../../cluster/backup/check.ts'
import { requireReplaceable, streamBackup, writeBackup } from '../../cluster/backup/create.ts'
import type { BackupOptions, BackupSource, SourceState } from '../../cluster/backup/create.ts'
import { recordFailure } from '../../cluster/backup/schedule.ts'
import { listContentWarnings } from '../../cluster/backup/summary.ts'
import type { BackupWarning } from '../../cluster/backup/summary.ts'
import { clusterOptions } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import * as durable from '../../lib/durable.ts'
import { errorMessage, hasErrorCode, LockkeeperError, UsageError, wrapError } from '../../lib/errors.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { reportPercent } from '../../lib/progress.ts'
import { formatOutput } from '../../lib/sanitize.ts'
import { onInterrupt } from '../../lib/signals.ts'
import { formatSize } from '../../lib/size.ts'
import { readK0sUnit } from '../../server/k0s/unit.ts'
import { recordEvents, withClusterAccess } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { resolveTarget } from '../target.ts'
import type { Target } from '../target.ts'
import { listBackupsCommand, prepareCheck, verifyBackupCommand } from './backup-files.ts'

const STDOUT = '-'
const SELF_EXPLAINING_CODES = [
  'EtcdUnreachable', 'EndpointsDisagree', 'SnapshotFailed', 'InsufficientDiskSpace', 'VerificationFailed',
  'DataDiverged', 'DataCorrupt', 'FileModeIgnored'
] as const
/** The subcommands of similar tools. An operator who types one expects no file of that name, with the CA keys. */
const GUESSED_COMMANDS = ['ls', 'show', 'status', 'info', 'check', 'create', 'save', 'restore', 'delete', 'prune']

interface BackupFlags extends ClusterFlags, JsonFlag {
  /** False with --no-compare. */
  readonly compare: boolean
  readonly allowInsecureMode?: true
}

type BackupReport = Pick<SourceState['manifest'], 'createdAt' | 'node' | 'clusterId' | 'revision' | 'etcdVersion'> & {
  readonly path: string
  readonly sizeBytes: number
  readonly warnings: readonly BackupWarning[]
}

/** Creates the `lockkeeper backup` command. */
export function backupCommand (): Command {
  const command = new ActionCommand('backup', { dropPrivileges: 'in-action' })
    .summary('save the cluster\'s data, CAs and settings to a file, or list and verify backups')
    .description('Writes a snapshot of the local member, the CAs and the cluster settings to a .tar.gz file with ' +
      'mode 0600. The file appears, or is replaced, only after it has been checked. Works without quorum. ' +
      'The file grants full access to the cluster, so store it securely, on another host.')
    .usage('[options] <file>')
    .argument('<file>', 'the archive to write, or - for stdout')
    .option('--no-compare', 'skip the comparison with the other voters, and save the data even if it has diverged')
    .option('--allow-insecure-mode', 'write the file even if its file system lets other users read it')
    .addOption(jsonOption())
    .addCommand(listBackupsCommand())
    .addCommand(verifyBackupCommand())
    .helpCommand(true)
    .hook('preSubcommand', passOptionsOn)
    .addHelpText('after', `
Examples:
  lockkeeper backup /root/etcd-$(date +%F).tar.gz
  lockkeeper backup - | age --recipients-file recipients > backup.age
  lockkeeper backup list
  age --decrypt --identity key backup.age | lockkeeper backup verify -
`)
  return withOptions(command, clusterOptions()).action(async (file: string, flags: BackupFlags) => {
    const path = file === STDOUT ? file : resolve(file)
    await checkDestination(file)
    const interrupt = new AbortController()
    onInterrupt(() => { interrupt.abort() }, { once: true })
    const onProgress = reportPercent(message => process.stderr.write(`${message}\n`))
    const report = await createBackup(path, flags, { signal: interrupt.signal, compare: flags.compare, onProgress })
      .catch((error: unknown) => { throw explainFailure(error, path, interrupt.signal) })
    for (const { message } of report.warnings) process.stderr.write(`warning: ${message}\n`)
    const output = file === STDOUT ? process.stderr : process.stdout
    output.write(`${formatOutput(report, flags.json === true, formatBackupReport)}\n`)
  })
}

/** commander gives an option to the parent if both commands have it, wherever it stands on the command line. */
function passOptionsOn (parent: Command, subcommand: Command): void {
  for (const option of parent.options) {
    const name = option.attributeName()
    if (parent.getOptionValueSource(name) !== 'cli') continue
    if (!subcommand.options.some(({ long }) => long === option.long)) {
      throw new UsageError(`\`backup ${subcommand.name()}\` has no option --${option.name()}`,
        { hint: `To save a backup in a file of that name, write ./${subcommand.name()}` })
    }
    subcommand.setOptionValueWithSource(name, parent.getOptionValue(name), 'cli')
  }
}

/** Recognizes swapped, missing and doubled letters. */
function isTypoOf (word: string, command: string): boolean {
  return Math.abs(word.length - command.length) <= 1 && Array.from(word).every(letter => command.includes(letter))
}

async function checkDestination (file: string): Promise<void> {
  if (GUESSED_COMMANDS.includes(file) || isTypoOf(file, 'list') || isTypoOf(file, 'verify')) {
    throw new UsageError(`unknown command \`backup ${file}\`. The subcommands are \`list\` and \`verify\``,
      { hint: `To save a backup in a file of that name, write ./${file}` })
  }
  if (file === STDOUT) {
    if (process.stdout.isTTY) {
      throw new UsageError('cannot back up to stdout: it is a terminal', { hint: 'Pipe it to a program' })
    }
    return
  }
  // The rename would replace a device such as /dev/null, or a link such as /dev/stdout.
  const existing = await lstat(file).catch(() => undefined)
  if (!file.endsWith('/') && existing?.isFile() !== false) return
  const kind = file.endsWith('/') || existing?.isDirectory() === true ? 'a directory' : 'not a regular file'
  throw new UsageError(`cannot back up to ${file}: it is ${kind}`, { hint: 'Specify a file name, or - for stdout' })
}

/**
 * Checks that only its owner can use a new file. FAT and SMB, among others, take the mode from the mount's options.
 * @returns a warning if others can, and that is allowed
 * @throws LockkeeperError with the code `FileModeIgnored` if it is not
 */
async function checkFileMode (file: FileHandle, isAllowed: boolean): Promise<BackupWarning[]> {
  const mode = (await file.stat()).mode & 0o777
  if ((mode & 0o077) === 0) return []
  const code = 'FileModeIgnored'
  const cause = `its file system gives it the mode 0${mode.toString(8)} instead of 0600`
  if (isAllowed) return [{ code, message: `the backup is open to other users, because ${cause}` }]
  throw new LockkeeperError(`${cause}, which would expose the data and the CA keys to other users`,
    { code, hint: 'Use another file system, or add --allow-insecure-mode' })
}

async function createBackup (path: string, flags: BackupFlags, options: BackupOptions): Promise<BackupReport> {
  const target = await resolveTarget(flags, { keepsRoot: true })
  // The invoking user creates, checks and renames the file. The rest runs as the owner of the member's state.
  const withSource = async (write: (source: BackupSource) => Promise<SourceState>): Promise<SourceState> =>
    target.asOwner(async () => {
      await rejectK0s(target)
      return withClusterAccess(target, async ({ node, ...access }) =>
        write({ ...access, memberDir: node?.memberDir, savedSettings: node?.savedSettings }))
    })
  let sizeBytes = 0
  // Node never closes process.stdout, so a pipeline could not wait for it to finish.
  const stdout = new Writable({
    write (chunk: Buffer, _encoding, done) {
      sizeBytes += chunk.length
      process.stdout.write(chunk, done)
    }
  })
  const beforeSnapshot = async (state: SourceState): Promise<void> => {
    if (existsSync(path)) requireReplaceable(state)
  }
  const check = await prepareCheck(options.signal)
  const fileWarnings: BackupWarning[] = []
  const writeFile = async (file: FileHandle): Promise<[SourceState, BackupWarning[]]> => {
    fileWarnings.push(...await checkFileMode(file, flags.allowInsecureMode === true))
    return withDatabaseCheck({ ...check, displaces: existsSync(path) }, async copy =>
      withSource(async source => writeBackup(file, source, { ...options, beforeSnapshot, copy })))
  }
  const writeStdout = async (): Promise<[SourceState, BackupWarning[]]> =>
    withDatabaseCheck(check, async copy =>
      withSource(async source => streamBackup(stdout, source, { ...options, copy })))
  const saving = path === STDOUT ? writeStdout() : durable.streamFile(path, writeFile)
  const [state, checkWarnings] = await saving.catch(async (cause: unknown) => {
    const error = blameMember(cause)
    if (hasErrorCode(error, 'DataCorrupt')) await reportToDoctor(target, error)
    throw error
  })
  const event = { actor: describeInvoker(), action: 'backup', subject: path === STDOUT ? 'stdout' : path } as const
  await target.asOwner(async () => recordEvents(target, [event]))
  if (path !== STDOUT) sizeBytes = (await lstat(path)).size
  const { createdAt, node, clusterId, revision, etcdVersion } = state.manifest
  const warnings = [...checkWarnings, ...listBackupWarnings(state, options), ...fileWarnings]
  return { path, sizeBytes, createdAt, node, clusterId, revision, etcdVersion, warnings }
}

async function reportToDoctor ({ explicitAccess, node, asOwner }: Target, error: unknown): Promise<void> {
  const memberDir = node?.memberDir
  if (explicitAccess !== undefined || memberDir === undefined) return
  await asOwner(async () => recordFailure(memberDir, errorMessage(error)))
}

async function rejectK0s ({ explicitAccess, node }: Target): Promise<void> {
  if (explicitAccess !== undefined) return
  if ((node === undefined ? await readK0sUnit() : node.server?.k0s) === undefined) return
  throw new UsageError('cannot back up a k0s cluster: k0s owns its etcd and its CAs',
    { hint: 'Run `k0s backup`, which includes everything that Lockkeeper needs' })
}

function listBackupWarnings (
  { manifest, cas, hasQuorum, hasCorruptAlarm, consistency }: SourceState, { compare }: BackupOptions
): BackupWarning[] {
  const warnings: BackupWarning[] = []
  const warn = (code: string, message: string): void => { warnings.push({ code, message }) }
  if (!hasQuorum) warn('NoQuorum', 'the member has no quorum or timed out, so the backup may lack recent writes')
  if (hasCorruptAlarm) {
    warn('CorruptAlarm', 'etcd has a CORRUPT alarm, so the data may be inconsistent. Keep older backups')
  }
  if (consistency === 'diverged') {
    warn('DataDiverged', 'the members\' data differs, and this may be the damaged version. Keep older backups, and ' +
    'run `lockkeeper doctor --compare-data`')
  }
  if (consistency === 'not-compared' && compare && hasQuorum) {
    warn('NotCompared', 'the data was not compared with the other members\'. Run `lockkeeper doctor --compare-data`')
  }
  return [...warnings, ...listContentWarnings(manifest, cas)]
}

/** Rewords file errors, which name the temporary file, and for which the general hints about --data-dir are wrong. */
function explainFailure (error: unknown, path: string, signal: AbortSignal): unknown {
  const name = path === STDOUT ? 'stdout' : path
  const failure = (reason: unknown): Error => new LockkeeperError(wrapError(`cannot back up to ${name}`, reason))
  if (signal.aborted) return failure('interrupted')
  if (hasErrorCode(error, 'EPIPE')) return failure('the reader closed the pipe')
  if (hasErrorCode(error, 'BackupInvalid')) return failure('etcd\'s snapshot does not match its checksum. Try again')
  if (hasErrorCode(error, 'ENOSPC', 'EDQUOT')) return failure('the disk is full. Free up space, or use another disk')
  if (hasErrorCode(error, ...SELF_EXPLAINING_CODES)) return failure(error)
  if ((error as NodeJS.ErrnoException).path?.startsWith(`${path}.`) !== true) return error
  const reason = hasErrorCode(error, 'ENOENT') ? 'does not exist' : `is not writable (${errorMessage(error)})`
  return new UsageError(`cannot back up to ${path}: ${dirname(path)} ${reason}`, { hint: 'Use another directory' })
}

function formatBackupReport ({ path, sizeBytes, node, revision, warnings }: BackupReport): string {
  const saved = warnings.some(({ code }) => code === CHECKSUMS_ONLY) ? 'Saved' : 'Saved and checked'
  const outcome = path === STDOUT ? 'Wrote the backup to stdout' : `${saved} ${path}`
  return `${outcome} (${formatSize(sizeBytes)}, revision ${revision}, from ${node}).`
}
