/**
 * A client for the fencing routes. It sends no credentials and does not verify the server, which may have a different
 * CA after a restore. A notice is authenticated by its signature instead.
 */
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import { HEX_ID, jsonParser, TEXT } from '../lib/json.ts'
import type { FenceNotice } from './schemas.ts'

export const FENCES_PATH = '/v1beta1/fences'
const FETCH_TIMEOUT_MS = 2_000
/** The server responds only after it has stored the notice and killed etcd. */
const DELIVERY_TIMEOUT_MS = 5_000
const MAX_BODY_LENGTH = 256 * 1024

/** The JSON Schema of {@link FenceNotice}, for code that must not load the server's schemas. */
export const FENCE_NOTICE = {
  type: 'object',
  properties: { clusterId: HEX_ID, supersededBy: HEX_ID, restoredOn: TEXT, restoredAt: TEXT, signature: TEXT },
  required: ['clusterId', 'supersededBy', 'restoredOn', 'restoredAt', 'signature']
} as const

const parseList = jsonParser({
  type: 'object', properties: { notices: { type: 'array', items: FENCE_NOTICE } }, required: ['notices']
})

/** Fetches the unverified notices that a server publishes. Returns an empty list on any failure. */
export async function fetchFenceNotices (serverUrl: string): Promise<readonly FenceNotice[]> {
  return parseList((await send(serverUrl, FENCES_PATH, FETCH_TIMEOUT_MS))?.text ?? '')?.notices ?? []
}

/**
 * Delivers a notice to a server. Idempotent, and never rejects.
 * @returns `fenced` once the server has stopped its member, `declined` if the notice does not apply to that member, or
 *   `undelivered` if it is worth sending again
 */
export async function deliverFenceNotice (
  serverUrl: string, notice: FenceNotice
): Promise<'fenced' | 'declined' | 'undelivered'> {
  const { status } = await send(serverUrl, FENCES_PATH, DELIVERY_TIMEOUT_MS, notice) ?? {}
  if (status === 204) return 'fenced'
  return status === 403 || status === 409 ? 'declined' : 'undelivered'
}

/** Reports whether a server claims that its etcd has quorum. Never rejects. */
export async function isServerReady (serverUrl: string): Promise<boolean> {
  const { status, text } = await send(serverUrl, '/readyz', FETCH_TIMEOUT_MS) ?? {}
  return status === 200 && text === 'ok'
}

async function send (
  serverUrl: string, path: string, timeoutMs: number, notice?: FenceNotice
): Promise<{ status: number, text: string } | undefined> {
  try {
    const request = https.request(new URL(path, serverUrl), {
      ...notice && { method: 'POST', headers: { 'content-type': 'application/json' } },
      rejectUnauthorized: false,
      agent: false,
      signal: AbortSignal.timeout(timeoutMs)
    })
    request.on('error', () => undefined).end(notice && JSON.stringify(notice))
    const [response] = await once(request, 'response') as [IncomingMessage]
    let text = ''
    for await (const chunk of response.setEncoding('utf8')) {
      text += chunk as string
      if (text.length > MAX_BODY_LENGTH) return undefined
    }
    return { status: response.statusCode ?? 0, text }
  } catch {
    return undefined // The URL is invalid, or the server is down. Both are expected after a disaster.
  }
}
