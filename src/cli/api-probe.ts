/** Checks that joiners can connect to a server's API. */
import { readFile } from 'node:fs/promises'
import { connect } from 'node:tls'
import { errorMessage } from '../lib/errors.ts'
import { urlHost } from '../lib/net.ts'
import type { Result } from '../lib/result.ts'
import { clientContext, expectHost } from '../pki/tls.ts'
import type { ServerFile } from '../server/state-file.ts'

const TIMEOUT_MS = 2_000

export type ApiProbeResult = Result<{
  /** The certificate that the API presented, in DER format. */
  cert: Buffer
  /** The CA that the certificate was verified against, in PEM format. */
  ca: Buffer
}>

/** Performs a TLS handshake with the API, using the same URL and CA as a joiner. */
export async function probeApi ({ url, caFile }: Pick<ServerFile, 'url' | 'caFile'>): Promise<ApiProbeResult> {
  let ca: Buffer
  try {
    ca = await readFile(caFile)
  } catch (error) {
    return { ok: false, message: `cannot read the CA certificate: ${errorMessage(error)}` }
  }
  const host = urlHost(url)
  return await new Promise(resolve => {
    const socket = connect({
      host,
      port: Number(new URL(url).port || 443),
      secureContext: clientContext({ ca }),
      ...expectHost(host),
      timeout: TIMEOUT_MS
    })
    const finish = (result: ApiProbeResult): void => {
      socket.destroy()
      resolve(result)
    }
    socket.on('secureConnect', () => { finish({ ok: true, cert: socket.getPeerCertificate().raw, ca }) })
    socket.on('error', (error: Error) => { finish({ ok: false, message: error.message }) })
    socket.on('timeout', () => { finish({ ok: false, message: 'connection timed out' }) })
  })
}
