/** Stops another cluster for `fence` and `member unfence`, and verifies that it has stopped. */
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { formatHosts, formatUrl } from '../../lib/net.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import { listOrigins } from '../etcd/clusters.ts'
import type { Remedies } from '../remedies.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { deliverUnderAnyKey, httpFenceClient } from './client.ts'
import { hasStopped, judgeStop } from './evidence.ts'
import type { StopEvidence, StopVerdict } from './evidence.ts'
import { listApiUrls } from './fence.ts'
import { provesService } from './notice.ts'
import type { PreparedOrder } from './orders.ts'
import type { ClusterAddresses } from './records.ts'

/** Members whose server this host cannot reach get the notice from their peers within a few seconds. */
const HOST_TIMEOUT_MS = 15_000
/** Longer than for hosts: a node that its orchestrator has fenced has stopped only once it runs in another cluster. */
const ORCHESTRATED_TIMEOUT_MS = 60_000
const POLL_INTERVAL_MS = 1_000
const CAVEAT = 'Keep etcd stopped there, because a notice may not stop it in time.'

export interface StopRequest extends ClusterAddresses {
  /** The cluster to stop. The addresses are only where the search for its members begins. */
  readonly clusterId: string
  /** The local member, whose certificate verifies the others. */
  readonly member: AdmittedMember
  /** Under an orchestrator, the peer URLs of all its nodes. The cluster has no members elsewhere. */
  readonly nodeUrls?: readonly string[] | undefined
  readonly isAssumedLost: boolean
  /** Called before each attempt, which it may prevent by throwing. Returns an order for each key that this host has. */
  readonly prepareOrders: () => Promise<readonly PreparedOrder[]>
  /** Awaited before an order stops a member that is not fenced yet. It may throw to prevent that. */
  readonly beforeStop?: () => Promise<void>
}

/** Includes the addresses that the members have revealed. */
interface StopResult extends ClusterAddresses {
  readonly clusterId: string
  readonly verdict: StopVerdict
  /** Whether any member has given a verified response. */
  readonly hasMemberList: boolean
  /** Whether any server has proved that it obeyed, which shows that the key is right. */
  readonly hasReceipt: boolean
}

/**
 * Orders the members of a cluster to stop, and follows their member lists to the others. Idempotent.
 * @throws UsageError if its servers reject the key
 */
export async function stopCluster (request: StopRequest): Promise<StopResult> {
  const search = new Search(request)
  const timeoutMs = request.nodeUrls === undefined ? HOST_TIMEOUT_MS : ORCHESTRATED_TIMEOUT_MS
  const { verdict } = await retryUntilOk(async () => {
    const verdict = judgeStop(await search.orderAll(), request.isAssumedLost)
    return { ok: hasStopped(verdict), verdict }
  }, { intervalMs: POLL_INTERVAL_MS, timeoutMs })
  const { peerUrls, hasMemberList, hasReceipt } = search
  return { clusterId: request.clusterId, peerUrls, servers: request.servers, verdict, hasMemberList, hasReceipt }
}

/** Accumulates what the members have said, because one that has stopped may not respond again. */
class Search {
  readonly #request: StopRequest
  readonly #memberLists: Array<readonly string[]> = []
  readonly #stoppedUrls = new Set<string>()

  constructor (request: StopRequest) {
    this.#request = request
  }

