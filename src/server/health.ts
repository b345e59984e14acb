import { requestUnverified } from '../api/client/http.ts'
import type { HttpResponse } from '../api/client/http.ts'
import { FOREIGN_RESPONDER_MESSAGES, identifyResponder, REASON_HEADER } from '../api/client/identify.ts'
import type { Result } from '../lib/result.ts'
import { readServerFile } from './server-file.ts'

const TIMEOUT_MS = 3_000
/** Verbose /readyz output marks failed checks with `[-]`, as in Kubernetes. */
const FAILED_CHECK = /\[-\](.*)/

/** `isEtcdSlow` is set if the server works and reaches etcd, but etcd does not confirm its quorum in time. */
export type Readiness = Result & { readonly isEtcdSlow?: boolean }

/** Queries the readiness endpoint of the local server that uses `dataDir`. */
export async function checkServerReady (dataDir: string): Promise<Readiness> {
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
  const message = FAILED_CHECK.exec(response.text)?.[1] ?? response.text
  return { ok: false, message, isEtcdSlow: response.headers[REASON_HEADER] === 'QuorumUnknown' }
}
