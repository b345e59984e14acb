/**
 * Replicas announce themselves under a lease. So each knows whether others may hold a joiner's request, and can warn
 * about one with another CA: its joiners would get certificates that the other members reject.
 */
import { once } from 'node:events'
import type { AdmissionDeps } from '../ports.ts'
import type { ClusterView, ReplicaInfo } from '../rules/types.ts'
import { createLeasedKey } from './lease.ts'

export const REPLICAS_PREFIX = 'replicas/'

/** How long a dead replica stays listed. */
const TTL_MS = 30_000
const RETRY_MS = 2_000

export interface Announcement {
  /** Warns, once for each, about replicas with another CA. */
  look: (view: ClusterView) => void
  close: () => Promise<void>
}

export function announce (world: AdmissionDeps, own: ReplicaInfo): Announcement {
  const closed = new AbortController()
  const warned = new Set<string>()

  async function run (): Promise<void> {
    while (!closed.signal.aborted) {
      const held = await createLeasedKey(world, REPLICAS_PREFIX + own.id, JSON.stringify(own), TTL_MS)
      if (!held.ok || held.value === undefined) {
        await world.clock.sleep(RETRY_MS, closed.signal)
        continue
      }
      const lease = held.value
      const lost = lease.signal.aborted ? undefined : once(lease.signal, 'abort', { signal: closed.signal })
      await lost?.catch(() => undefined) // It rejects when this is closed.
      await lease.release()
    }
  }
  const running = run()

  return {
    look (view) {
      for (const { id, address, caFingerprint } of view.replicas) {
        // A server at an address of its own has tokens of its own, with its CA.
        if (address !== own.address || caFingerprint === own.caFingerprint || warned.has(id)) continue
        warned.add(id)
        const details = { replica: id, address, theirs: caFingerprint, ours: own.caFingerprint }
        world.logger.warn(details, 'another server has a different CA: give all servers the same --pki-dir')
      }
    },
    async close () {
      closed.abort()
      await running
    }
  }
}
