import { requestUnverified } from '../api/http.ts'
import type { HttpResponse } from '../api/http.ts'
import { FOREIGN_RESPONDER_MESSAGES, identifyResponder } from '../api/identify.ts'
import type { Result } from '../lib/result.ts'
import { readServerFile } from './server-file.ts'

const TIMEOUT_MS = 3_000
/** Verbose /readyz output marks failed checks with `[-]`, as in Kubernetes. */
const FAILED_CHECK = /\[-\](.*)/

/** Queries the readiness endpoint of the local server that uses `dataDir`. */
export async function checkServerReady (dataDir: string): Promise<Result> {
  const server = await readServerFile(dataDir)
  if (server === undefined) return { ok: false, message: `no server state found in ${dataDir}` }
  const url = server.localUrl
  let response: HttpResponse
  try {
    // Skip TLS verification: the request carries no secrets, and the certificate may be valid only for a load balancer.
    // `lockkeeper doctor` verifies the certificate.
    const options = { signal: AbortSignal.timeout(TIMEOUT_MS) }
    response = (await requestUnverified(new URL(`${url}/readyz?verbose`), options)).unverified
  } catch {
    return { ok: false, message: `no response from ${url}. If this persists, check the server's log` }
  }
  const responder = identifyResponder(response)
  if (responder !== 'lockkeeper') return { ok: false, message: FOREIGN_RESPONDER_MESSAGES[responder] }
  if (response.status === 200) return { ok: true }
  return { ok: false, message: FAILED_CHECK.exec(response.text)?.[1] ?? response.text }
}
