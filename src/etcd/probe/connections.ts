/** Which members have no connection to each other, by their own metrics (the same from etcd 3.4 to 3.7). */
import { memberId } from '../../admission/rules/types.ts'
import type { MemberId } from '../../admission/rules/types.ts'
import type { EtcdHttpClient } from './peer-port.ts'

/** The metrics are long, and a network changes seldom. */
const READ_EVERY_MS = 10_000

const CONNECTION = /^etcd_network_active_peers\{Local="[0-9a-f]+",Remote="([0-9a-f]{1,16})"\} (\S+)$/gm

/**
 * Tells to whom the member at a client URL has lost its connection; undefined when it does not say. Only the first
 * answer takes time.
 */
export type DisconnectedPeersReader = (clientUrl: string, timeoutMs: number) => Promise<readonly MemberId[] | undefined>

export function createDisconnectedPeersReader (web: EtcdHttpClient): DisconnectedPeersReader {
  const known = new Map<string, { readonly atMs: number, readonly lost: Promise<readonly MemberId[] | undefined> }>()
  return async (clientUrl, timeoutMs) => {
    const atMs = performance.now()
    const last = known.get(clientUrl)
    if (last !== undefined && atMs - last.atMs < READ_EVERY_MS) return last.lost
    const lost = web.get(clientUrl, '/metrics', timeoutMs).then(answer => {
      return typeof answer === 'object' ? lostIn(answer.text) : undefined
    })
    known.set(clientUrl, { atMs, lost })
    return last?.lost ?? lost
  }
}

function lostIn (metrics: string): MemberId[] {
  return [...metrics.matchAll(CONNECTION)].filter(([, , value]) => value === '0')
    .map(([, id]) => memberId(BigInt(`0x${id}`).toString()))
}
