/** A server's part in fencing: it stops its own member if superseded, and fences the clusters that it replaced. */
import type { FastifyBaseLogger } from 'fastify'
import type { Store } from '../../admission/ports.ts'
import type { ViewSource } from '../../admission/responses.ts'
import { missingVoters } from '../../admission/rules/quorum.ts'
import type { FenceNotice, FenceReport } from '../../api/schemas.ts'
import { findRunningClusters, hasMajority } from '../../etcd/probe/clusters.ts'
import { systemClock } from '../../lib/clock.ts'
import { errorMessage } from '../../lib/errors.ts'
import { repeatEvery } from '../../lib/poll.ts'
import { readFileIfExists } from '../../pki/files.ts'
import { withPeerClient } from '../etcd/peers.ts'
import { isRestoreRunning } from '../restore/commit.ts'
import { memberCaFiles } from '../state/certificates.ts'
import { readMemberFile } from '../state/member-file.ts'
import type { ActiveMember } from '../state/member-file.ts'
import { deliverFenceNotice, fetchFenceReport } from './client.ts'
import type { NoticeOutcome } from './client.ts'
import {
  describeFence, findNotice, isAuthentic, listApiUrls, readFence, receiveNotice
} from './fence.ts'
import { signNotice } from './notice.ts'
import { isFenceKey, NO_FENCES, putConflict, putFenceRecord, signRecord } from './records.ts'
import type { FenceRecord, FenceState } from './records.ts'
import { MIN_SERVING_MS, NO_HISTORY, quorumLossTimeoutMs, supersedeEarlierRestore } from './rules.ts'
import type { QuorumHistory } from './rules.ts'
import { confirmQuorum, readSavedRecords, syncFenceState } from './state.ts'

/** Bounds how long superseded members that return can serve clients. */
const INTERVAL_MS = 2_000
/** Applies to hosts that have responded, and to those that are still down a week after the restore. */
const SLOW_INTERVAL_MS = 60_000
const RECENT_MS = 7 * 24 * 3_600_000

export interface FencingOptions {
  /** The directory of the local standalone member. */
  readonly dataDir: string
  readonly member: ActiveMember
  readonly store: Store
  readonly views: ViewSource
  readonly logger: FastifyBaseLogger
  readonly shutdownSignal: AbortSignal
  /** Receives the number of unresolved conflicts with other clusters. */
  readonly onConflicts: (count: number) => void
}

/** Takes part in fencing from its construction until the server shuts down. */
export class Fencer {
  readonly #options: FencingOptions
  readonly #startedAtMs = systemClock.now()
  #state: FenceState = NO_FENCES
  #isStateStale = true
  /** Set while the views are unavailable although there is quorum. */
  #isQuorumConfirmed = false
  #failingForMs = 0
  #lostAtMs = -Infinity
  /** The time of the next attempt, by notice and server. */
  readonly #deliveries = new Map<string, number>()
  /** The superseded clusters that were serving at the previous check. */
  #servingIds: readonly string[] = []

  constructor (options: FencingOptions) {
    this.#options = options
    options.store.onChange(event => {
      if (event.kind !== 'keys' || event.keys.some(isFenceKey)) this.#isStateStale = true
    })
    void this.#repeat('check for quorum', async () => this.#trackQuorum())
    void this.#repeat('check whether the local member is superseded', async () => this.#pollPeers())
    void this.#repeat('deliver the fence notices', async () => this.#deliverNotices())
    void this.#repeat('check the superseded clusters', async () => this.#checkSuperseded(), MIN_SERVING_MS)
  }

