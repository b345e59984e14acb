/** Reports the databases that are close to their quota. The alert in alerts.yml applies the same rule. */
import { formatMember } from '../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../admission/rules/types.ts'
import { formatSize } from '../lib/size.ts'
import { createFinding } from './findings.ts'
import type { Finding } from './findings.ts'

/** The fraction of the quota at which a database is reported as almost full. */
const QUOTA_USAGE_THRESHOLD = 0.8

const DEFRAG_HINT = 'Run `lockkeeper defrag`. The cluster rejects writes once a database reaches its quota.'
const MAKE_ROOM_HINT = 'Delete any keys that you do not need, and discard the history with `lockkeeper defrag ' +
  '--compact`. Otherwise raise the quota, at which the cluster rejects writes. See "The database is full" in ' +
  'docs/runbooks.md.'

/** Reports each database that is almost full, and whether defragmenting it would end that. */
export function diagnoseDatabases ({ members }: Pick<ClusterView, 'members'>): Finding[] {
  return members.flatMap(diagnoseDatabase)
}

function diagnoseDatabase (member: ObservedMember): Finding[] {
  if (member.status === undefined) return []
  const { dbSizeBytes, dbSizeInUseBytes, quotaBytes = Infinity } = member.status
  const thresholdBytes = quotaBytes * QUOTA_USAGE_THRESHOLD
  if (dbSizeBytes < thresholdBytes) return []
  const percent = Math.floor(100 * dbSizeBytes / quotaBytes)
  const usage = `The database of ${formatMember(member)} takes ${formatSize(dbSizeBytes)}, which is ${percent}% of ` +
    `its quota of ${formatSize(quotaBytes)}.`
  if (dbSizeInUseBytes === undefined) return [createFinding('QuotaAlmostFull', usage, DEFRAG_HINT)]
  const inUse = formatSize(dbSizeInUseBytes)
  if (dbSizeInUseBytes < thresholdBytes) {
    return [createFinding('QuotaAlmostFull', `${usage} Defragmenting would shrink it to about ${inUse}.`, DEFRAG_HINT)]
  }
  const message = `${usage} Defragmenting alone would not help, because ${inUse} is in use.`
  return [createFinding('QuotaAlmostFull', message, MAKE_ROOM_HINT)]
}
