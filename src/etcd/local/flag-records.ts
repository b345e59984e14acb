/** Records the access flags that a local member does not expose, so that every server can give them to joiners. */
import { isDeepStrictEqual } from 'node:util'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { readFlagReports, reportFlags } from '../../admission/state/stored-settings.ts'
import { hexId, isPending } from '../../lib/etcd.ts'
import type { EtcdResult, Store } from '../../lib/etcd.ts'
import type { ClientCredentials } from '../../pki/tls.ts'
import { ACCESS_FLAGS } from '../access-flags.ts'
import type { AccessFlags } from '../access-flags.ts'
import { RECORDED_AT_FIELD } from '../flag-sources.ts'
import { observeAccess } from '../probe/access.ts'
import type { LocalMembers } from './processes.ts'

interface FlagRecord {
  readonly member: ObservedMember
  /** Includes {@link RECORDED_AT_FIELD}. */
  readonly flags: AccessFlags
}

/** Returns a record for each local voter, unless a server on another host would already read the same flags. */
export async function listMissingRecords (
  view: ClusterView, local: LocalMembers, store: Store, credentials: ClientCredentials
): Promise<FlagRecord[]> {
  const records: FlagRecord[] = []
  for (const member of view.members) {
    const running = local.get(member.id)
    if (running === undefined || isPending(member)) continue
    const { accessFlags, readAt } = running
    const known = (await observeAccess([member], store, credentials)).flagsById.get(member.id)
    const isKnown = known?.isCurrent === true && isDeepStrictEqual(known.flags, accessFlags)
    if (!isKnown) records.push({ member, flags: { ...accessFlags, [RECORDED_AT_FIELD]: readAt } })
  }
  return records
}

/** Replaces the access flags in a member's flag report, so that one that has become unknown is dropped. Idempotent. */
export async function storeRecord (
  store: Store, { members }: ClusterView, { member, flags }: FlagRecord
): Promise<EtcdResult<unknown>> {
  const memberId = hexId(member.id)
  const reports = await readFlagReports(store, [memberId])
  if (!reports.ok) return reports
  const otherFlags = Object.entries(reports.value.get(memberId) ?? {}).filter(([name]) => !ACCESS_FLAGS.has(name))
  const report = { ...Object.fromEntries(otherFlags), ...flags }
  return reportFlags(store, memberId, report, members.map(({ id }) => hexId(id)))
}
