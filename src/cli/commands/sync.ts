import type { Command } from 'commander'
import { backUpIfDue } from '../../cluster/backup/schedule.ts'
import { memberOptions } from '../../config/options.ts'
import type { JoinFlags } from '../../config/options.ts'
import { formatExpiry } from '../../lib/duration.ts'
import { errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { onInterrupt } from '../../lib/signals.ts'
import type { Platform } from '../../member/platform.ts'
import { syncMember, syncPeriodically } from '../../member/sync/sync.ts'
import { ActionCommand } from '../command.ts'
import { selectMemberDir } from '../member-dir.ts'
import { withOptions } from '../options.ts'
import { choosePlatform } from '../platform.ts'

interface SyncFlags extends Pick<JoinFlags, 'name' | 'dataDir'> {
  readonly backup?: true
  readonly quiet?: true
}

const NO_LOGIN_WARNING = 'this member has no login to etcd, so it keeps the cluster settings and the server list ' +
  'from its join. See "Authentication" in docs/existing-etcd.md'

/** Creates the `sync` subcommand. */
export function syncCommand (): Command {
  const command = new ActionCommand('sync', { dropPrivileges: 'in-action' })
    .summary('renew the local member\'s certificate if it is due, and fetch the cluster settings')
    .description('Renews the local member\'s certificate if it is due, and updates its copy of the cluster settings ' +
      'and the server list. Never restarts etcd. lockkeeper-sync.service and `lockkeeper join` do this automatically.')
    .option('--backup', 'also take the scheduled local backup if it is due')
    .option('-q, --quiet', 'report only a failed renewal or backup')
  return withOptions(command, memberOptions()).action(async (flags: SyncFlags) => {
    const platform = choosePlatform(await selectMemberDir(flags))
    const { node, etcdError, lacksLogin, renewalError, certificate } = await syncMember(platform)
    // A failed renewal does not prevent the backup, and a failed backup does not hide a failed renewal.
    const backupError = flags.backup && await backUpWhileSyncing(platform, flags).then(() => undefined, errorMessage)
    const errors = [renewalError, backupError].filter(error => error !== undefined)
    if (errors.length > 0) throw new LockkeeperError(errors.join('\n'))
    if (flags.quiet === true) return
    const status = certificate === undefined
      ? 'is not managed by Lockkeeper'
      : `is valid until ${formatExpiry(new Date(certificate.notAfterMs).toISOString())}`
    process.stdout.write(`The certificate of ${sanitize(node)} ${status}.\n`)
    if (lacksLogin) process.stderr.write(`warning: ${NO_LOGIN_WARNING}\n`)
    else if (etcdError !== undefined) throw new LockkeeperError(`cannot fetch the cluster settings: ${etcdError}`)
  })
}

async function backUpWhileSyncing (platform: Platform, { quiet }: SyncFlags): Promise<void> {
  const done = new AbortController()
  onInterrupt(() => { done.abort() }, { once: true })
  let syncing: Promise<void> | undefined
  try {
    // A damaged config file must not prevent the backup.
    const installedEtcd = await platform.services?.readEtcdPath().catch(() => undefined)
    // lockkeeper-sync.service waits for this command, so the command must keep renewing during a long backup.
    const path = await backUpIfDue(platform.memberDir, done.signal, () => {
      syncing = syncPeriodically({ platform, onEvent: () => undefined }, done.signal)
    }, installedEtcd)
    if (path !== undefined && quiet !== true) process.stdout.write(`Saved the backup ${sanitize(path)}.\n`)
  } finally {
    done.abort()
    await syncing
  }
}
