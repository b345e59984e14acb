/**
 * A challenge-response check that a peer URL reaches the joiner. The joiner listens at that URL until its etcd starts.
 * The check uses plain HTTP, because the joiner has no certificate yet and the response is not secret.
 */
import { createHmac, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { listenHost, urlHost } from '../../lib/net.ts'
import { unverifiedPayload } from './http-client.ts'
import type { EtcdHttpClient } from './http-client.ts'

const CHALLENGE_PATH = '/lockkeeper/joiner?nonce='

/** The nonce makes the response unpredictable, so no static page or echo service at the address can produce it. */
function computeProof (challenge: string, nonce: string): string {
  return createHmac('sha256', challenge).update(nonce).digest('hex')
}

/**
 * Reports whether the process listening at a peer URL is the joiner. Never rejects.
 * @param challenge the secret from the join request
 */
export async function verifyChallenge (
  httpClient: EtcdHttpClient, peerUrl: string, challenge: string, timeoutMs: number
): Promise<boolean> {
  const nonce = randomUUID()
  const response = await httpClient.get(peerUrl.replace(/^https:/, 'http:'), CHALLENGE_PATH + nonce, timeoutMs)
  // The proof authenticates the response.
  const payload = unverifiedPayload(response)
  return payload?.status === 200 && payload.text === computeProof(challenge, nonce)
}

/**
 * Responds to challenges at the peer URL that etcd will later listen on.
 * @returns a function that stops the server and frees the port
 * @throws Error if the port cannot be bound
 */
export async function serveChallenge (listenUrl: string, challenge: string): Promise<() => Promise<void>> {
  // Drop any request that is not a challenge, so that probes do not mistake this server for etcd.
  const server = createServer(({ url = '', socket }, response) => {
    if (url.startsWith(CHALLENGE_PATH)) response.end(computeProof(challenge, url.slice(CHALLENGE_PATH.length)))
    else socket.destroy()
  }).on('clientError', (_error, socket) => { socket.destroy() })
  server.listen({ port: Number(new URL(listenUrl).port), host: listenHost(urlHost(listenUrl)), exclusive: true })
  await once(server, 'listening')
  return async () => new Promise(resolve => {
    server.close(() => { resolve() })
    server.closeAllConnections()
  })
}
