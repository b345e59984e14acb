/** Reports the member that is in maintenance. */
import { formatMember, isInMaintenance } from '../../admission/rules/quorum.ts'
import type { ClusterView, Maintenance } from '../../admission/rules/types.ts'
import { hexId } from '../../lib/etcd.ts'
import { parseTimestamp } from '../../lib/timestamp.ts'
import type { MaintenanceStatus } from '../schemas/schemas.ts'
import { createFinding } from './findings.ts'
import type { Finding } from './findings.ts'

/** A reboot takes minutes, so a turn that has lasted this long may have been forgotten. */
const OVERDUE_AFTER_MS = 3_600_000

/** Returns the public fields of a turn. */
export function reportMaintenance ({ user, reason, since, isRestart = false }: Maintenance): MaintenanceStatus {
  return { user, reason, since, restart: isRestart }
}

/** Formats a turn to follow the words "in maintenance" or "restarting". */
export function formatMaintenance ({ user, reason, since }: Omit<MaintenanceStatus, 'restart'>): string {
  return `since ${since.replace(/\.\d+Z$/, 'Z')}, by ${user}: ${reason}`
}

/** Reports the member in maintenance. That takes the place of any finding that it is down. A restart is routine. */
export function diagnoseMaintenance (view: ClusterView, nowMs: number): Finding[] {
  const { maintenance } = view
  const member = view.members.find(candidate => isInMaintenance(view, candidate))
  if (maintenance === undefined || member === undefined || maintenance.isRestart === true) return []
  const label = formatMember(member)
  const endCommand = `\`lockkeeper maintenance end ${hexId(member.id)}\``
  const remediation = member.ready
    ? `Once the work on its host is done, run ${endCommand}.`
    : `Once the member is running again, run ${endCommand}. If it is permanently lost, run ` +
      `\`lockkeeper member remove ${hexId(member.id)}\`.`
  const isOverdue = nowMs - (parseTimestamp(maintenance.since) ?? -Infinity) >= OVERDUE_AFTER_MS
  if (!isOverdue) {
    const message = `${label} is in maintenance, and counts as down until that ends.`
    return [createFinding('MemberInMaintenance', message, remediation)]
  }
  const message = `${label} has been in maintenance for over an hour, by ${maintenance.user}: ${maintenance.reason}.`
  return [createFinding('MaintenanceOverdue', message, remediation)]
}
