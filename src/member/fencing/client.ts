/**
 * A client for the fencing routes. It sends no credentials and does not verify the server, which may have a different
 * CA after a restore. A notice is authenticated by its signature instead.
 */
import { requestUnverified } from '../../api/http.ts'
import type { HttpResponse } from '../../api/http.ts'
import type { FenceNotice, FenceReport } from '../../api/schemas.ts'
import { BOOLEAN, HEX_ID, jsonParser, STRING, TEXT } from '../../lib/json.ts'

export const FENCES_PATH = '/v1beta1/fences'
const FETCH_TIMEOUT_MS = 2_000
/** The server responds only after it has stored the notice and killed etcd. */
const DELIVERY_TIMEOUT_MS = 5_000
const MAX_BODY_LENGTH = 64 * 1024

/** The JSON Schema of {@link FenceNotice}, for code that must not load the server's schemas. */
export const FENCE_NOTICE = {
  type: 'object',
  properties: {
    clusterId: HEX_ID, supersededBy: HEX_ID, peerUrl: TEXT, issuedAt: TEXT, isForced: BOOLEAN, signature: TEXT
  },
  required: ['clusterId', 'supersededBy', 'peerUrl', 'issuedAt', 'isForced', 'signature'],
  additionalProperties: false
} as const

/** The reason code with which a server reports each outcome other than `fenced`. */
export const NOTICE_REASONS = {
  'refused': 'FenceRefused',
  'undecided': 'FenceUndecided',
  'other-cluster': 'FenceNotApplicable',
  'bad-signature': 'FenceSignatureInvalid'
} as const

/** What a member did with a notice. After `undecided`, it is worth sending again. */
export type NoticeOutcome = 'fenced' | keyof typeof NOTICE_REASONS

const parseReport = jsonParser({
  type: 'object',
  properties: { servingClusterId: HEX_ID, notices: { type: 'array', items: FENCE_NOTICE } },
  required: ['notices']
})
const parseProblem = jsonParser({ type: 'object', properties: { reason: STRING }, required: ['reason'] })

/** Fetches a server's unverified report. Returns an empty one on any failure. */
export async function fetchFenceReport (serverUrl: string): Promise<FenceReport> {
  return parseReport((await send(serverUrl, FETCH_TIMEOUT_MS))?.text ?? '') ?? { notices: [] }
}

/** Delivers a notice to a server, and returns its unverified response. Idempotent, and never rejects. */
export async function deliverFenceNotice (serverUrl: string, notice: FenceNotice): Promise<NoticeOutcome> {
  const response = await send(serverUrl, DELIVERY_TIMEOUT_MS, notice)
  if (response === undefined) return 'undecided'
  if (response.status === 204) return 'fenced'
  const reason = parseProblem(response.text)?.reason
  // The server of an attached cluster has no fencing routes.
  if (reason === 'NotFound') return 'other-cluster'
  const outcomes = Object.keys(NOTICE_REASONS) as Array<keyof typeof NOTICE_REASONS>
  return outcomes.find(outcome => NOTICE_REASONS[outcome] === reason) ?? 'undecided'
}

async function send (serverUrl: string, timeoutMs: number, notice?: FenceNotice): Promise<HttpResponse | undefined> {
  try {
    const { unverified } = await requestUnverified(new URL(FENCES_PATH, serverUrl), {
      method: notice === undefined ? 'GET' : 'POST',
      json: notice,
      signal: AbortSignal.timeout(timeoutMs),
      maxBodyLength: MAX_BODY_LENGTH
    })
    return unverified
  } catch {
    return undefined // The URL is invalid, or the server is down. Both are expected after a disaster.
  }
}
