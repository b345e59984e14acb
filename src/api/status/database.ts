/** Reports etcd's alarms, and the databases that are close to their quota. */
import { adviseOnFullDatabase, isAlmostFull } from '../../admission/rules/database.ts'
import { formatMember } from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { formatSize } from '../../lib/size.ts'
import { createFinding } from './findings.ts'
import type { Finding } from './findings.ts'

/** Only etcd's own corruption check raises this alarm. Lockkeeper does not enable that check, but kubeadm does. */
const CORRUPT_HINT = 'The data is inconsistent between members. Follow the etcd documentation on data corruption.'
const COMPACTION_HINT = 'etcd has never compacted its history, so also give it a short `auto-compaction-retention`.'
const RUNBOOK = 'To raise the quota instead, see "The database is full" in docs/runbooks.md.'

/** Reports each active alarm. */
export function diagnoseAlarms (view: ClusterView): Finding[] {
  return view.alarms.map(alarm => alarm === 'NOSPACE'
    ? createFinding('AlarmActive', 'etcd has an active NOSPACE alarm, and rejects writes.', formatRemediation(view))
    : createFinding('AlarmActive', `etcd has an active ${alarm} alarm.`, CORRUPT_HINT))
}

/** Reports each database that is almost full, with the same remediation as a NOSPACE alarm. */
export function diagnoseDatabases (view: ClusterView): Finding[] {
  return view.members.flatMap(member => describeUsage(member) ?? [])
    .map(message => createFinding('QuotaAlmostFull', message, formatRemediation(view)))
}

function formatRemediation (view: ClusterView): string {
  const isUncompacted = view.members.some(({ status }) => status?.hasCompacted === false)
  return [`${adviseOnFullDatabase(view)}.`, ...isUncompacted ? [COMPACTION_HINT] : [], RUNBOOK].join(' ')
}

function describeUsage (member: ObservedMember): string | undefined {
  const { status } = member
  if (status?.quotaBytes === undefined || !isAlmostFull(status.dbSizeBytes, status)) return undefined
  const { dbSizeBytes, dbSizeInUseBytes, quotaBytes } = status
  const percent = Math.floor(100 * dbSizeBytes / quotaBytes)
  const usage = `The database of ${formatMember(member)} takes ${formatSize(dbSizeBytes)}, which is ${percent}% of ` +
    `its quota of ${formatSize(quotaBytes)}.`
  if (dbSizeInUseBytes === undefined) return usage
  return `${usage} Its keys and their history take ${formatSize(dbSizeInUseBytes)}.`
}
