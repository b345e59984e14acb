/**
 * A client for the fencing routes. It sends no credentials and does not verify the server, which may have a different
 * CA after a restore. What counts as evidence is authenticated by its signature instead.
 */
import { requestUnverified } from '../../api/client/http.ts'
import type { HttpResponse } from '../../api/client/http.ts'
import { HEX_ID, jsonParser, STRING, TEXT, TEXTS } from '../../lib/json.ts'
import type { FenceNotice, FenceReceipt, FenceReport } from '../api/fence-schemas.ts'
import { findRunningClusters, hasMajority } from '../etcd/clusters.ts'
import type { RunningCluster } from '../etcd/clusters.ts'
import { withPeerClient } from '../etcd/peers.ts'
import type { AdmittedMember } from '../state/member-file.ts'
import { FENCE_NOTICE, isAuthenticReceipt, SERVICE_RECORD, signOrder } from './notice.ts'

export const FENCES_PATH = '/v1beta1/fences'
export const ORDERS_PATH = `${FENCES_PATH}/orders`
const FETCH_TIMEOUT_MS = 2_000
/** Before it responds, the server checks its quorum, polls its peers, stores the notice and kills etcd. */
const DELIVERY_TIMEOUT_MS = 8_000
const MAX_BODY_LENGTH = 64 * 1024
/** A nonce can lapse, or be spent through another URL of the same server. */
const ORDER_ATTEMPTS = 3

/** The reason code with which a server reports each outcome other than `fenced`. */
export const NOTICE_REASONS = {
  'refused': 'FenceRefused',
  'undecided': 'FenceUndecided',
  'other-cluster': 'FenceNotApplicable',
  'bad-signature': 'FenceSignatureInvalid'
} as const

/** What a member did with a notice or an order. After `undecided`, it is worth sending again. */
export type NoticeOutcome = 'fenced' | keyof typeof NOTICE_REASONS

/** What a member did with an order. */
export interface OrderResult {
  /** Unverified. */
  readonly outcome: NoticeOutcome
  /** Set if the server has proved that its member is fenced. */
  readonly receipt?: FenceReceipt
}

/** The calls that a node makes to the nodes of other clusters. */
export const httpFenceClient = {
  fetchReport: fetchFenceReport,
  deliverNotice: deliverFenceNotice,
  deliverOrder: deliverFenceOrder,
  findClusters: findVerifiedClusters,
  listQuorumIds
}
export type FenceClient = Readonly<typeof httpFenceClient>

const parseReport = jsonParser({
  type: 'object',
  properties: {
    clusterId: HEX_ID,
    servingClusterId: HEX_ID,
    ca: TEXT,
    notices: { type: 'array', items: FENCE_NOTICE },
    service: SERVICE_RECORD,
    nonce: TEXT
  },
  required: ['notices']
})
const parseReceipt = jsonParser({
  type: 'object',
  properties: { peerUrl: TEXT, members: TEXTS, signature: TEXT },
  required: ['peerUrl', 'members', 'signature']
})
const parseProblem = jsonParser({ type: 'object', properties: { reason: STRING }, required: ['reason'] })

/** Finds the clusters that run at some peer URLs under a member's CA. Finds none if its certificate is unreadable. */
async function findVerifiedClusters (
  { etcd: tls }: AdmittedMember, peerUrls: readonly string[]
): Promise<readonly RunningCluster[]> {
  if (tls === undefined) return []
  return withPeerClient(tls, async client => findRunningClusters(client, peerUrls)).catch(() => [])
}

/** Lists the clusters from {@link findVerifiedClusters} of which a majority responded. */
async function listQuorumIds (member: AdmittedMember, peerUrls: readonly string[]): Promise<string[]> {
  return (await findVerifiedClusters(member, peerUrls)).filter(hasMajority).map(({ clusterId }) => clusterId)
}

/** Fetches a server's unverified report, which a 429 includes too. Returns an empty one on any failure. */
export async function fetchFenceReport (serverUrl: string): Promise<FenceReport> {
  const response = await send(serverUrl, FENCES_PATH, FETCH_TIMEOUT_MS)
  return parseReport(response?.text ?? '') ?? { notices: [] }
}

/** Delivers a notice to a server, and returns its unverified response. Idempotent, and never rejects. */
export async function deliverFenceNotice (serverUrl: string, notice: FenceNotice): Promise<NoticeOutcome> {
  return toOutcome(await send(serverUrl, FENCES_PATH, DELIVERY_TIMEOUT_MS, notice))
}

/**
 * Orders a server to stop its member even if it is serving. Only a command may call this. The order includes the
 * server's nonce, so it cannot be replayed later.
 * @param caKey the PEM key that signed the notice
 * @param beforeStop awaited before the order stops a member that is not fenced yet. It may throw to prevent that.
 */
export async function deliverFenceOrder (
  serverUrl: string, notice: FenceNotice, caKey: string, beforeStop?: () => Promise<void>
): Promise<OrderResult> {
  for (let attempt = 0; attempt < ORDER_ATTEMPTS; attempt++) {
    const { nonce, clusterId, notices } = await fetchFenceReport(serverUrl)
    if (nonce === undefined) break
    const isFenced = notices.some(other => other.clusterId === clusterId)
    if (clusterId === notice.clusterId && !isFenced) await beforeStop?.()
    const order = signOrder(notice, nonce, caKey)
    const response = await send(serverUrl, ORDERS_PATH, DELIVERY_TIMEOUT_MS, order)
    const receipt = parseReceipt(response?.text ?? '')
    if (receipt !== undefined && isAuthenticReceipt(receipt, order, caKey)) return { outcome: 'fenced', receipt }
    const outcome = toOutcome(response)
    if (outcome !== 'undecided') return { outcome }
  }
  return { outcome: 'undecided' }
}

function toOutcome (response: HttpResponse | undefined): NoticeOutcome {
  if (response === undefined) return 'undecided'
  if (response.status === 204) return 'fenced'
  const reason = parseProblem(response.text)?.reason
  // The server of an attached cluster has no fencing routes.
  if (reason === 'NotFound') return 'other-cluster'
  const outcomes = Object.keys(NOTICE_REASONS) as Array<keyof typeof NOTICE_REASONS>
  return outcomes.find(outcome => NOTICE_REASONS[outcome] === reason) ?? 'undecided'
}

async function send (
  serverUrl: string, path: string, timeoutMs: number, json?: object
): Promise<HttpResponse | undefined> {
  try {
    const { unverified } = await requestUnverified(new URL(path, serverUrl), {
      method: json === undefined ? 'GET' : 'POST',
      json,
      signal: AbortSignal.timeout(timeoutMs),
      maxBodyLength: MAX_BODY_LENGTH
    })
    return unverified
  } catch {
    return undefined // The URL is invalid, or the server is down. Both are expected after a disaster.
  }
}

/**
 * Sends a server the same statement under several keys, until it does not reject the key.
 * @returns the last result, or undefined if there is nothing to send
 */
export async function deliverUnderAnyKey<Signed, Result extends Pick<OrderResult, 'outcome'>> (
  versions: readonly Signed[], deliver: (version: Signed) => Promise<Result>
): Promise<Result | undefined> {
  let result: Result | undefined
  for (const version of versions) {
    result = await deliver(version)
    if (result.outcome !== 'bad-signature') break
  }
  return result
}
