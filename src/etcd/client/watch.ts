/**
 * Watches the keys under Lockkeeper's prefix. This uses a raw stream because etcd3's Watcher throws from its stream
 * handler, loses the compact revision, and keeps emitting errors after it is closed (etcd3 #84, #72).
 */
import type { Clock } from '../../lib/clock.ts'
import type { WatchEvent } from '../../lib/etcd.ts'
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
  let stopped = false
  let activeStream: DuplexStream<WatchRequest, WatchReply> | undefined
  let cancelReopen = (): void => undefined
  let failedAttempts = 0

  async function open (): Promise<void> {
    // Learners reject watches and hung hosts never confirm them, so each retry uses the next endpoint.
    const start = client.endpoints.indexOf(client.preferred())
    const endpoint = client.endpoints[(start + failedAttempts) % client.endpoints.length] ?? client.preferred()
    const openResult = await endpoint.stream<WatchRequest, WatchReply>('Watch', 'Watch')
    if (!openResult.ok) { scheduleReopen(); return }
    const stream = openResult.value
    activeStream = stream
    let confirmed = false
    let closed = false
    const closeAndRetry = (): void => {
      if (closed) return
      closed = true
      cancelConfirmTimeout()
      stream.cancel()
      if (confirmed && !isStopped()) listener({ kind: 'lost' })
      failedAttempts = confirmed ? 0 : failedAttempts + 1
      scheduleReopen()
    }
    const cancelConfirmTimeout = clock.after(CONFIRM_TIMEOUT_MS, closeAndRetry)
    stream.on('error', closeAndRetry)
    stream.on('end', closeAndRetry)
    stream.on('data', reply => {
      if (isStopped() || closed) return
      if (reply.canceled) { closeAndRetry(); return }
      if (reply.created) {
        confirmed = true
        cancelConfirmTimeout()
        listener({ kind: 'resync' })
      }
      if (reply.events.length > 0) {
        listener({ kind: 'keys', keys: [...new Set(reply.events.map(event => decodeKey(event.kv.key)))] })
      }
    })
    if (isStopped()) { closeAndRetry(); return }
    stream.write({
      create_request: { key: Buffer.from(KEY_PREFIX), range_end: prefixRangeEnd(KEY_PREFIX), progress_notify: false }
    })
  }

  function isStopped (): boolean { return stopped }

  function scheduleReopen (): void {
    if (isStopped()) return
    cancelReopen()
    cancelReopen = clock.after(REOPEN_DELAY_MS, () => { void open() })
  }

  void open()
  return {
    stop () {
      stopped = true
      cancelReopen()
      activeStream?.cancel()
    }
  }
}
