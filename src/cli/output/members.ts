import type { MemberSummary } from '../../api/schemas/schemas.ts'
import { formatExpiry } from '../../lib/duration.ts'
import { formatSize } from '../../lib/size.ts'
import { formatColumns } from './columns.ts'

/** Formats the member table that `status` and `member list` print. */
export function formatMemberTable (members: readonly MemberSummary[]): string {
  const header = ['NAME', 'ROLE', 'HEALTH', 'VERSION', 'DB SIZE', 'RAFT LAG', 'CERT EXPIRY', 'ID', 'PEER URL']
  const rows = members.map(({ name, role, leader, health, version, dbSize, raftLag, id, peerURLs, ...member }) => [
    name === '' ? '-' : name,
    leader ? 'leader' : role,
    health,
    version ?? '-',
    dbSize === null ? '-' : formatSize(dbSize),
    raftLag === null ? '-' : String(raftLag),
    member.certificateExpiresAt === null ? '-' : formatExpiry(member.certificateExpiresAt),
    id,
    peerURLs.join(',')
  ])
  return formatColumns([header, ...rows])
}
