/** The etcd calls behind `lockkeeper defrag`. Except for alarms, they act only on the member that receives them. */
import { LOCK_KEY } from '../../admission/state/join-lock.ts'
import { decodeTxn, encodeTxn } from '../../etcd/client/txn-codec.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import { toQuotaBytes } from '../../etcd/probe/metrics.ts'
import { fail, memberId, ok } from '../../lib/etcd.ts'
import type { Defragmenter } from './ports.ts'

const UNVERIFIED = fail('never-sent', 'none of the member\'s client URLs is known to reach it')

/** Implements the Defragmenter port. */
export function createDefragmenter ({ client, memberClients: members }: EtcdConnection): Defragmenter {
  return {
    async inspect (member, options) {
      const status = await members.status(member, options)
      if (!status.ok) return status
      // Status alone is not enough: etcd 3.4 and 3.5 serve it during a defragmentation.
      const request = encodeTxn({ compare: [], success: [{ op: 'get', key: LOCK_KEY }] })
      const read = await members.verifiedEndpoint(member)?.unary('KV.Txn', request, options) ?? UNVERIFIED
      if (!read.ok) return read
      const { dbSize, dbSizeInUse = dbSize, dbSizeQuota } = status.value
      const quotaBytes = toQuotaBytes(dbSizeQuota) ?? (await members.metrics(member, options.timeoutMs))?.quotaBytes
      return ok({
        revision: decodeTxn(read.value).revision,
        sizeBytes: Number(dbSize),
        inUseBytes: Number(dbSizeInUse),
        quotaBytes: quotaBytes === Infinity ? undefined : quotaBytes
      })
    },
    async compact (member, revision, options) {
      // Even if the revision is already compacted, etcd responds only when this member has finished removing the
      // history (`compactBarrier`, etcd 3.4 to 3.6).
      const request = { revision: String(revision), physical: true }
      const result = await members.verifiedEndpoint(member)?.unary('KV.Compact', request, options) ?? UNVERIFIED
      return result.ok || result.failure.kind === 'compacted' ? ok(undefined) : result
    },
    async defragment (member, options) {
      const result = await members.verifiedEndpoint(member)?.unary('Maintenance.Defragment', {}, options) ?? UNVERIFIED
      return result.ok ? ok(undefined) : result
    },
    async listNoSpaceAlarms (options) {
      const result = await client.unary('Maintenance.Alarm', { action: 'Get', alarm: 'Nospace' }, options)
      return result.ok ? ok(result.value.alarms.map(({ memberID }) => memberId(memberID))) : result
    },
    async clearNoSpaceAlarm (id, options) {
      const result = await client.unary('Maintenance.Alarm', { action: 'Deactivate', alarm: 'Nospace', memberID: id },
        options)
      return result.ok ? ok(undefined) : result
    }
  }
}