  /** The addresses that are known so far. Their number is bounded, so the search ends. */
  get peerUrls (): string[] {
    const { peerUrls, nodeUrls = [] } = this.#request
    return listOrigins([...peerUrls, ...nodeUrls, ...this.#memberLists.flat()])
  }

  get hasMemberList (): boolean {
    return this.#memberLists.length > 0
  }

  get hasReceipt (): boolean {
    return this.#stoppedUrls.size > 0
  }

  /** Sends the orders and checks their effect, until no response reveals another member. */
  async orderAll (): Promise<StopEvidence> {
    for (;;) {
      const { peerUrls } = this
      const servers = listApiUrls({ peerUrls, servers: this.#request.servers })
      const orders = await this.#request.prepareOrders()
      await this.#sendOrders(orders, servers)
      const facts = await this.#observe(peerUrls, servers, orders.map(({ caKey }) => caKey))
      if (this.peerUrls.length === peerUrls.length) return facts
    }
  }

  async #sendOrders (orders: readonly PreparedOrder[], servers: readonly string[]): Promise<void> {
    const results = await Promise.all(servers.map(async url => deliverUnderAnyKey(orders, async ({ notice, caKey }) => {
      return httpFenceClient.deliverOrder(url, notice, caKey, this.#request.beforeStop)
    })))
    for (const { peerUrl, members } of results.flatMap(result => result?.receipt ?? [])) {
      this.#stoppedUrls.add(peerUrl)
      this.#addList(members)
    }
    const rejectingUrls = servers.filter((_url, index) => results[index]?.outcome === 'bad-signature')
    if (rejectingUrls.length > 0 && !this.hasReceipt) throw otherCaError(this.#request.clusterId, rejectingUrls)
  }

  async #observe (
    peerUrls: readonly string[], servers: readonly string[], caKeys: readonly string[]
  ): Promise<StopEvidence> {
    const { clusterId, member, nodeUrls } = this.#request
    const [clusters, reports] = await Promise.all([
      httpFenceClient.findClusters(member, peerUrls),
      Promise.all(servers.map(async url => ({ url, report: await httpFenceClient.fetchReport(url) })))
    ])
    const running = clusters.find(cluster => cluster.clusterId === clusterId)?.responses ?? []
    const others = clusters.filter(cluster => cluster.clusterId !== clusterId).flatMap(({ responses }) => responses)
    for (const { members } of running) this.#addList(members.flatMap(({ peerURLs }) => peerURLs))
    const claims = reports.filter(({ report }) => report.servingClusterId === clusterId)
    const proofs = claims.filter(({ report }) => caKeys.some(key => provesService(report, clusterId, key, Date.now())))
    return {
      memberLists: this.#memberLists,
      nodeUrls,
      stoppedUrls: [...this.#stoppedUrls],
      reassignedUrls: [member.peerUrl, ...others.map(({ url }) => url)],
      runningUrls: running.map(({ url }) => url),
      servingUrls: proofs.map(({ url }) => url),
      claimingUrls: claims.map(({ url }) => url)
    }
  }

  /** A member whose data is unreadable lists no members. */
  #addList (peerUrls: readonly string[]): void {
    const members = listOrigins(peerUrls)
    if (members.length > 0) this.#memberLists.push(members)
  }
}

/** Returns the peer URLs that members on these hosts have by default. */
export function toPeerUrls (hosts: readonly string[]): string[] {
  return hosts.map(host => formatUrl('https', host, PEER_PORT))
}

/** Names the servers that reject the key. In a rotation, the other hosts and the backups may lack theirs. */
function otherCaError (clusterId: string, rejectingUrls: readonly string[]): UsageError {
  return new UsageError(`cannot fence ${clusterId}: its CA has another key`, {
    code: 'CaKeysMissing',
    hint: `Copy pki/ca.key from the member's directory on ${formatHosts(rejectingUrls)}, and pass it with --ca-key`
  })
}

/**
 * Returns sentences on what was observed of a cluster that has stopped.
 * @param rerun the instruction with which to try again
 * @throws LockkeeperError if it was not seen to have stopped
 */
export function requireStopped (result: StopResult, remedies: Remedies, rerun = 'run this command again'): string {
  const { clusterId, peerUrls, verdict, hasMemberList } = result
  const unconfirmed = `cannot confirm that cluster ${clusterId} has stopped`
  const assumeLost = `If you have made sure that they are down and will stay down, ${rerun} with --assume-lost`
  switch (verdict.kind) {
    case 'running':
      throw new LockkeeperError(`members of cluster ${clusterId} are still running`, {
        code: 'SplitBrain',
        hint: `Stop them on ${formatHosts(verdict.urls)}: ${remedies.stopNodes}. Then ${rerun} with --assume-lost`
      })
    case 'claimed':
      throw new LockkeeperError(`${unconfirmed}: an unverified server says that it is serving`, {
        code: 'SplitBrain',
        hint: `If it has members on ${formatHosts(verdict.urls)}, ${remedies.stopNodes}. ${assumeLost}`
      })
    case 'silent':
      throw new LockkeeperError(`${unconfirmed}: its members on ${formatHosts(verdict.urls)} did not respond, and ` +
        'may still be serving', { code: 'MembersSilent', hint: `Once they are reachable, ${rerun}. ${assumeLost}` })
    case 'unreached': {
      const responses = `${hasMemberList ? 'too few' : 'none'} of its members responded on ${formatHosts(peerUrls)}`
      throw new LockkeeperError(`${unconfirmed}: ${responses}, and it may have members elsewhere`,
        { code: 'MembersSilent', hint: `To reach them, ${rerun} with --host and the address of one. ${assumeLost}` })
    }
    case 'declared-lost':
      if (verdict.urls.length === 0) return `Assuming that cluster ${clusterId} is lost. Keep its members stopped.`
      return `Assuming that the members of cluster ${clusterId} on ${formatHosts(verdict.urls)} are lost. ${CAVEAT}`
    case 'stopped':
      if (verdict.urls.length === 0) return `Fenced cluster ${clusterId}.`
      return `Cluster ${clusterId} has no quorum. Its members on ${formatHosts(verdict.urls)} are not fenced. ${CAVEAT}`
  }
}
