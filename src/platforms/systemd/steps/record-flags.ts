/** Records the access flags that a local member does not expose, so that joiners can compare theirs. */
import { isDeepStrictEqual } from 'node:util'
import type { ClusterView, ObservedMember } from '../../../admission/rules/types.ts'
import { readFlagReports, reportFlags } from '../../../admission/state/stored-settings.ts'
import type { AccessFlags } from '../../../etcd/access-flags.ts'
import { withEtcd } from '../../../etcd/connect.ts'
import type { EtcdOptions } from '../../../etcd/connect.ts'
import { RECORDED_AT_FIELD } from '../../../etcd/flag-sources.ts'
import { observeAccess } from '../../../etcd/probe/access.ts'
import { LockkeeperError } from '../../../lib/errors.ts'
import { hexId, isPending } from '../../../lib/etcd.ts'
import type { EtcdResult, Store } from '../../../lib/etcd.ts'
import { sanitize } from '../../../lib/sanitize.ts'
import { readLocalSettings } from '../../../etcd/local/processes.ts'
import { applyStep } from '../../../member/plan/transaction.ts'
import type { Step } from '../../../member/plan/transaction.ts'

/** Plans to store the access flags of each local voter, unless a server would already read the same ones. */
export async function recordLocalAccessFlags (view: ClusterView, etcd: EtcdOptions): Promise<Step[]> {
  // This precedes the read, so that a restart in between makes the record outdated.
  const recordedAt = new Date().toISOString()
  const local = await readLocalSettings(view)
  const steps: Step[] = []
  for (const member of view.members) {
    const flags = local.get(member.id)?.accessFlags
    if (flags === undefined || isPending(member)) continue
    const { flagsById } = await withEtcd(etcd, async ({ store }) => observeAccess([member], store, etcd.credentials))
    const known = flagsById.get(member.id)
    const isKnown = known?.isCurrent === true && isDeepStrictEqual(known.flags, flags)
    if (!isKnown) steps.push(planRecord(view, etcd, member, { ...flags, [RECORDED_AT_FIELD]: recordedAt }))
  }
  return steps
}

function planRecord (view: ClusterView, etcd: EtcdOptions, member: ObservedMember, record: AccessFlags): Step {
  const memberId = hexId(member.id)
  const memberIds = view.members.map(({ id }) => hexId(id))
  async function call<T> (operation: (store: Store) => Promise<EtcdResult<T>>): Promise<T> {
    const result = await withEtcd(etcd, async ({ store }) => operation(store))
    if (!result.ok) throw new LockkeeperError(result.failure.message, { code: 'EtcdUnavailable' })
    return result.value
  }
  // There is nothing to roll back: the record is true even if the install fails, and it configures nothing.
  return applyStep(`record the access flags of ${sanitize(member.name)}, for joiners to compare`, async () => {
    const previous = (await call(async store => readFlagReports(store, [memberId]))).get(memberId)
    await call(async store => reportFlags(store, memberId, { ...previous, ...record }, memberIds))
  })
}