  /** Returns the notices against the clusters that this one superseded, or else the one against this cluster. */
  async report (): Promise<FenceReport> {
    // A fenced server passes its notice on, because the other cluster may not know all of the members.
    const own = await this.#readOwnFence()
    if (await this.#hasLost()) return { notices: own === undefined ? [] : [own] }
    const notices = this.#state.records.map(({ notice }) => notice)
    const { clusterId } = this.#options.member
    return this.#hasQuorum() ? { servingClusterId: clusterId, notices } : { notices }
  }

  /** Stops the local member if it must obey the notice. */
  async receiveNotice (notice: FenceNotice): Promise<NoticeOutcome> {
    const { dataDir, logger } = this.#options
    const wasFenced = await this.#readOwnFence() !== undefined
    const outcome = await receiveNotice(dataDir, notice, wasFenced ? NO_HISTORY : this.#history())
    if (outcome === 'fenced' && !wasFenced) {
      logger.error({ event: 'member-fenced' }, `stopped the local member: ${describeFence(notice)}`)
    }
    if (await this.#hasLost()) return outcome
    if (outcome === 'refused') await this.#recordConflict(notice.supersededBy, notice)
    if (outcome === 'other-cluster') await this.#fenceEarlierRestore(notice)
    return outcome
  }

  async #repeat (operation: string, action: () => Promise<void>, intervalMs = INTERVAL_MS): Promise<void> {
    const { logger, shutdownSignal } = this.#options
    let lastError: string | undefined
    await repeatEvery(intervalMs, shutdownSignal, async () => {
      const error = await action().then(() => undefined, errorMessage)
      if (error !== undefined && error !== lastError) {
        logger.error({ event: 'fencing-failed' }, `cannot ${operation}: ${error}`)
      }
      lastError = error
    })
  }

  async #readOwnFence (): Promise<FenceNotice | undefined> {
    const { dataDir } = this.#options
    return readFence(dataDir, await readMemberFile(dataDir))
  }

  /** A cluster that has lost must not stop another. The server briefly outlives the rejoin of its member. */
  async #hasLost (): Promise<boolean> {
    const { dataDir, member } = this.#options
    const current = await readMemberFile(dataDir)
    return current?.clusterId !== member.clusterId || await readFence(dataDir, current) !== undefined
  }

