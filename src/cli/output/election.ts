/** Shows the election on a host that is waiting for its cluster. */
import { REPORT_INTERVAL_MS } from '../../cluster/bootstrap/election/report.ts'
import type { ElectionReport } from '../../cluster/bootstrap/election/report.ts'
import { formatBlock } from '../../lib/message.ts'
import { formatColumns } from './columns.ts'

/** Allows for slow polls and a slow disk. */
const MAX_REPORT_AGE_MS = 3 * REPORT_INTERVAL_MS

interface ElectionStatus extends ElectionReport {
  /** False if the command that wrote the report has stopped renewing it. */
  readonly active: boolean
}

/** Adds whether a report is current. */
export function toElectionStatus (report: ElectionReport, nowMs: number): ElectionStatus {
  return { ...report, active: Math.abs(nowMs - Date.parse(report.polledAt)) <= MAX_REPORT_AGE_MS }
}

/** Formats the terms of an election, its hosts and their promises, and what this host waits for. */
export function formatElection ({ active, polledAt, deadline, expect, hosts, message }: ElectionStatus): string {
  const rows = hosts.map(({ node, address = '-', role, promise = '-' }) => [node, address, role, promise])
  return [
    active
      ? `This host has no member yet, and is in a group of ${expect} (--bootstrap-expect).`
      : `This host has not polled its group since ${polledAt}. To continue, repeat its --bootstrap-expect command.`,
    `Deadline for creating a cluster: ${deadline ?? 'none is set'}`,
    '',
    formatColumns([['HOST', 'ADDRESS', 'ROLE', 'PROMISED'], ...rows]),
    formatBlock({ ...message, summary: `${active ? 'State' : 'Last state'}: ${message.summary}` })
  ].join('\n')
}
