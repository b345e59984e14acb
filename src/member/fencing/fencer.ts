/** A server's part in fencing: it stops its own member if superseded, and runs {@link Predecessors}. */
import { errorMessage } from '../../lib/errors.ts'
import { replaceHost } from '../../lib/net.ts'
import { repeatEvery } from '../../lib/poll.ts'
import { fingerprint } from '../../pki/certificates.ts'
import { selectServiceKey } from '../../pki/trust/trust.ts'
import type { FenceNotice, FenceOrder, FenceReceipt, FenceReport, ServiceRecord } from '../api/fence-schemas.ts'
import { readTrust } from '../state/certificates.ts'
import { readKnownServers } from '../state/cluster-cache.ts'
import { readDataIds } from '../state/directory.ts'
import { isAdmitted, readMemberFile } from '../state/member-file.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { ignoreUnreadableData } from '../storage/data-file.ts'
import { readLocalMember } from '../storage/local-member.ts'
import type { FenceClient, NoticeOutcome, OrderResult } from './client.ts'
import { assessFence, enforceFence, isAuthentic, listPeerApiUrls, NO_EVIDENCE, pollPeers, readCaCert } from './fence.ts'
import type { PeerEvidence, SelfObservation } from './fence.ts'
import { readFence, readServedAtMs, recordService } from './files.ts'
import { describeNotice } from './messages.ts'
import { Nonces } from './nonces.ts'
import { isAuthenticOrder, signReceipt, signServiceRecord } from './notice.ts'
import { Predecessors } from './predecessors.ts'
import type { PredecessorDeps, PredecessorOptions } from './predecessors.ts'
import { QuorumTracker } from './quorum-tracker.ts'
import { assessService, issueTimeMs, latestPastMs, MIN_SERVING_MS, NEVER, quorumLossTimeoutMs } from './rules.ts'
import type { FenceDecision } from './rules.ts'
import { probeQuorum } from './state.ts'
import { fenceMember } from './stop-member.ts'

/** Bounds how long superseded members that return can serve clients. */
const INTERVAL_MS = 2_000
/** Bounds how far the service record on disk lags behind. */
const RECORD_INTERVAL_MS = 10_000

/** What a {@link Fencer} needs from its host and the network. */
export interface FencerDeps extends PredecessorDeps, Pick<FenceClient, 'findClusters'> {
  /** Reports whether the server sees every voter. */
  readonly areAllVotersAlive: () => boolean
  /** Returns 0 if the local etcd is not running. */
  readonly readEtcdUptimeMs: () => Promise<number>
}

export interface FencingOptions extends Omit<PredecessorOptions, 'hasLost'> {
  readonly shutdownSignal: AbortSignal
}

/** Takes part in fencing from its construction until the server shuts down. */
export class Fencer {
  readonly #options: FencingOptions
  readonly #deps: FencerDeps
  readonly #quorum: QuorumTracker
  readonly #nonces: Nonces
  readonly #predecessors: Predecessors
  /** The service record, which is more recent than the one on disk. */
  #servedAtMs = NEVER
  #isServing = false
  /** Anyone can request a report, so each record is signed only once. */
  #signed: ServiceRecord | undefined
  /** The signature of the last notice that was logged as ignored. That notice arrives again every few seconds. */
  #ignoredSignature: string | undefined

  constructor (options: FencingOptions, deps: FencerDeps) {
    this.#options = options
    this.#deps = deps
    this.#quorum = new QuorumTracker(deps.clock, quorumLossTimeoutMs(options.member.runningFlags))
    this.#nonces = new Nonces(deps.clock)
    this.#predecessors = new Predecessors({ ...options, hasLost: async () => this.#hasLost() }, deps)
    void this.#repeat('check for quorum', INTERVAL_MS, async () => this.#trackService())
    void this.#repeat('record that the cluster is serving', RECORD_INTERVAL_MS, async () => this.#saveServiceRecord())
    void this.#repeat('check whether the local member is superseded', INTERVAL_MS, async () => this.#applyPeerNotices())
    void this.#repeat('deliver the fence notices', INTERVAL_MS, async () => this.#predecessors.deliverNotices())
    void this.#repeat('check the superseded clusters', MIN_SERVING_MS, async () => this.#predecessors.recordSurvivors())
  }

