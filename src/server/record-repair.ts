/**
 * Writes back the join records that an etcd client has deleted. A record has the hash of its member's secret, without
 * which a member that lacks the CA keys cannot renew its certificate.
 */
import type { AdmissionDeps } from '../admission/ports.ts'
import type { JoinRecord, Roster } from '../admission/rules/types.ts'
import { RECORDS_PREFIX, updateRecord } from '../admission/state/records.ts'
import { followViews } from '../admission/view.ts'
import type { ViewFeed } from '../admission/view.ts'
import { hexId } from '../lib/etcd.ts'

/**
 * Decides whether etcd has lost a member's join record.
 * @param stored the record in etcd. After a deletion, a server may have begun a new one, which has no owner.
 * @param copy the record in this server's roster
 * @returns the record that should replace `stored`, if any
 */
export function recoverRecord (stored: JoinRecord | undefined, copy: JoinRecord | undefined): JoinRecord | undefined {
  if (copy?.secretHash === undefined) return undefined
  if (stored === undefined) return copy
  const hasOwner = stored.origin === 'request' || stored.secretHash !== undefined || stored.tokenId !== undefined
  if (hasOwner) return undefined
  const { origin, node, addedAt } = copy
  return { ...copy, ...stored, origin, node, addedAt }
}

/** Compares the members' records with the roster at startup, and whenever they may have changed. */
export function repairLostRecords (
  deps: AdmissionDeps, views: ViewFeed, readRoster: () => Promise<Roster | undefined>
): void {
  let isDue = true
  // A view does not show deletions, because it reads only the records that are newer than the last view.
  deps.store.onChange(change => {
    isDue ||= change.kind !== 'keys' || change.keys.some(key => key.startsWith(RECORDS_PREFIX))
  })
  followViews(views, async () => {
    if (!isDue) return
    isDue = false
    for (const copy of (await readRoster())?.records.values() ?? []) {
      if (copy.secretHash !== undefined && !await repairRecord(deps, copy)) isDue = true
    }
  })
}

/** Returns false if etcd failed. */
async function repairRecord (deps: AdmissionDeps, copy: JoinRecord): Promise<boolean> {
  let recovered: JoinRecord | undefined
  const updated = await updateRecord(deps, copy.memberId, stored => (recovered = recoverRecord(stored, copy)))
  if (updated.ok && recovered !== undefined) {
    deps.logger.warn({ event: 'record-repaired', member: hexId(copy.memberId) }, 'an etcd client deleted or damaged ' +
    'the join record of a member; wrote it back from this server\'s copy')
  }
  return updated.ok
}
