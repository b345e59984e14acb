import { hostname } from 'node:os'
import type { Command } from 'commander'
import { recordEvent } from '../../admission/state/history.ts'
import { createDefragmenter } from '../../cluster/defrag/defragmenter.ts'
import { defragmentCluster } from '../../cluster/defrag/run.ts'
import type { DefragReport } from '../../cluster/defrag/run.ts'
import { clusterOptions, defragTimeoutOption } from '../../config/options.ts'
import { formatDuration } from '../../lib/duration.ts'
import { LockkeeperError, RefusedError } from '../../lib/errors.ts'
import type { Store } from '../../lib/etcd.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { onInterrupt } from '../../lib/signals.ts'
import { formatSize } from '../../lib/size.ts'
import { deleteDefragCopy } from '../../member/storage/defrag-copies.ts'
import { withCluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { formatColumns } from '../output/columns.ts'
import { printResult } from '../output/result.ts'
import type { TargetedFlags } from '../target.ts'

const RUNBOOK = 'See "The database is full" in docs/runbooks.md'

/** Before 3.6.18, etcd does not sync the directory in which it replaces the database file. */
const FLUSH_HINT = 'Now run `sync` on the host of every member. ' +
  'Otherwise, a power failure can bring back the full database and the alarm.'

interface DefragFlags extends TargetedFlags, JsonFlag {
  readonly compact?: true
  readonly dryRun?: true
  /** In milliseconds. */
  readonly timeout: number
}

/** Creates the `defrag` command. */
export function defragCommand (): Command {
  const command = new ActionCommand('defrag', { dropPrivileges: 'for-target' })
    .summary('shrink the database of each member, and clear a NOSPACE alarm')
    .description('Defragments the voters one at a time, leader last, and stops if the cluster is degraded. Joiners ' +
      'wait meanwhile. Then clears a NOSPACE alarm if there is room. A member serves no requests while it is ' +
      'defragmented, so a cluster of one or two voters has an outage. On k0s, run it on each controller in turn.')
    .option('--compact', 'first discard all history; clients that watch or read an older revision must resync')
    .option('--dry-run', 'check the cluster and show the sizes, but change nothing')
    .addOption(jsonOption())
    .addOption(defragTimeoutOption())
    .addHelpText('after', `
Exit status: 0 on success, 1 if the run stopped or NOSPACE is still active, 2 for a usage error,
and 3 if nothing was changed because the cluster is unavailable, degraded or busy.
`)
  return withOptions(command, clusterOptions()).action(defrag)
}

async function defrag (flags: DefragFlags): Promise<void> {
  const onProgress = (message: string): void => { process.stderr.write(`${sanitize(message)}\n`) }
  const report = await withCluster(flags.target, async cluster => {
    const memberDir = cluster.node?.memberDir
    const interrupt = new AbortController()
    onInterrupt(() => {
      onProgress('stopping after the current step. Interrupt again to exit now and leave the join lock to expire')
      interrupt.abort()
    }, { once: true })
    const result = await defragmentCluster({ ...cluster, defragmenter: createDefragmenter(cluster.connection) }, {
      host: hostname(),
      compact: flags.compact === true,
      dryRun: flags.dryRun === true,
      timeoutMs: flags.timeout,
      signal: interrupt.signal,
      onProgress,
      deleteLocalCopy: memberDir && (async copy => deleteDefragCopy(memberDir.findEtcdDir(), copy))
    })
    await recordRun(cluster.deps.store, result)
    return result
  })
  printResult(report, flags, sanitized => formatDefragReport(sanitized, flags))
  if (report.error === undefined) return
  const { code, message } = report.error
  const hasStarted = report.members.length > 0
  const outcome = hasStarted ? 'is incomplete' : 'did not start'
  const text = `defragmentation ${outcome}: ${message}. ${suggestFix(report, flags)}`
  if (hasStarted || code === 'Interrupted') throw new LockkeeperError(text, { code })
  throw new RefusedError(text, { code })
}

/** Records a run that has changed something, even if it then stopped. */
async function recordRun (store: Store, { members, compactedRevision }: DefragReport): Promise<void> {
  const names = members.filter(({ outcome }) => outcome === 'defragmented').map(({ name }) => name)
  const reason = compactedRevision && `compacted up to revision ${compactedRevision}`
  if (names.length === 0 && reason === undefined) return
  const subject = names.join(', ') || 'no member'
  await recordEvent(store, { actor: describeInvoker(), action: 'defrag', subject, reason })
}

function suggestFix ({ error, alarm }: DefragReport, flags: DefragFlags): string {
  switch (error?.code) {
    case 'NoRoom':
      return flags.compact === true
        ? `Delete keys and repeat this command, or raise the quota. ${RUNBOOK}`
        : 'To discard the history as well, run `lockkeeper defrag --compact`. Watching clients may have to resync. ' +
          `If live data fills the database, delete keys or raise the quota. ${RUNBOOK}`
    case 'AlarmActive': return `Run \`lockkeeper defrag\` on the host of each of these members. ${RUNBOOK}`
    case 'LearnerFull': return `Stop the learner, then repeat this command. ${RUNBOOK}`
    case 'InsufficientDiskSpace': return 'Make room on that disk, then repeat this command'
    case 'NoAccess': return 'Pass the members\' advertised client URLs in --etcd-endpoints'
    case 'Timeout': return 'When `lockkeeper status` shows a healthy cluster, repeat this with a longer --timeout'
    case 'Interrupted':
    case 'LockLost':
    case 'MaintenanceInProgress':
    case 'Defragmenting': return 'It is safe to repeat this command'
    default: return 'Run `lockkeeper doctor`, fix the cause, and repeat this command' +
      (alarm === 'active' ? `. ${RUNBOOK}` : '')
  }
}

function formatDefragReport ({ members, alarm, error }: DefragReport, flags: DefragFlags): string {
  if (members.length === 0) return ''
  const size = (bytes?: number): string => bytes === undefined ? '-' : formatSize(bytes)
  const rows = members.map(member => [
    member.name, member.leader ? 'leader' : 'follower', member.outcome, size(member.sizeBeforeBytes),
    size(flags.dryRun === true ? member.inUseBeforeBytes : member.sizeAfterBytes), size(member.quotaBytes),
    member.durationMs === undefined ? '-' : formatDuration(member.durationMs)
  ])
  const sizeHeaders = flags.dryRun === true ? ['SIZE', 'IN USE'] : ['BEFORE', 'AFTER']
  const lines = [formatColumns([['NAME', 'ROLE', 'RESULT', ...sizeHeaders, 'QUOTA', 'TIME'], ...rows])]
  const skipped = members.filter(({ outcome }) => outcome === 'skipped')
  for (const { name, message = '' } of skipped) lines.push(`Cannot access ${name} from this host: ${message}.`)
  if (skipped.length > 0) {
    lines.push('Unless you already have, run `lockkeeper defrag` on the host of each skipped member, one at a time: ' +
      `${skipped.map(({ name }) => name).join(', then ')}.`)
  }
  if (alarm === 'cleared') lines.push('Cleared the NOSPACE alarm; etcd accepts writes again.', FLUSH_HINT)
  if (alarm === 'active' && error === undefined) lines.push('The NOSPACE alarm is active.')
  if (flags.dryRun === true) lines.push('Dry run: nothing was changed. IN USE includes history that is not compacted.')
  return lines.join('\n')
}
