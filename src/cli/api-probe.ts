/** Connects to a server's API as joiners do: under the same name, with the same CA. */
import { readFile } from 'node:fs/promises'
import { connect } from 'node:tls'
import { urlHost } from '../lib/net.ts'
import { clientContext, expectHost } from '../pki/tls.ts'
import type { ServerFile } from '../server/state-file.ts'

const TIMEOUT_MS = 2_000

interface ApiCertificates {
  /** DER */
  readonly cert: Buffer
  /** PEM */
  readonly ca: Buffer
}

/** @returns the certificates, or why joiners cannot use the API */
export async function probeApi (server: Pick<ServerFile, 'url' | 'caFile'>): Promise<ApiCertificates | string> {
  const { url, caFile } = server
  const ca = await readFile(caFile).catch((error: unknown) => String(error))
  if (typeof ca === 'string') return ca
  const host = urlHost(url)
  return await new Promise(resolve => {
    const socket = connect({
      host,
      port: Number(new URL(url).port || 443),
      secureContext: clientContext({ ca }),
      ...expectHost(host),
      timeout: TIMEOUT_MS
    })
    const end = (result: ApiCertificates | string): void => {
      socket.destroy()
      resolve(result)
    }
    socket.on('secureConnect', () => { end({ cert: socket.getPeerCertificate().raw, ca }) })
    socket.on('error', (error: Error) => { end(error.message) })
    socket.on('timeout', () => { end('it does not answer') })
  })
}
