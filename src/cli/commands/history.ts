import type { Command } from 'commander'
import { readHistory, reportEvent } from '../../api/status/history.ts'
import { clusterOptions } from '../../config/options.ts'
import { rejectValue } from '../../config/parse.ts'
import { parseDuration } from '../../lib/duration.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { parseTimestamp } from '../../lib/timestamp.ts'
import { withClusterAccess } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { formatColumns } from '../output/columns.ts'
import { printResult } from '../output/result.ts'
import type { TargetedFlags } from '../target.ts'

const DATE_AND_TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:\d\d)?))?$/

interface HistoryFlags extends TargetedFlags, JsonFlag {
  /** In milliseconds since the epoch. */
  readonly since?: number
}

/** Creates the `lockkeeper history` command. */
export function historyCommand (): Command {
  const command = new ActionCommand('history', { dropPrivileges: 'for-target' })
    .summary('show who changed the cluster, and when')
    .description('Shows the newest 100 events of each kind, oldest first, in this host\'s time zone. Works without ' +
      'quorum. It is no audit log, because any etcd client can change it.')
    .option('--since <time>', 'only the events since a time, such as "2027-01-09 02:00", or of the last 12h or 7d',
      parseSince)
    .addOption(jsonOption())
  return withOptions(command, clusterOptions()).action(showHistory)
}

function parseSince (text: string): number {
  const age = parseDuration(text)
  if (age.ok) return Date.now() - age.ms
  // A date without a time would be parsed as UTC.
  const [, date = '', time = '00:00'] = DATE_AND_TIME.exec(text) ?? []
  // Date.parse takes February 30 for a day in March.
  const dayMs = parseTimestamp(date)
  const isRealDay = dayMs !== undefined && new Date(dayMs).toISOString().startsWith(date)
  return parseTimestamp(isRealDay ? `${date}T${time}` : undefined) ??
    rejectValue('Expected a duration such as 12h, or a time such as 2027-01-09, "2027-01-09 02:00" or RFC 3339.')
}

async function showHistory (flags: HistoryFlags): Promise<void> {
  const read = await withClusterAccess(flags.target, async ({ deps: { membership, store } }) => {
    const list = await membership.readLocal({ timeoutMs: COMMAND_TIMEOUT_MS })
    return list.ok ? readHistory(store, list.value.members) : list
  })
  if (!read.ok) {
    throw new LockkeeperError(`cannot read the history: ${read.failure.message}`,
      { hint: 'Run this command on a node whose member is running, or run `lockkeeper doctor`' })
  }
  const { since = -Infinity } = flags
  printResult({ events: read.value.filter(({ at }) => Date.parse(at) >= since).map(reportEvent) }, flags, report => {
    const rows = report.events.toReversed().map(({ at, actor, message }) => [formatLocalTime(at), actor, message])
    return rows.length === 0 ? 'No events found.' : formatColumns([['TIME', 'WHO', 'WHAT'], ...rows])
  })
}

/** The journal shows local time too. */
function formatLocalTime (at: string): string {
  const date = new Date(at)
  const twoDigits = (...parts: readonly number[]): string[] => parts.map(part => String(part).padStart(2, '0'))
  const day = twoDigits(date.getFullYear(), date.getMonth() + 1, date.getDate()).join('-')
  return `${day} ${twoDigits(date.getHours(), date.getMinutes(), date.getSeconds()).join(':')}`
}
