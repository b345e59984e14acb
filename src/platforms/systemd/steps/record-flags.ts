/** Records the local members' access flags during the install, so that a join can follow it at once. */
import type { ClusterView } from '../../../admission/rules/types.ts'
import { applyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { withEtcd } from '../../../etcd/connect.ts'
import type { EtcdOptions } from '../../../etcd/connect.ts'
import { listMissingRecords, storeRecord } from '../../../etcd/local/flag-records.ts'
import { readLocalSettings } from '../../../etcd/local/processes.ts'
import { LockkeeperError } from '../../../lib/errors.ts'
import { sanitize } from '../../../lib/sanitize.ts'

/** Plans to store the access flags of each local voter, unless a server would already read the same ones. */
export async function recordLocalAccessFlags (view: ClusterView, etcd: EtcdOptions): Promise<Step[]> {
  const local = await readLocalSettings(view)
  const records = await withEtcd(etcd, async ({ store }) => listMissingRecords(view, local, store, etcd.credentials))
  // There is nothing to roll back: a record is true even if the install fails, and it configures nothing.
  return records.map(record => {
    return applyStep(`record the access flags of ${sanitize(record.member.name)}, for joiners to compare`, async () => {
      const stored = await withEtcd(etcd, async ({ store }) => storeRecord(store, view, record))
      if (!stored.ok) throw new LockkeeperError(stored.failure.message, { code: 'EtcdUnavailable' })
    })
  })
}
