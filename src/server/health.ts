import https from 'node:https'
import { text } from 'node:stream/consumers'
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
  return await new Promise(resolve => {
    // Skip TLS verification: the request carries no secrets, and the certificate may be valid only for a load balancer.
    // `lockkeeper doctor` verifies the certificate.
    const options = { rejectUnauthorized: false, agent: false, signal: AbortSignal.timeout(TIMEOUT_MS) }
    const onError = (): void => {
      resolve({ ok: false, message: `no response from ${url}. If this persists, check the server's log` })
    }
    https.get(`${url}/readyz?verbose`, options, response => {
      const responder = identifyResponder(response)
      text(response).then(body => {
        if (responder !== 'lockkeeper') resolve({ ok: false, message: FOREIGN_RESPONDER_MESSAGES[responder] })
        else if (response.statusCode === 200) resolve({ ok: true })
        else resolve({ ok: false, message: FAILED_CHECK.exec(body)?.[1] ?? body })
      }, onError)
    }).on('error', onError)
  })
}
