/**
 * The key-value store under Lockkeeper's prefix in etcd: transactions, leases and notice of changes.
 */
import { fail, ok } from '../../admission/ports.ts'
import type { CallOptions, WatchEvent, ReadOp, EtcdResult, Store } from '../../admission/ports.ts'
import type { Clock } from '../../lib/clock.ts'
import type { ClusterClient } from './cluster-client.ts'
import type { Endpoint } from './endpoint.ts'
import { decodeTxn, encodeTxn } from './txn-codec.ts'
import { watchKeys } from './watch.ts'

interface KeepAliveRequest { ID: string }
interface KeepAliveReply { ID: string; TTL: string }

export function createStore (client: ClusterClient, clock: Clock): Store & { close: () => void } {
  const listeners = new Set<(change: WatchEvent) => void>()
  let watching = false
  const watch = watchKeys(client, clock, change => {
    watching = change.kind !== 'lost'
    for (const listener of listeners) listener(change)
  })

  return {
    async txn (txn, options) {
      const result = await client.unary('KV.Txn', encodeTxn(txn), options)
      return result.ok ? ok(decodeTxn(result.value)) : result
    },
    async readLocal (reads: readonly ReadOp[], options: CallOptions) {
      const request = encodeTxn({ compare: [], success: reads }, true)
      return client.read(async (endpoint, opts) => {
        const result = await endpoint.unary('KV.Txn', request, opts)
        return result.ok ? ok(decodeTxn(result.value)) : result
      }, options)
    },
    async leaseGrant (ttlMs, options) {
      const ttl = Math.ceil(ttlMs / 1000).toString()
      const result = await client.unary('Lease.LeaseGrant', { ID: '0', TTL: ttl }, options)
      return result.ok ? ok(result.value.ID) : result
    },
    async leaseKeepAlive (leaseId, { timeoutMs }) {
      return keepAliveOnce(clock, client.preferred(), leaseId, timeoutMs)
    },
    async leaseRevoke (leaseId, options) {
      const result = await client.unary('Lease.LeaseRevoke', { ID: leaseId }, options)
      if (result.ok || result.failure.kind === 'lease-not-found') return ok(undefined)
      return result
    },
    onChange (listener) {
      listeners.add(listener)
      // A listener added late must learn too that the watch is on.
      if (watching) queueMicrotask(() => { if (watching && listeners.has(listener)) listener({ kind: 'resync' }) })
      return () => { listeners.delete(listener) }
    },
    close () {
      listeners.clear()
      watch.stop()
    }
  }
}

async function keepAliveOnce (
  clock: Clock, endpoint: Endpoint, leaseId: string, timeoutMs: number
): Promise<EtcdResult<void>> {
  const opened = await endpoint.stream<KeepAliveRequest, KeepAliveReply>('Lease', 'LeaseKeepAlive', timeoutMs)
  if (!opened.ok) return opened
  const stream = opened.value
  return new Promise(resolve => {
    const stopTimer = clock.after(timeoutMs, () => {
      stream.cancel()
      resolve(fail('ambiguous', `no keep-alive answer within ${timeoutMs} ms`))
    })
    const settle = (result: EtcdResult<void>): void => {
      stopTimer()
      resolve(result)
      stream.cancel()
    }
    stream.on('data', reply => {
      const isAlive = BigInt(reply.TTL) > 0n
      settle(isAlive ? ok(undefined) : fail('lease-not-found', 'the lease has expired or was revoked'))
    })
    stream.on('error', error => settle(fail('ambiguous', error instanceof Error ? error.message : String(error))))
    stream.on('end', () => settle(fail('ambiguous', 'the keep-alive stream ended without an answer')))
    stream.write({ ID: leaseId })
  })
}
