/** Reports an etcd that is running out of file descriptors. */
import { formatMember } from '../../admission/rules/quorum.ts'
import type { ClusterView, FileDescriptors } from '../../admission/rules/types.ts'
import { FINDINGS } from './finding-table.ts'
import { createFinding } from './findings.ts'
import type { Finding } from './findings.ts'

/** A client port accepts this many connections fewer than the limit (`reservedInternalFDNum`, etcd 3.6.17). */
const RESERVED_DESCRIPTORS = 150
/** etcd logs a warning at the same fraction, but of the whole limit. */
const USAGE_THRESHOLD = 0.8

/** Reports the members whose metrics show that few file descriptors are left. */
export function diagnoseMemberDescriptors ({ members }: Pick<ClusterView, 'members'>): Finding[] {
  return members.flatMap(member => diagnoseDescriptors(formatMember(member), member.descriptors))
}

/**
 * Reports an etcd that is close to the number of connections at which it stops accepting clients.
 * @param label names the member or the process at the start of a sentence
 */
export function diagnoseDescriptors (label: string, descriptors: FileDescriptors | undefined): Finding[] {
  if (descriptors === undefined) return []
  const { open, limit } = descriptors
  const maxConnections = Math.max(0, limit - RESERVED_DESCRIPTORS)
  if (open < maxConnections * USAGE_THRESHOLD) return []
  return [createFinding(
    'FileDescriptorsLow',
    `${label} has ${open} file descriptors open, and a limit of ${limit}. At ${maxConnections} connections, it ` +
    'serves no new client.',
    FINDINGS.FileDescriptorsLow.remediation,
    open < maxConnections ? 'warning' : 'error'
  )]
}
