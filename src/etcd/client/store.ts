/** Transactions, leases and change notifications for the keys under Lockkeeper's prefix. */
import type { Clock } from '../../lib/clock.ts'
import { errorMessage } from '../../lib/errors.ts'
import { formatSeconds } from '../../lib/duration.ts'
import { fail, ok } from '../../lib/etcd.ts'
import type { CallOptions, EtcdResult, ReadOp, Store, Txn, WatchEvent } from '../../lib/etcd.ts'
import type { ClusterClient } from './cluster-client.ts'
import type { Endpoint } from './endpoint.ts'
import { decodeTxn, encodeTxn } from './txn-codec.ts'
import { watchKeys } from './watch.ts'

interface KeepAliveRequest { ID: string }
interface KeepAliveReply { ID: string; TTL: string }

/** Implements the Store port. The first listener starts a watch, which runs until `close` is called. */
export function createStore (client: ClusterClient, clock: Clock): Store & { close: () => void } {
  const listeners = new Set<(event: WatchEvent) => void>()
  let isWatching = false
  let isClosed = false
  let watch: ReturnType<typeof watchKeys> | undefined
  function notify (event: WatchEvent): void {
    isWatching = event.kind !== 'lost'
    for (const listener of listeners) listener(event)
  }

  return {
    async txn (txn, options) {
      const request = encodeTxn(txn)
      // Only a read may go to a second endpoint while the first, whose disk may hang, has yet to respond.
      const result = isReadOnly(txn)
        ? await client.read(async (endpoint, attempt) => endpoint.unary('KV.Txn', request, attempt), options)
        : await client.unary('KV.Txn', request, options)
      return result.ok ? ok(decodeTxn(result.value)) : result
    },
    async readLocal (reads: readonly ReadOp[], options: CallOptions) {
      const request = encodeTxn({ compare: [], success: reads }, { serializable: true })
      return client.readLocal(async (endpoint, attemptOptions) => {
        const result = await endpoint.unary('KV.Txn', request, attemptOptions)
        return result.ok ? ok(decodeTxn(result.value)) : result
      }, options)
    },
    async leaseGrant (ttlMs, options) {
      const ttlSeconds = Math.ceil(ttlMs / 1000).toString()
      const result = await client.unary('Lease.LeaseGrant', { ID: '0', TTL: ttlSeconds }, options)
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
      if (!isClosed) watch ??= watchKeys(client, clock, notify)
      // A listener that subscribes after the watch was established also needs the initial `resync`.
      if (isWatching) queueMicrotask(() => { if (isWatching && listeners.has(listener)) listener({ kind: 'resync' }) })
      return () => { listeners.delete(listener) }
    },
    close () {
      isClosed = true
      listeners.clear()
      watch?.stop()
    }
  }
}

function isReadOnly ({ success, failure = [] }: Txn): boolean {
  return [...success, ...failure].every(({ op }) => op === 'get' || op === 'range')
}

/**
 * Renews a lease on a stream of its own, which etcd closes after its reply. Only a timeout cancels the stream, because
 * etcd 3.4 to 3.6 may count a canceled keep-alive as `Unavailable`, and its standard alerts page on that.
 */
async function keepAliveOnce (
  clock: Clock, endpoint: Endpoint, leaseId: string, timeoutMs: number
): Promise<EtcdResult<void>> {
  const openResult = await endpoint.stream<KeepAliveRequest, KeepAliveReply>('Lease', 'LeaseKeepAlive', timeoutMs)
  if (!openResult.ok) return openResult
  const stream = openResult.value
  return new Promise(resolve => {
    const cancelTimeout = clock.after(timeoutMs, () => {
      stream.cancel()
      resolve(fail('ambiguous', `no keep-alive response within ${formatSeconds(timeoutMs)}`))
    })
    const settle = (result: EtcdResult<void>): void => {
      cancelTimeout()
      resolve(result)
    }
    stream.on('data', reply => {
      const isAlive = BigInt(reply.TTL) > 0n
      settle(isAlive ? ok(undefined) : fail('lease-not-found', 'the lease has expired or was revoked'))
    })
    stream.on('error', error => settle(fail('ambiguous', errorMessage(error))))
    stream.on('end', () => settle(fail('ambiguous', 'the keep-alive stream closed without a response')))
    stream.write({ ID: leaseId })
    stream.end()
  })
}
