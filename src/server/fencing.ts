/** A server's part in fencing: it stops its own member if superseded, and fences the clusters that it replaced. */
import type { Store } from '../admission/ports.ts'
import type { ViewSource } from '../admission/responses.ts'
import { missingVoters } from '../admission/rules/quorum.ts'
import { deliverFenceNotice, fetchFenceNotices } from '../api/fences.ts'
import type { FenceNotice } from '../api/schemas.ts'
import type { Fencing } from '../http/deps.ts'
import { systemClock } from '../lib/clock.ts'
import { errorMessage } from '../lib/errors.ts'
import { applyNotice, describeFence, enforceFence, readFence } from '../member/fencing/fence.ts'
import { readFenceRecords } from '../member/fencing/records.ts'
import type { FenceRecord } from '../member/fencing/records.ts'
import { readMemberFile } from '../member/state-file.ts'
import type { StartupContext } from './context.ts'

/** Bounds how long superseded members that return can serve clients. */
const INTERVAL_MS = 2_000
/** Hosts that are still down a week after a restore are probably gone, so they are contacted less often. */
const RECENT_MS = 7 * 24 * 3_600_000
const SLOW_INTERVAL_MS = 60_000

type Context = Pick<StartupContext, 'logger' | 'shutdownSignal'>

/** Applies to attached clusters, which Lockkeeper does not restore. */
export const NO_FENCING: Fencing = { listNotices: async () => [], applyNotice: async () => 'other-cluster' }

/** Starts fencing for the standalone member in `dataDir`. It runs until the server shuts down. */
export function startFencing (context: Context, dataDir: string, store: Store, views: ViewSource): Fencing {
  let records: readonly FenceRecord[] = []
  void watchOwnCluster(context, dataDir, views)
  void loadRecords(context, store).then(async loaded => {
    records = loaded
    await deliver(context, records)
  })
  return {
    async listNotices () {
      // A fenced server passes its notice on, because the restored cluster may not know all of the old members.
      const own = await readFence(dataDir, await readMemberFile(dataDir))
      return [...records.map(({ notice }) => notice), ...own === undefined ? [] : [own]]
    },
    applyNotice: async notice => applyNotice(dataDir, notice)
  }
}

/** Polls for a notice while a voter is missing, which is the case if a peer has been restored or fenced. */
async function watchOwnCluster (context: Context, dataDir: string, views: ViewSource): Promise<void> {
  const { logger, shutdownSignal } = context
  let lastMessage: string | undefined
  while (!shutdownSignal.aborted) {
    const view = views.latest()
    if (view === undefined || views.outage() !== undefined || missingVoters(view).length > 0) {
      const message = await enforceFence(dataDir).then(
        notice => notice && `stopped the local member: ${describeFence(notice)}`,
        (error: unknown) => `cannot check whether the local member is superseded: ${errorMessage(error)}`
      )
      if (message !== undefined && message !== lastMessage) logger.error({ event: 'member-fenced' }, message)
      lastMessage = message
    }
    await systemClock.sleep(INTERVAL_MS, shutdownSignal)
  }
}

/** The records never change after a restore, so they are read once. */
async function loadRecords ({ shutdownSignal }: Context, store: Store): Promise<readonly FenceRecord[]> {
  while (!shutdownSignal.aborted) {
    const read = await readFenceRecords(store)
    if (read.ok) return read.value
    await systemClock.sleep(INTERVAL_MS, shutdownSignal)
  }
  return []
}

/** Sends each notice to each of its servers, until that server responds. */
async function deliver ({ logger, shutdownSignal }: Context, records: readonly FenceRecord[]): Promise<void> {
  const pending = new Set(records.flatMap(({ notice, servers }) => servers.map(server => ({ notice, server }))))
  while (pending.size > 0 && !shutdownSignal.aborted) {
    await Promise.all([...pending].map(async delivery => {
      const { notice, server } = delivery
      const outcome = await deliverFenceNotice(server, notice)
      if (outcome !== 'undelivered') pending.delete(delivery)
      if (outcome === 'fenced') {
        logger.warn({ event: 'peer-fenced', server, clusterId: notice.clusterId }, 'fenced a superseded member')
      }
      const rival = outcome === 'declined' ? findRival(notice, await fetchFenceNotices(server)) : undefined
      if (rival === undefined) return
      logger.error({ event: 'split-brain', server, clusterId: rival.supersededBy },
        `the same cluster was also restored on ${rival.restoredOn}. Run \`lockkeeper doctor\``)
    }))
    const isRecent = [...pending].some(({ notice }) => Date.now() - Date.parse(notice.restoredAt) < RECENT_MS)
    await systemClock.sleep(isRecent ? INTERVAL_MS : SLOW_INTERVAL_MS, shutdownSignal)
  }
}

/** Returns the notice of another restore of the same cluster, unless that restore has been superseded in turn. */
export function findRival (own: FenceNotice, published: readonly FenceNotice[]): FenceNotice | undefined {
  return published.find(({ clusterId, supersededBy }) => {
    const isSuperseded = published.some(other => other.clusterId === supersededBy)
    return clusterId === own.clusterId && supersededBy !== own.supersededBy && !isSuperseded
  })
}
