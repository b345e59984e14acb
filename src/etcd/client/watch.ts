/**
 * Watches the keys under Lockkeeper's prefix. This uses a raw stream because etcd3's Watcher throws from its stream
 * handler, loses the compact revision, and keeps emitting errors after it is closed (etcd3 #84, #72).
 */
import { once } from 'node:events'
import type { Clock } from '../../lib/clock.ts'
import type { WatchEvent } from '../../lib/etcd.ts'
import { repeatEvery } from '../../lib/poll.ts'
import type { ClusterClient } from './cluster-client.ts'
import type { DuplexStream } from './endpoint.ts'
import { decodeKey, KEY_PREFIX, prefixRangeEnd } from './txn-codec.ts'

interface WatchRequest { create_request: { key: Buffer; range_end: Buffer; progress_notify: boolean } }
interface WatchReply { created: boolean; canceled: boolean; events: ReadonlyArray<{ kv: { key: Buffer } }> }

/** Kept short, because watches matter most in the first seconds of an election. */
const REOPEN_DELAY_MS = 250
/** If etcd does not confirm a watch within this time, the next endpoint is tried. */
const CONFIRM_TIMEOUT_MS = 2_000

/**
 * Watches for changes until stopped. A broken watch reopens at the current revision and may miss changes. Never throws.
 * @param listener receives the changed keys without their prefix, `lost` when the watch breaks, and `resync` each time
 *   the watch is established
 */
export function watchKeys (
  client: ClusterClient, clock: Clock, listener: (event: WatchEvent) => void
): { stop: () => void } {
  const stopped = new AbortController()
  let activeStream: DuplexStream<WatchRequest, WatchReply> | undefined
  let failedAttempts = 0

  async function watchOnce (): Promise<void> {
    // Learners reject watches and hung hosts never confirm them, so each retry uses the next endpoint.
    const start = client.endpoints.indexOf(client.preferred())
    const endpoint = client.endpoints[(start + failedAttempts) % client.endpoints.length] ?? client.preferred()
    const openResult = await endpoint.stream<WatchRequest, WatchReply>('Watch', 'Watch')
    if (!openResult.ok) return
    const stream = openResult.value
    activeStream = stream
    let confirmed = false
    const closed = new AbortController()
    const close = (): void => {
      if (closed.signal.aborted) return
      closed.abort()
      cancelConfirmTimeout()
      stream.cancel()
      if (confirmed && !stopped.signal.aborted) listener({ kind: 'lost' })
      failedAttempts = confirmed ? 0 : failedAttempts + 1
    }
    const cancelConfirmTimeout = clock.after(CONFIRM_TIMEOUT_MS, close)
    stream.on('error', close)
    stream.on('end', close)
    stream.on('data', reply => {
      if (stopped.signal.aborted || closed.signal.aborted) return
      if (reply.canceled) { close(); return }
      if (reply.created) {
        confirmed = true
        cancelConfirmTimeout()
        listener({ kind: 'resync' })
      }
      if (reply.events.length > 0) {
        listener({ kind: 'keys', keys: [...new Set(reply.events.map(event => decodeKey(event.kv.key)))] })
      }
    })
    if (stopped.signal.aborted) { close(); return }
    stream.write({
      create_request: { key: Buffer.from(KEY_PREFIX), range_end: prefixRangeEnd(KEY_PREFIX), progress_notify: false }
    })
    if (!closed.signal.aborted) await once(closed.signal, 'abort')
  }

  void repeatEvery(REOPEN_DELAY_MS, stopped.signal, watchOnce, clock)
  return {
    stop () {
      stopped.abort()
      activeStream?.cancel()
    }
  }
}
