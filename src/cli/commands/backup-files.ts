/** The subcommands of `lockkeeper backup` that read existing backups. Neither needs a cluster. */
import { resolve } from 'node:path'
import type { Command } from 'commander'
import { CHECKSUMS_ONLY, chooseScratchDir } from '../../cluster/backup/check.ts'
import { readBackupDirectory, sortNewestFirst } from '../../cluster/backup/list.ts'
import type { ListedBackup } from '../../cluster/backup/list.ts'
import { BACKUP_DIR } from '../../cluster/backup/schedule.ts'
import type { BackupSummary } from '../../cluster/backup/summary.ts'
import { describePath } from '../../cluster/restore/formats.ts'
import type { VerifiedBackup, VerifyOptions } from '../../cluster/restore/verify.ts'
import { dataDirOption } from '../../config/options.ts'
import { formatExpiry } from '../../lib/duration.ts'
import { errorMessage, hasErrorCode, LockkeeperError, UsageError } from '../../lib/errors.ts'
import { reportPercent } from '../../lib/progress.ts'
import { onInterrupt } from '../../lib/signals.ts'
import { formatSize } from '../../lib/size.ts'
import { findHostEtcdutl } from '../../member/etcd/etcdutl.ts'
import { readInventory } from '../../member/state/inventory.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { readInstalledPath } from '../../platforms/systemd/service-config.ts'
import { ActionCommand } from '../command.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { formatColumns } from '../output/columns.ts'
import { printErrorEvent } from '../output/progress.ts'
import { printResult } from '../output/result.ts'
import { printWarning } from '../output/warnings.ts'

const HEADINGS = ['CREATED', 'CLUSTER', 'REVISION', 'SIZE', 'CAS EXPIRE']
const MAX_OMITTED_NAMES = 10

interface ListFlags extends JsonFlag {
  readonly dataDir: string
}

const NONE_SCHEDULED = 'This node has no scheduled backup. To list other backups, name their directory.'

/** Creates the `backup list` subcommand. */
export function listBackupsCommand (): Command {
  const command = new ActionCommand('list', { dropPrivileges: 'in-action', checksVolume: true })
    .summary('list this node\'s scheduled backups, or the backups in a directory')
    .description('Lists backups, newest first, with the earlier expiry of their two CAs. It reads only the start of ' +
      'each file. To check a whole one, use `lockkeeper backup verify`.')
    .argument('[dir]', 'the directory to list (default: that of the scheduled backups)')
    .addOption(jsonOption())
  return withOptions(command, [dataDirOption()]).action(async (directory: string | undefined, flags: ListFlags) => {
    const found = directory === undefined ? await listScheduled(flags.dataDir) : await listDirectory(resolve(directory))
    const backups = sortNewestFirst(found)
    for (const { path, error } of backups) if (error !== undefined) printWarning(`${path}: ${error}`)
    const noneFound = directory === undefined ? NONE_SCHEDULED : 'No backups found.'
    printResult(backups, flags, listed => listed.length === 0 ? noneFound : formatList(listed))
  })
}

async function listScheduled (dataDir: string): Promise<ListedBackup[]> {
  const { entries } = await readInventory(dataDir)
  if (entries.length === 0) {
    throw new UsageError(`cannot list the scheduled backups: ${dataDir} has no member`,
      { code: 'MemberNotFound', hint: 'Run this as the node\'s user or as root, or name a directory of backups' })
  }
  const lists: ListedBackup[][] = []
  for (const { memberDir } of entries) {
    lists.push(await asMemberOwner(memberDir, async () => listDirectory(memberDir.join(BACKUP_DIR), true)))
  }
  return lists.flat()
}

async function listDirectory (directory: string, mayBeMissing = false): Promise<ListedBackup[]> {
  const omitted: string[] = []
  const backups = await readBackupDirectory(directory, name => omitted.push(name)).catch((cause: unknown) => {
    if (mayBeMissing && hasErrorCode(cause, 'ENOENT')) return []
    const hint = hasErrorCode(cause, 'ENOTDIR') ? 'For one file, use `lockkeeper backup verify`' : undefined
    throw new UsageError(`cannot list the backups in ${directory}: ${errorMessage(cause)}`,
      { code: 'FileUnreadable', cause, hint })
  })
  if (omitted.length > 0) printWarning(describeOmitted(directory, omitted))
  return backups
}

