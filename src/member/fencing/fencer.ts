/** A server's part in fencing: it stops its own member if superseded, and fences the clusters that it replaced. */
import type { FastifyBaseLogger } from 'fastify'
import type { Store } from '../../admission/ports.ts'
import type { FenceNotice, FenceOrder, FenceReport, ServiceRecord } from '../../api/schemas.ts'
import type { Clock } from '../../lib/clock.ts'
import { errorMessage } from '../../lib/errors.ts'
import { repeatEvery } from '../../lib/poll.ts'
import { readFileIfExists } from '../../pki/files.ts'
import { memberCaFiles } from '../state/certificates.ts'
import { isAdmitted, readMemberFile } from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import type { FenceClient, NoticeOutcome } from './client.ts'
import { assessFence, enforceFence, isAuthentic, listApiUrls, NO_EVIDENCE, pollPeers, readCaCert } from './fence.ts'
import type { Observation, PeerEvidence } from './fence.ts'
import { fenceMember, readFence, readSavedRecords, readServedAtMs, recordService } from './files.ts'
import { describeNotice } from './messages.ts'
import { Nonces } from './nonces.ts'
import { isAuthenticOrder, signNotice, signServiceRecord } from './notice.ts'
import { QuorumTracker } from './quorum-tracker.ts'
import { isFenceKey, NO_FENCES, putConflict, putFenceRecord, signRecord } from './records.ts'
import type { FenceRecord, FenceState } from './records.ts'
import {
  assessService, issueTimeMs, MIN_SERVING_MS, NEVER, quorumLossTimeoutMs, supersedeEarlierRestore
} from './rules.ts'
import type { FenceDecision } from './rules.ts'
import { confirmQuorum, syncFenceState } from './state.ts'

/** Bounds how long superseded members that return can serve clients. */
const INTERVAL_MS = 2_000
/** Bounds how far the service record on disk lags behind. */
const RECORD_INTERVAL_MS = 10_000
/** Applies to hosts that have responded, and to those that are still down a week after the restore. */
const SLOW_INTERVAL_MS = 60_000
const RECENT_MS = 7 * 24 * 3_600_000

/** What a {@link Fencer} needs from its host and the network. */
export interface FencerDeps extends FenceClient {
  readonly clock: Clock
  readonly store: Store
  readonly logger: FastifyBaseLogger
  /** Reports whether the server sees every voter. */
  readonly areAllVotersAlive: () => boolean
  /** Returns 0 if the local etcd is not running. */
  readonly readEtcdUptimeMs: () => Promise<number>
  /** Reports whether a majority of a cluster's members respond at these peer URLs, and are verified. */
  readonly hasVerifiedMajority: (clusterId: string, peerUrls: readonly string[]) => Promise<boolean>
  readonly isRestoreRunning: () => Promise<boolean>
}

export interface FencingOptions {
  /** The directory of the local standalone member. */
  readonly dataDir: string
  readonly member: AdmittedMember
  readonly shutdownSignal: AbortSignal
  /** Receives the number of unresolved conflicts with other clusters. */
  readonly onConflicts: (count: number) => void
}

/** Takes part in fencing from its construction until the server shuts down. */
export class Fencer {
  readonly #options: FencingOptions
  readonly #deps: FencerDeps
  readonly #quorum: QuorumTracker
  readonly #nonces: Nonces
  #state: FenceState = NO_FENCES
  #isStateStale = true
  /** The service record, which is more recent than the one on disk. */
  #servedAtMs = NEVER
  #isServing = false
  /** Anyone can request a report, so each record is signed only once. */
  #signed: ServiceRecord | undefined
  /** The time of the next attempt, by notice and server. */
  readonly #deliveries = new Map<string, number>()
  /** The superseded clusters that were serving at the previous check. */
  #servingIds: readonly string[] = []

