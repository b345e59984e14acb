/**
 * Reports changes under Lockkeeper's prefix. It uses a raw watch stream, for etcd3's Watcher throws out of its stream
 * handler, loses the compact revision and repeats its errors for ever after a close (etcd3 #84, #72). When the stream
 * breaks, a new one starts at the present, and the listener is told that it may have missed changes.
 */
import type { WatchEvent } from '../../admission/ports.ts'
import type { Clock } from '../../lib/clock.ts'
import type { ClusterClient } from './cluster-client.ts'
import type { DuplexStream } from './endpoint.ts'
import { KEY_PREFIX, prefixRangeEnd, decodeKey } from './txn-codec.ts'

interface WatchRequest { create_request: { key: Buffer; range_end: Buffer; progress_notify: boolean } }
interface WatchReply { created: boolean; canceled: boolean; events: ReadonlyArray<{ kv: { key: Buffer } }> }

/** The pause before a broken watch is reopened. Short, for watches matter most in the first seconds of an election. */
const REOPEN_AFTER_MS = 250
/** A watch that is not confirmed within this time is opened on another endpoint. */
const CONFIRM_WITHIN_MS = 2_000

/**
 * Watches until stopped; never throws.
 * @param listener gets the changed keys without the prefix, `resync` when the watch is (back) on, `lost` when it breaks
 */
export function watchKeys (
  client: ClusterClient, clock: Clock, listener: (change: WatchEvent) => void
): { stop: () => void } {
  let stopped = false
  let stream: DuplexStream<WatchRequest, WatchReply> | undefined
  let stopTimer = (): void => undefined
  let turn = 0

  async function open (): Promise<void> {
    // A learner refuses watches, and a hung host never confirms one, so each new try goes to the next endpoint.
    const start = client.endpoints.indexOf(client.preferred())
    const endpoint = client.endpoints[(start + turn) % client.endpoints.length] ?? client.preferred()
    const opened = await endpoint.stream<WatchRequest, WatchReply>('Watch', 'Watch')
    if (!opened.ok) { again(); return }
    const mine = opened.value
    stream = mine
    let confirmed = false
    let over = false
    const broken = (): void => {
      if (over) return
      over = true
      stopWaiting()
      mine.cancel()
      if (confirmed && !isStopped()) listener({ kind: 'lost' })
      turn = confirmed ? 0 : turn + 1
      again()
    }
    const stopWaiting = clock.after(CONFIRM_WITHIN_MS, broken)
    mine.on('error', broken)
    mine.on('end', broken)
    mine.on('data', reply => {
      if (isStopped() || over) return
      if (reply.canceled) { broken(); return }
      if (reply.created) {
        confirmed = true
        stopWaiting()
        listener({ kind: 'resync' })
      }
      if (reply.events.length > 0) {
        listener({ kind: 'keys', keys: [...new Set(reply.events.map(event => decodeKey(event.kv.key)))] })
      }
    })
    if (isStopped()) { broken(); return }
    mine.write({ create_request: { key: Buffer.from(KEY_PREFIX), range_end: prefixRangeEnd(KEY_PREFIX), progress_notify: false } })
  }

  function isStopped (): boolean { return stopped }

  function again (): void {
    if (isStopped()) return
    stopTimer()
    stopTimer = clock.after(REOPEN_AFTER_MS, () => { void open() })
  }

  void open()
  return {
    stop () {
      stopped = true
      stopTimer()
      stream?.cancel()
    }
  }
}
