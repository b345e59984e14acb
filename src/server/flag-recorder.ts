/** Keeps the records of the local members' access flags current, for the servers on other hosts. */
import { existsSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import type { ClusterView } from '../admission/rules/types.ts'
import { followViews } from '../admission/view.ts'
import type { ViewFeed } from '../admission/view.ts'
import { listMissingRecords, storeRecord } from '../etcd/local/flag-records.ts'
import { readLocalSettingsAsServer } from '../etcd/local/processes.ts'
import { errorMessage } from '../lib/errors.ts'
import type { ServiceContext } from './context.ts'
import type { ServerEtcd } from './etcd.ts'

/** Each scan reads the status of every process on the host. */
const SCAN_INTERVAL_MS = 30_000

/** Records the flags as soon as etcd is available, and again after a local member has restarted. */
export function recordLocalFlags (
  { logger, shutdownSignal }: ServiceContext, views: ViewFeed, { connection: { store }, getCredentials }: ServerEtcd
): void {
  let nextScanMs = 0
  let recorded: unknown
  let pids: readonly string[] = []

  async function scan (view: ClusterView): Promise<void> {
    const local = await readLocalSettingsAsServer(view)
    const running = [...local].map(([id, { pid, accessFlags }]) => ({ id, pid, accessFlags }))
    pids = running.map(({ pid }) => pid)
    if (isDeepStrictEqual(running, recorded)) return
    for (const record of await listMissingRecords(view, local, store, getCredentials())) {
      const stored = await storeRecord(store, view, record)
      if (!stored.ok) throw new Error(stored.failure.message)
      logger.info({ event: 'access-flags-recorded', node: record.member.name }, 'recorded the member\'s access flags')
    }
    recorded = running
  }

  function reportFailure (error: unknown): void {
    if (shutdownSignal.aborted) return
    const fields = { event: 'access-flags-not-recorded', detail: errorMessage(error) }
    logger.warn(fields, 'cannot record the local member\'s access flags; this server keeps trying')
  }

  followViews(views, view => {
    const hasExited = pids.some(pid => !existsSync(`/proc/${pid}`))
    if (performance.now() < nextScanMs && !hasExited) return
    pids = []
    nextScanMs = performance.now() + SCAN_INTERVAL_MS
    scan(view).catch(reportFailure)
  })
}