  constructor (options: FencingOptions, deps: FencerDeps) {
    this.#options = options
    this.#deps = deps
    this.#quorum = new QuorumTracker(deps.clock, quorumLossTimeoutMs(options.member.runningFlags))
    this.#nonces = new Nonces(deps.clock)
    deps.store.onChange(event => {
      if (event.kind !== 'keys' || event.keys.some(isFenceKey)) this.#isStateStale = true
    })
    void this.#repeat('check for quorum', INTERVAL_MS, async () => this.#observe())
    void this.#repeat('record that the cluster is serving', RECORD_INTERVAL_MS, async () => this.#saveServiceRecord())
    void this.#repeat('check whether the local member is superseded', INTERVAL_MS, async () => this.#checkPeers())
    void this.#repeat('deliver the fence notices', INTERVAL_MS, async () => this.#deliverNotices())
    void this.#repeat('check the superseded clusters', MIN_SERVING_MS, async () => this.#checkSuperseded())
  }

  /** Returns the notices against the clusters that this one superseded, or else the one against this cluster. */
  async report (): Promise<FenceReport> {
    const { dataDir } = this.#options
    const member = await this.#readOwnMember()
    if (member === undefined) return { notices: [] }
    const common = { ...await this.#signServiceRecord(member), nonce: this.#nonces.issue() }
    // A fenced server passes its notice on, because the other cluster may not know all of the members.
    const fence = await readFence(dataDir, member)
    if (fence !== undefined) return { ...common, notices: [fence.notice] }
    const notices = this.#state.records.map(({ notice }) => notice)
    return this.#quorum.hasQuorum ? { ...common, notices, servingClusterId: member.clusterId } : { ...common, notices }
  }

  /** Stops the local member, unless its cluster has served since the notice. */
  async receiveNotice (notice: FenceNotice): Promise<NoticeOutcome> {
    const { dataDir } = this.#options
    const member = await this.#readOwnMember()
    if (member?.clusterId !== notice.clusterId) {
      await this.#fenceEarlierRestore(notice)
      return 'other-cluster'
    }
    if (!await isAuthentic(dataDir, notice)) return 'bad-signature'

    const decision = await this.#applyNotice(member, notice)
    if (decision.kind === 'stop') return 'fenced'
    if (decision.kind === 'undecided' || !this.#quorum.hasQuorum) return 'undecided'
    await this.#recordConflict(notice.supersededBy, notice)
    return 'refused'
  }

  /** Stops the local member, whatever it has served, because an operator's command is running now. */
  async receiveOrder (order: FenceOrder): Promise<NoticeOutcome> {
    const { dataDir } = this.#options
    const { notice, nonce } = order
    const member = await this.#readOwnMember()
    if (member?.clusterId !== notice.clusterId) return 'other-cluster'
    const caCert = await readCaCert(dataDir)
    if (caCert === undefined || !isAuthenticOrder(order, caCert)) return 'bad-signature'
    if (!this.#nonces.spend(nonce)) return 'undecided'
    await fenceMember(dataDir, member, { notice, cause: 'command' })
    this.#logFenced(notice)
    return 'fenced'
  }

  async #repeat (operation: string, intervalMs: number, action: () => Promise<unknown>): Promise<void> {
    const { clock, logger } = this.#deps
    let lastError: string | undefined
    await repeatEvery(intervalMs, this.#options.shutdownSignal, async () => {
      const error = await action().then(() => undefined, errorMessage)
      if (error !== undefined && error !== lastError) {
        logger.error({ event: 'fencing-failed' }, `cannot ${operation}: ${error}`)
      }
      lastError = error
    }, clock)
  }

  // The local member

  /** The server briefly outlives its member's move to another cluster, and must then act for neither. */
  async #readOwnMember (): Promise<AdmittedMember | undefined> {
    const { dataDir, member: { clusterId } } = this.#options
    const current = await readMemberFile(dataDir)
    return isAdmitted(current) && current.clusterId === clusterId ? current : undefined
  }

  /** A cluster that has lost must not stop another. */
  async #hasLost (): Promise<boolean> {
    const member = await this.#readOwnMember()
    return member === undefined || await readFence(this.#options.dataDir, member) !== undefined
  }