  /** Returns the notices against the clusters that this one superseded, or else the one against this cluster. */
  async report (): Promise<FenceReport> {
    const { memberDir } = this.#options
    const member = await this.#readOwnMember()
    if (member === undefined) return { notices: [] }
    const data = await readDataIds(memberDir)
    const trust = await readTrust(memberDir)
    const service = await this.#signServiceRecord(member, selectServiceKey(trust))
    const common = { ...data && { clusterId: data.clusterId }, ...service, nonce: this.#nonces.issue() }
    // A fenced server passes its notice on, because the other cluster may not know all of the members.
    const fence = await readFence(memberDir, member)
    if (fence !== undefined) return { ...common, notices: [fence.notice] }
    const report = { ...common, notices: this.#predecessors.notices }
    if (!this.#quorum.hasQuorum) return report
    return { ...report, servingClusterId: member.clusterId, ...trust.ca && { ca: fingerprint(trust.ca.cert) } }
  }

  /**
   * Stops the local member, if the successor is serving, and the member's cluster has not served since the notice.
   * @param sender the address from which the notice came. The successor may have moved there.
   */
  async receiveNotice (notice: FenceNotice, sender?: string): Promise<NoticeOutcome> {
    const { memberDir } = this.#options
    const member = await this.#readOwnMember()
    if (member?.clusterId !== notice.clusterId) {
      await this.#predecessors.fenceEarlierRestore(notice)
      return 'other-cluster'
    }
    if (!await isAuthentic(memberDir, notice)) return 'bad-signature'

    const decision = await this.#applyNotice(member, notice, sender)
    if (decision.kind === 'stop') return 'fenced'
    if (decision.kind !== 'run' || !this.#quorum.hasQuorum) return 'undecided'
    await this.#predecessors.recordConflict(notice.supersededBy, notice)
    return 'refused'
  }

  /** Handles an order from an operator's command. A valid order stops the local member even if it is serving. */
  async receiveOrder (order: FenceOrder): Promise<OrderResult> {
    const { memberDir } = this.#options
    const { notice, nonce } = order
    const member = await this.#readOwnMember()
    if (member?.clusterId !== notice.clusterId) return { outcome: 'other-cluster' }
    const caCert = await readCaCert(memberDir)
    if (caCert === undefined || !isAuthenticOrder(order, caCert)) return { outcome: 'bad-signature' }
    if (!this.#nonces.spend(nonce)) return { outcome: 'undecided' }
    await fenceMember(memberDir, member, { notice, cause: 'command' })
    this.#logFenced(notice)
    const caKey = (await readTrust(memberDir)).ca?.key
    if (caKey === undefined) return { outcome: 'fenced' }
    return { outcome: 'fenced', receipt: signReceipt(await this.#describeMembership(member), order, caKey) }
  }

  /** Reads the membership from the data, because etcd is stopped. Lists no members if that is unreadable. */
  async #describeMembership ({ peerUrl }: AdmittedMember): Promise<Omit<FenceReceipt, 'signature'>> {
    const stored = await readLocalMember(this.#options.memberDir.findEtcdDir()).catch(ignoreUnreadableData)
    const [registeredUrl] = stored?.peerUrls ?? []
    if (stored === undefined || registeredUrl === undefined) return { peerUrl, members: [] }
    return { peerUrl: registeredUrl, members: [registeredUrl, ...stored.otherPeerUrls.flat()] }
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

  /**
   * Returns the local member, unless it has left this server's cluster. The server keeps running briefly after that.
   */
  async #readOwnMember (): Promise<AdmittedMember | undefined> {
    const { memberDir, member: { clusterId } } = this.#options
    const current = await readMemberFile(memberDir)
    return isAdmitted(current) && current.clusterId === clusterId ? current : undefined
  }

  async #hasLost (): Promise<boolean> {
    const member = await this.#readOwnMember()
    return member === undefined || await readFence(this.#options.memberDir, member) !== undefined
  }

  /** Checks for quorum, and advances the service record if the cluster is serving. */
  async #trackService (): Promise<SelfObservation> {
    const { store, readEtcdUptimeMs } = this.#deps
    // The check proves only that there was quorum at some time after it began.
    const nowMs = this.#wallTimeMs()
    this.#quorum.record(await probeQuorum(store))
    // Finding etcd's process is expensive, and its uptime matters only during the server's first MIN_SERVING_MS.
    const isServerNew = this.#quorum.history(0).observedForMs < MIN_SERVING_MS
    const etcdUptimeMs = isServerNew ? await readEtcdUptimeMs() : 0
    const service = assessService(this.#quorum.history(etcdUptimeMs))
    this.#isServing = service === 'serving'
    this.#servedAtMs = latestPastMs([this.#servedAtMs, this.#isServing ? nowMs : NEVER], this.#wallTimeMs())
    return { service, nowMs }
  }

  #wallTimeMs (): number {
    return Date.parse(this.#deps.clock.date())
  }

  async #saveServiceRecord (): Promise<void> {
    const member = await this.#readOwnMember()
    if (member !== undefined) await recordService(this.#options.memberDir, member, this.#servedAtMs)
  }

  async #signServiceRecord (member: AdmittedMember, caKey: string | undefined): Promise<Pick<FenceReport, 'service'>> {
    const { memberDir } = this.#options
    const servedAtMs = Math.max(this.#servedAtMs, await readServedAtMs(memberDir, member))
    if (caKey === undefined || servedAtMs === NEVER) return {}
    const servedAt = new Date(servedAtMs).toISOString()
    const isServing = this.#isServing
    if (this.#signed?.servedAt === servedAt && this.#signed.isServing === isServing) return { service: this.#signed }
    this.#signed = signServiceRecord({ clusterId: member.clusterId, servedAt, isServing }, caKey)
    return { service: this.#signed }
  }

  /** Polls for a notice while a voter is missing, which is the case if a peer has been restored or fenced. */
  async #applyPeerNotices (): Promise<void> {
    const member = await this.#readOwnMember()
    if (member === undefined || this.#deps.areAllVotersAlive()) return
    const evidence = await pollPeers(this.#options.memberDir, member, { client: this.#deps })
    if (evidence.notices.length === 0) return
    const observation = await this.#trackService()
    await this.#enforce(member, evidence, observation)
  }

  async #applyNotice (member: AdmittedMember, notice: FenceNotice, sender: string | undefined): Promise<FenceDecision> {
    const { memberDir } = this.#options
    const evidence: PeerEvidence = { ...NO_EVIDENCE, notices: [notice] }
    // Anyone can repeat a notice. If its outcome is already settled, it must not cause a query of etcd or the peers.
    const isFenced = await readFence(memberDir, member) !== undefined
    if (isFenced) return this.#enforce(member, evidence, { service: 'not-serving', nowMs: this.#wallTimeMs() })
    const hasServedSince = await readServedAtMs(memberDir, member) >= issueTimeMs(notice)
    if (hasServedSince) return { kind: 'run' }

    const observation = await this.#trackService()
    const tentative = await assessFence(memberDir, member, this.#withOwnRecord(evidence), observation)
    if (tentative.kind !== 'report') return this.#enforce(member, evidence, observation)
    // This member may have just joined, or have been down, while its peers served.
    const senderUrls = sender === undefined ? [] : [replaceHost(notice.peerUrl, sender)]
    const extraServers = listPeerApiUrls(senderUrls, await readKnownServers(memberDir, member))
    const polled = await pollPeers(memberDir, member, { notices: [notice], extraServers, client: this.#deps })
    return this.#enforce(member, polled, observation)
  }

  #withOwnRecord (evidence: PeerEvidence): PeerEvidence {
    return { ...evidence, servedAtMs: Math.max(evidence.servedAtMs, this.#servedAtMs) }
  }

  async #enforce (
    member: AdmittedMember, evidence: PeerEvidence, observation: SelfObservation
  ): Promise<FenceDecision> {
    const { memberDir } = this.#options
    const wasFenced = await readFence(memberDir, member) !== undefined
    const decision = await enforceFence(memberDir, member, this.#withOwnRecord(evidence), observation)
    if (decision.kind === 'stop' && !wasFenced) this.#logFenced(decision.fence.notice)
    if (decision.kind === 'report') this.#logIgnored(decision.notice)
    return decision
  }

  #logIgnored (notice: FenceNotice): void {
    if (notice.signature === this.#ignoredSignature) return
    this.#ignoredSignature = notice.signature
    const message = `${describeNotice(notice)}, which was not seen serving. The local member keeps running`
    this.#deps.logger.warn({ event: 'notice-ignored' }, message)
  }

  #logFenced (notice: FenceNotice): void {
    this.#deps.logger.error({ event: 'member-fenced' }, `stopped the local member: ${describeNotice(notice)}`)
  }
}