function describeOmitted (directory: string, names: readonly string[]): string {
  const more = names.length > MAX_OMITTED_NAMES ? ` and ${names.length - MAX_OMITTED_NAMES} more` : ''
  return `not listed, because they cannot be read as archives from \`lockkeeper backup\`: ` +
    `${names.toSorted().slice(0, MAX_OMITTED_NAMES).join(', ')}${more} in ${directory}. To check one, use ` +
    '`lockkeeper backup verify`'
}

/** Finds what the check of a database needs, where a restore would look for it. */
export async function prepareCheck (signal: AbortSignal): Promise<VerifyOptions> {
  // This user may be unable to read the config file.
  const installedEtcd = await readInstalledPath('member', 'etcd-binary').catch(() => undefined)
  return { installedEtcd, etcdutl: await findHostEtcdutl(installedEtcd), signal, scratchDir: chooseScratchDir() }
}

/** Creates the `backup verify` subcommand. */
export function verifyBackupCommand (): Command {
  return new ActionCommand('verify', { dropPrivileges: 'never', checksVolume: true })
    .summary('check that a backup is complete and undamaged')
    .description('Reads a whole backup, and checks its checksums, its CAs and, with etcdutl, its database. It then ' +
      'starts a private etcd on a temporary copy. Exits with status 2 if the backup is damaged or unreadable.')
    .argument('<file>', 'a file from `lockkeeper backup` or `etcdctl snapshot save`, or - for stdin')
    .addOption(jsonOption())
    .action(async (file: string, flags: JsonFlag) => {
      const { verifyBackup } = await import('../../cluster/restore/verify.ts')
      const progress = reportPercent(message => process.stderr.write(`${message}\n`))
      const onProgress = (bytes: number, totalBytes: number): void => { progress('verifying', bytes, totalBytes) }
      // The temporary copy has to be deleted.
      const interrupt = new AbortController()
      const reason = new LockkeeperError('interrupted', { code: 'Interrupted' })
      onInterrupt(() => { interrupt.abort(reason) }, { once: true })
      const options = { ...await prepareCheck(interrupt.signal), onProgress }
      const backup = await verifyBackup(file === '-' ? file : resolve(file), options).catch((error: unknown) => {
        if (flags.json === true) printErrorEvent(process.stdout, error)
        throw error
      })
      for (const { message } of backup.warnings) printWarning(message)
      printResult(backup, flags, formatVerified)
    })
}

function formatList (backups: readonly BackupSummary[]): string {
  return formatColumns([[...HEADINGS, 'FILE'], ...backups.map(backup => [...toCells(backup), backup.path])])
}

function formatVerified (backup: VerifiedBackup): string {
  const outcome = backup.warnings.some(({ code }) => code === CHECKSUMS_ONLY) ? 'The checksums match in' : 'Verified'
  return `${formatColumns([HEADINGS, toCells(backup)])}${outcome} ${describePath(backup.path)}.`
}

function toCells (backup: BackupSummary): string[] {
  const { createdAt, clusterId, revision, sizeBytes } = backup
  const created = createdAt?.replace(/\.\d+Z$/, 'Z')
  return [created, clusterId, revision, formatSize(sizeBytes), formatCaExpiry(backup)].map(cell => cell ?? '-')
}

function formatCaExpiry ({ etcdCaExpiresAt, clusterCaExpiresAt }: BackupSummary): string | undefined {
  const [earliest] = [etcdCaExpiresAt, clusterCaExpiresAt].filter(time => time !== null).sort()
  if (earliest === undefined) return undefined
  return formatExpiry(earliest) + (Date.parse(earliest) <= Date.now() ? ' (expired)' : '')
}