  /** Checks for quorum, and advances the service record if the cluster is serving. */
  async #observe (): Promise<Observation> {
    const { store, readEtcdUptimeMs } = this.#deps
    // The check proves only that there was quorum at some time after it began.
    const nowMs = this.#wallTimeMs()
    this.#quorum.record(await confirmQuorum(store))
    // Finding the process is expensive, and its age matters only while the server is younger.
    const isServerNew = this.#quorum.history(0).observedForMs < MIN_SERVING_MS
    const service = assessService(this.#quorum.history(isServerNew ? await readEtcdUptimeMs() : 0))
    this.#isServing = service === 'serving'
    if (this.#isServing) this.#servedAtMs = Math.max(this.#servedAtMs, nowMs)
    return { service, nowMs }
  }

  #wallTimeMs (): number {
    return Date.parse(this.#deps.clock.date())
  }

  async #saveServiceRecord (): Promise<void> {
    const member = await this.#readOwnMember()
    if (member !== undefined) await recordService(this.#options.dataDir, member, this.#servedAtMs)
  }

  async #signServiceRecord (member: AdmittedMember): Promise<Pick<FenceReport, 'service'>> {
    const { dataDir } = this.#options
    const caKey = await readFileIfExists(memberCaFiles(dataDir).key)
    const servedAtMs = Math.max(this.#servedAtMs, await readServedAtMs(dataDir, member))
    if (caKey === undefined || servedAtMs === NEVER) return {}
    const servedAt = new Date(servedAtMs).toISOString()
    const isServing = this.#isServing
    if (this.#signed?.servedAt !== servedAt || this.#signed.isServing !== isServing) {
      this.#signed = signServiceRecord({ clusterId: member.clusterId, servedAt, isServing }, caKey)
    }
    return { service: this.#signed }
  }

  /** Polls for a notice while a voter is missing, which is the case if a peer has been restored or fenced. */
  async #checkPeers (): Promise<void> {
    const member = await this.#readOwnMember()
    if (member === undefined || this.#deps.areAllVotersAlive()) return
    const evidence = await this.#pollPeers(member)
    if (evidence.notices.length > 0) await this.#enforce(member, evidence, await this.#observe())
  }

  async #applyNotice (member: AdmittedMember, notice: FenceNotice): Promise<FenceDecision> {
    const { dataDir } = this.#options
    const evidence: PeerEvidence = { ...NO_EVIDENCE, notices: [notice] }
    // Anyone can repeat a notice. If its outcome is already settled, it must not cause a query of etcd or the peers.
    const unobserved = { service: 'not-serving', nowMs: this.#wallTimeMs() } as const
    if (await readFence(dataDir, member) !== undefined) return this.#enforce(member, evidence, unobserved)
    if (await readServedAtMs(dataDir, member) >= issueTimeMs(notice)) return { kind: 'run' }
    const observation = await this.#observe()
    const { kind } = await assessFence(dataDir, member, this.#withOwnRecord(evidence), observation)
    // This member may have just joined, or have been down, while its peers served.
    const polled = kind === 'stop' ? await this.#pollPeers(member) : NO_EVIDENCE
    return this.#enforce(member, { ...polled, notices: [notice] }, observation)
  }

  async #pollPeers (member: AdmittedMember): Promise<PeerEvidence> {
    return pollPeers(this.#options.dataDir, member, { fetchReport: this.#deps.fetchReport })
  }

  #withOwnRecord (evidence: PeerEvidence): PeerEvidence {
    return { ...evidence, servedAtMs: Math.max(evidence.servedAtMs, this.#servedAtMs) }
  }

  async #enforce (member: AdmittedMember, evidence: PeerEvidence, observation: Observation): Promise<FenceDecision> {
    const { dataDir } = this.#options
    const wasFenced = await readFence(dataDir, member) !== undefined
    const decision = await enforceFence(dataDir, member, this.#withOwnRecord(evidence), observation)
    if (decision.kind === 'stop' && !wasFenced) this.#logFenced(decision.fence.notice)
    return decision
  }

  #logFenced (notice: FenceNotice): void {
    this.#deps.logger.error({ event: 'member-fenced' }, `stopped the local member: ${describeNotice(notice)}`)
  }

  // The clusters that this one replaced

  async #refreshState (): Promise<void> {
    if (!this.#isStateStale) return
    const { dataDir, member, onConflicts } = this.#options
    // Clear the flag first, so that a change during the read sets it again.
    this.#isStateStale = false
    const state = await syncFenceState(dataDir, member, this.#deps.store).catch(() => undefined)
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

  async #deliver ({ notice }: FenceRecord, server: string): Promise<void> {
    const { clock, deliverNotice, fetchReport } = this.#deps
    const key = `${notice.signature} ${server}`
    if (clock.now() < (this.#deliveries.get(key) ?? 0)) return
    const outcome = await deliverNotice(server, notice)
    const isUrgent = outcome === 'undecided' && this.#wallTimeMs() - issueTimeMs(notice) < RECENT_MS
    if (!isUrgent) this.#deliveries.set(key, clock.now() + SLOW_INTERVAL_MS)
    if (outcome === 'refused') await this.#recordConflict(notice.clusterId, notice)
    if (outcome !== 'other-cluster') return
    for (const other of (await fetchReport(server)).notices) await this.#fenceEarlierRestore(other)
  }

  /** Members without a server cannot refuse a notice. A single check could catch members that are about to obey. */
  async #checkSuperseded (): Promise<void> {
    const previousIds = this.#servingIds
    this.#servingIds = []
    for (const { notice, peerUrls } of this.#state.records) {
      const { clusterId } = notice
      if (!await this.#deps.hasVerifiedMajority(clusterId, peerUrls) || await this.#hasLost()) continue
      this.#servingIds = [...this.#servingIds, clusterId]
      if (previousIds.includes(clusterId)) await this.#recordConflict(clusterId, notice)
    }
  }

  /** Raises an alert, on which no decision depends. Best effort: the conflict is detected again within a minute. */
  async #recordConflict (rivalId: string, notice: FenceNotice): Promise<void> {
    const { logger, store, hasVerifiedMajority } = this.#deps
    if (this.#state.conflicts.some(({ clusterId }) => clusterId === rivalId)) return
    // Any host can replay the notice of a cluster that an operator has since fenced.
    const record = this.#state.records.find(record => record.notice.clusterId === rivalId)
    const isOverruled = record !== undefined && notice.supersededBy === rivalId
    if (isOverruled && !await hasVerifiedMajority(rivalId, record.peerUrls)) return
    logger.error({ event: 'split-brain', clusterId: rivalId },
      `split brain: this cluster and cluster ${rivalId} are both serving. Run \`lockkeeper doctor\``)
    const stored = await putConflict(store, rivalId, notice)
    if (!stored.ok) logger.error({ event: 'fencing-failed' }, `cannot record a split brain: ${stored.failure.message}`)
  }

  async #fenceEarlierRestore (other: FenceNotice): Promise<void> {
    const { dataDir, member } = this.#options
    const { store, logger, isRestoreRunning } = this.#deps
    const issued = this.#state.records.map(({ notice }) => notice)
    const statement = supersedeEarlierRestore(other, member.clusterId, issued)
    if (statement === undefined || !await isAuthentic(dataDir, other) || await this.#hasLost()) return
    const caKey = await readFileIfExists(memberCaFiles(dataDir).key)
    // A running restore yields to the other one instead. See src/member/restore/finish.ts.
    if (caKey === undefined || await isRestoreRunning()) return
    // The earlier restore has probably reused the hosts of the original cluster.
    const { peerUrls = [], servers = [] } =
      this.#state.records.find(({ notice }) => notice.clusterId === other.clusterId) ?? {}
    const addresses = { peerUrls: [...new Set([other.peerUrl, ...peerUrls])], servers }
    logger.warn({ event: 'earlier-restore-found', clusterId: statement.clusterId }, 'fencing an earlier restore')
    await putFenceRecord(store, signRecord(signNotice(statement, caKey), addresses, caKey))
  }
}
