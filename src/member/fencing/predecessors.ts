/** A server's part in fencing the clusters that its own has superseded, and in reporting a split brain. */
import type { FastifyBaseLogger } from 'fastify'
import type { Clock } from '../../lib/clock.ts'
import type { Store } from '../../lib/etcd.ts'
import { replaceHost, urlHost } from '../../lib/net.ts'
import { CACHE_TRUST_MS } from '../../lib/timeouts.ts'
import { fingerprint } from '../../pki/certificates.ts'
import type { FenceNotice, FenceReport } from '../api/fence-schemas.ts'
import { readTrust } from '../state/certificates.ts'
import type { MemberDir } from '../state/directory.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { deliverUnderAnyKey } from './client.ts'
import type { FenceClient, NoticeOutcome } from './client.ts'
import { isAuthentic, listApiUrls, readCaCert } from './fence.ts'
import { readSavedRecords } from './files.ts'
import { isAuthenticNotice, provesService, signNotice } from './notice.ts'
import { isFenceKey, listRecordNotices, NO_FENCES, putConflict, putFenceRecord, signRecord } from './records.ts'
import type { FenceRecord, FenceState } from './records.ts'
import { findUnverifiableRestore, issueTimeMs, supersedeEarlierRestore } from './rules.ts'
import { syncFenceState } from './state.ts'

/** Applies to hosts that have responded, and to those that are still down a week after the restore. */
const SLOW_INTERVAL_MS = 60_000
const RECENT_MS = 7 * 24 * 3_600_000

/** What {@link Predecessors} needs from its host and the network. */
export interface PredecessorDeps extends Pick<FenceClient, 'fetchReport' | 'deliverNotice' | 'listQuorumIds'> {
  readonly clock: Clock
  readonly store: Store
  readonly logger: FastifyBaseLogger
  readonly isRestoreRunning: () => Promise<boolean>
}

export interface PredecessorOptions {
  /** The directory of the local standalone member. */
  readonly memberDir: MemberDir
  readonly member: AdmittedMember
  /** Receives the number of unresolved conflicts with other clusters. */
  readonly onConflicts: (count: number) => void
  /** Reports whether the local member is fenced, or has moved to another cluster. It must then stop no other. */
  readonly hasLost: () => Promise<boolean>
}

/** The clusters that the local one has superseded. */
export class Predecessors {
  readonly #options: PredecessorOptions
  readonly #deps: PredecessorDeps
  #state: FenceState = NO_FENCES
  /** When the state was read, unless it may have changed since. */
  #readAtMs = -Infinity
  /** The time of the next attempt, by notice and server. */
  readonly #nextDeliveryAtMs = new Map<string, number>()
  /** The clusters that were serving at the previous check. */
  #servingIds = new Set<string>()

  constructor (options: PredecessorOptions, deps: PredecessorDeps) {
    this.#options = options
    this.#deps = deps
    deps.store.onChange(event => {
      const mayHaveChanged = event.kind !== 'keys' || event.keys.some(isFenceKey)
      if (mayHaveChanged) this.#readAtMs = -Infinity
    })
  }

  /** The notices that the local cluster publishes. */
  get notices (): FenceNotice[] {
    return this.#state.records.flatMap(listRecordNotices)
  }