  #hasQuorum (): boolean {
    return this.#options.views.outage() === undefined || this.#isQuorumConfirmed
  }

  #isQuorumLost (): boolean {
    return this.#failingForMs > quorumLossTimeoutMs(this.#options.member.runningFlags)
  }

  async #trackQuorum (): Promise<void> {
    const { views, store } = this.#options
    const startedAtMs = systemClock.now()
    // A view reads many keys, so a client can make it fail in a healthy cluster.
    this.#isQuorumConfirmed = views.outage() !== undefined && await confirmQuorum(store)
    // The increment is bounded, so that a pause of this process is not mistaken for an outage.
    const elapsedMs = INTERVAL_MS + Math.min(INTERVAL_MS, systemClock.now() - startedAtMs)
    this.#failingForMs = this.#hasQuorum() ? 0 : this.#failingForMs + elapsedMs
    if (this.#isQuorumLost()) this.#lostAtMs = systemClock.now()
  }

  #history (): QuorumHistory {
    const nowMs = systemClock.now()
    const times = { observedForMs: nowMs - this.#startedAtMs, sinceLostMs: nowMs - this.#lostAtMs }
    if (this.#hasQuorum()) return { ...times, quorum: 'present' }
    return { ...times, quorum: this.#isQuorumLost() ? 'lost' : 'unknown' }
  }

  /** Polls for a notice while a voter is missing, which is the case if a peer has been restored or fenced. */
  async #pollPeers (): Promise<void> {
    const { dataDir, views } = this.#options
    const view = views.latest()
    if (view !== undefined && views.outage() === undefined && missingVoters(view).length === 0) return
    const notice = await findNotice(dataDir, await readMemberFile(dataDir))
    if (notice !== undefined) await this.receiveNotice(notice)
  }

  async #refreshState (): Promise<void> {
    if (!this.#isStateStale) return
    const { dataDir, member, store, onConflicts } = this.#options
    // Clear the flag first, so that a change during the read sets it again.
    this.#isStateStale = false
    const state = await syncFenceState(dataDir, member, store).catch(() => undefined)
    if (state === undefined) this.#isStateStale = true
    this.#state = state ?? { ...this.#state, records: await readSavedRecords(dataDir, member) }
    onConflicts(this.#state.conflicts.length)
  }

  /** Delivery never ends, because an operator can undo a fence. The result would be a split brain to report. */
  async #deliverNotices (): Promise<void> {
    await this.#refreshState()
    const { records } = this.#state
    if (records.length === 0 || await this.#hasLost()) return
    const deliveries = records.flatMap(record => listApiUrls(record).map(url => ({ url, record })))
    await Promise.all(deliveries.map(async ({ url, record }) => this.#deliver(record, url)))
  }

  async #deliver (record: FenceRecord, server: string): Promise<void> {
    const { notice } = record
    const key = `${notice.signature} ${server}`
    if (systemClock.now() < (this.#deliveries.get(key) ?? 0)) return
    const outcome = await deliverFenceNotice(server, notice)
    const isUrgent = outcome === 'undecided' && Date.now() - Date.parse(notice.issuedAt) < RECENT_MS
    if (!isUrgent) this.#deliveries.set(key, systemClock.now() + SLOW_INTERVAL_MS)
    if (outcome === 'refused') await this.#recordConflict(notice.clusterId, notice)
    if (outcome !== 'other-cluster') return
    for (const other of (await fetchFenceReport(server)).notices) await this.#fenceEarlierRestore(other)
  }

  /** Members without a server cannot refuse a notice. A single check could catch members that are about to obey. */
  async #checkSuperseded (): Promise<void> {
    const previousIds = this.#servingIds
    this.#servingIds = []
    for (const record of this.#state.records) {
      const { clusterId } = record.notice
      if (!await this.#isServing(record) || await this.#hasLost()) continue
      this.#servingIds = [...this.#servingIds, clusterId]
      if (previousIds.includes(clusterId)) await this.#recordConflict(clusterId, record.notice)
    }
  }

  async #isServing ({ notice, peerUrls }: FenceRecord): Promise<boolean> {
    const found = await withPeerClient(this.#options.member.etcd, async client => findRunningClusters(client, peerUrls))
    return found.some(cluster => cluster.clusterId === notice.clusterId && hasMajority(cluster))
  }

  /** Best effort: the conflict is detected again within a minute. */
  async #recordConflict (rivalId: string, notice: FenceNotice): Promise<void> {
    const { logger, store } = this.#options
    if (this.#state.conflicts.some(({ clusterId }) => clusterId === rivalId)) return
    // Any host can claim a refusal or replay a notice. After an operator's choice, only verified members count.
    const record = this.#state.records.find(other => other.notice.clusterId === rivalId)
    if (record?.notice.isForced === true && !await this.#isServing(record)) return
    logger.error({ event: 'split-brain', clusterId: rivalId },
      `split brain: this cluster and cluster ${rivalId} are both serving. Run \`lockkeeper doctor\``)
    const stored = await putConflict(store, rivalId, notice)
    if (!stored.ok) logger.error({ event: 'fencing-failed' }, `cannot record a split brain: ${stored.failure.message}`)
  }

  async #fenceEarlierRestore (other: FenceNotice): Promise<void> {
    const { dataDir, member, store, logger } = this.#options
    const issued = this.#state.records.map(({ notice }) => notice)
    const statement = supersedeEarlierRestore(other, member.clusterId, issued)
    if (statement === undefined || !await isAuthentic(dataDir, other)) return
    const caKey = await readFileIfExists(memberCaFiles(dataDir).key)
    // A running restore yields to the other one instead. See src/member/restore/finish.ts.
    if (caKey === undefined || await isRestoreRunning(dataDir)) return
    // The earlier restore has probably reused the hosts of the original cluster.
    const { peerUrls = [], servers = [] } =
      this.#state.records.find(({ notice }) => notice.clusterId === other.clusterId) ?? {}
    const addresses = { peerUrls: [...new Set([other.peerUrl, ...peerUrls])], servers }
    logger.warn({ event: 'earlier-restore-found', clusterId: statement.clusterId }, 'fencing an earlier restore')
    await putFenceRecord(store, signRecord(signNotice(statement, caKey), addresses, caKey))
  }
}
