/** Checks that joiners can connect to a server's API. */
import { readFile } from 'node:fs/promises'
import { FOREIGN_RESPONDER_MESSAGES, identifyApi } from '../api/identify.ts'
import { errorMessage } from '../lib/errors.ts'
import type { Result } from '../lib/result.ts'
import type { ServerFile } from '../server/state-file.ts'

export type ApiProbeResult = Result<{
  /** The certificate that the API presented, in DER format. */
  cert: Buffer
  /** The CA that the certificate was verified against, in PEM format. */
  ca: Buffer
}>

/** Checks that Lockkeeper responds, using the same URL and CA as a joiner. */
export async function probeApi ({ url, caFile }: Pick<ServerFile, 'url' | 'caFile'>): Promise<ApiProbeResult> {
  let ca: Buffer
  try {
    ca = await readFile(caFile)
  } catch (error) {
    return { ok: false, message: `cannot read the CA certificate: ${errorMessage(error)}` }
  }
  const api = await identifyApi(url, ca)
  if (!api.ok) return api
  if (api.responder !== 'lockkeeper') return { ok: false, message: FOREIGN_RESPONDER_MESSAGES[api.responder] }
  return { ok: true, cert: api.cert, ca }
}