  /** Delivers the notices that are due. That never ends, because an operator can undo a fence. */
  async deliverNotices (): Promise<void> {
    await this.#refreshState()
    const { records } = this.#state
    if (records.length === 0) return
    if (await this.#options.hasLost()) return
    const deliveries = records.flatMap(record => listApiUrls(record).map(url => ({ url, record })))
    await Promise.all(deliveries.map(async ({ url, record }) => this.#deliver(record, url)))
  }

  /**
   * Records a conflict with each cluster that is still serving, because members without a server cannot refuse a
   * notice. It takes two checks in a row: a single one could catch members that are about to obey.
   */
  async recordSurvivors (): Promise<void> {
    const previousIds = this.#servingIds
    this.#servingIds = new Set()
    for (const { notice, peerUrls } of this.#state.records) {
      const { clusterId } = notice
      if (!await this.#hasVerifiedMajority(clusterId, peerUrls)) continue
      if (await this.#options.hasLost()) continue
      this.#servingIds.add(clusterId)
      if (previousIds.has(clusterId)) await this.recordConflict(clusterId, notice)
    }
  }

  /** Raises an alert, on which no decision depends. Best effort: the conflict is detected again within a minute. */
  async recordConflict (rivalId: string, notice: FenceNotice): Promise<void> {
    const { logger, store } = this.#deps
    const isKnown = this.#state.conflicts.some(({ clusterId }) => clusterId === rivalId)
    if (isKnown) return
    // Any host can replay the notice of a cluster that an operator has since fenced.
    const record = this.#findRecord(rivalId)
    const isOverruled = record !== undefined && notice.supersededBy === rivalId
    if (isOverruled && !await this.#hasVerifiedMajority(rivalId, [notice.peerUrl, ...record.peerUrls])) return

    logger.error({ event: 'split-brain', clusterId: rivalId },
      `split brain: this cluster and cluster ${rivalId} are both serving. Run \`lockkeeper doctor\``)
    const stored = await putConflict(store, rivalId, notice)
    if (!stored.ok) logger.error({ event: 'fencing-failed' }, `cannot record a split brain: ${stored.failure.message}`)
  }

  /** Publishes a notice against the cluster that issued `other`, if that was an earlier restore of a predecessor. */
  async fenceEarlierRestore (other: FenceNotice): Promise<void> {
    const { memberDir, member, hasLost } = this.#options
    const { store, logger, isRestoreRunning } = this.#deps
    const statement = supersedeEarlierRestore(other, member.clusterId, this.notices)
    if (statement === undefined) return
    if (!await isAuthentic(memberDir, other)) return
    if (await hasLost()) return
    const caKey = (await readTrust(memberDir)).ca?.key
    if (caKey === undefined) return
    // A running restore yields to the other one instead. See src/cluster/restore/finish.ts.
    if (await isRestoreRunning()) return

    // The earlier restore has probably reused the hosts of the original cluster.
    const { peerUrls = [], servers = [] } = this.#findRecord(other.clusterId) ?? {}
    const addresses = { peerUrls: [...new Set([other.peerUrl, ...peerUrls])], servers }
    logger.warn({ event: 'earlier-restore-found', clusterId: statement.clusterId }, 'fencing an earlier restore')
    await putFenceRecord(store, signRecord(signNotice(statement, caKey), addresses, caKey))
  }

  async #hasVerifiedMajority (clusterId: string, peerUrls: readonly string[]): Promise<boolean> {
    return (await this.#deps.listQuorumIds(this.#options.member, peerUrls)).includes(clusterId)
  }

  #findRecord (clusterId: string): FenceRecord | undefined {
    return this.#state.records.find(({ notice }) => notice.clusterId === clusterId)
  }

  /** Reads the records and conflicts from etcd if they may have changed. Without etcd, uses this host's copy. */
  async #refreshState (): Promise<void> {
    const nowMs = this.#deps.clock.now()
    if (nowMs - this.#readAtMs < CACHE_TRUST_MS) return
    const { memberDir, member, onConflicts } = this.#options
    // Set this first, so that a change during the read resets it.
    this.#readAtMs = nowMs
    const state = await syncFenceState(memberDir, member, this.#deps.store).catch(() => undefined)
    if (state === undefined) {
      this.#readAtMs = -Infinity
      this.#state = { ...this.#state, records: await readSavedRecords(memberDir, member) }
    } else {
      this.#state = state
    }
    onConflicts(this.#state.conflicts.length)
  }

  async #deliver (record: FenceRecord, server: string): Promise<void> {
    const { clock, deliverNotice, fetchReport } = this.#deps
    const key = `${record.notice.signature} ${server}`
    const dueAtMs = this.#nextDeliveryAtMs.get(key) ?? 0
    if (clock.now() < dueAtMs) return

    const delivered = await deliverUnderAnyKey(listRecordNotices(record), async notice => {
      return { notice, outcome: await deliverNotice(server, notice) }
    })
    if (delivered === undefined) return
    const { notice, outcome } = delivered
    const isRecent = Date.parse(clock.date()) - issueTimeMs(notice) < RECENT_MS
    // A member that obeys none of the keys is never fenced, and may gain quorum at any moment.
    const isUrgent = (outcome === 'undecided' || outcome === 'bad-signature') && isRecent
    if (!isUrgent) this.#nextDeliveryAtMs.set(key, clock.now() + SLOW_INTERVAL_MS)

    const mayBeConflict = outcome === 'refused' || outcome === 'bad-signature'
    if (mayBeConflict && await this.#confirmService(record, delivered, server)) {
      await this.recordConflict(notice.clusterId, notice)
    }
    if (outcome === 'other-cluster') await this.#checkOtherRestore(record, await fetchReport(server))
  }

  /** Handles a server at a predecessor's address, which may belong to another restore of that predecessor. */
  async #checkOtherRestore (record: FenceRecord, report: FenceReport): Promise<void> {
    for (const other of report.notices) await this.fenceEarlierRestore(other)
    const ownCa = await readCaCert(this.#options.memberDir)
    const hasOtherCa = ownCa !== undefined && report.ca !== fingerprint(ownCa)
    const notice = hasOtherCa ? findUnverifiableRestore(listRecordNotices(record), report) : undefined
    if (notice !== undefined) await this.recordConflict(notice.supersededBy, notice)
  }

  /** Checks that the superseded cluster is serving, because any host at one of its addresses can refuse a notice. */
  async #confirmService (
    { peerUrls }: FenceRecord, { notice, outcome }: { notice: FenceNotice, outcome: NoticeOutcome }, server: string
  ): Promise<boolean> {
    const { clock, fetchReport } = this.#deps
    const { clusterId } = notice
    const report = await fetchReport(server)
    const caCert = await readCaCert(this.#options.memberDir)
    // Under another CA, nothing here can verify the old cluster. A missed split brain is worse than a false alert.
    const isOwnNotice = caCert !== undefined && isAuthenticNotice(notice, caCert)
    const hasOtherCa = !isOwnNotice || notice.hasNewCa === true || outcome === 'bad-signature'
    if (hasOtherCa) return report.servingClusterId === clusterId
    if (provesService(report, clusterId, caCert, Date.parse(clock.date()))) return true
    return this.#hasVerifiedMajority(clusterId, [...peerUrls, replaceHost(notice.peerUrl, urlHost(server))])
  }
}
