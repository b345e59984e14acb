/**
 * Shows that a peer URL leads to the joiner, before it is a member: until its etcd starts, the joiner itself answers
 * there. Over plain HTTP, for it has no certificate yet, and what it says is no secret.
 */
import { createHmac, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { urlHost, listenHost } from '../../lib/net.ts'
import type { EtcdHttpClient } from './peer-port.ts'

const PATH = '/lockkeeper/joiner?nonce='

/** The nonce makes the response unpredictable, so no static page or echo service at the address can produce it. */
function proofOf (challenge: string, nonce: string): string {
  return createHmac('sha256', challenge).update(nonce).digest('hex')
}

/**
 * Reports whether the process listening at a peer URL is the joiner. Never rejects.
 * @param challenge the secret from the join request
 */
export async function verifyChallenge (
  peerPorts: EtcdHttpClient, peerUrl: string, challenge: string, timeoutMs: number
): Promise<boolean> {
  const nonce = randomUUID()
  const answer = await peerPorts.get(peerUrl.replace(/^https:/, 'http:'), PATH + nonce, timeoutMs)
  return typeof answer === 'object' && answer.status === 200 && answer.text === proofOf(challenge, nonce)
}

/**
 * Answers at a URL where etcd will listen for its peers.
 * @returns frees the port
 * @throws Error when it is taken
 */
export async function serveChallenge (listenUrl: string, challenge: string): Promise<() => Promise<void>> {
  // Whoever asks for anything else looks for an etcd, and must find none.
  const server = createServer(({ url = '', socket }, response) => {
    if (url.startsWith(PATH)) response.end(proofOf(challenge, url.slice(PATH.length)))
    else socket.destroy()
  }).on('clientError', (_error, socket) => { socket.destroy() })
  server.listen(Number(new URL(listenUrl).port), listenHost(urlHost(listenUrl)))
  await once(server, 'listening')
  return async () => new Promise(resolve => {
    server.close(() => { resolve() })
    server.closeAllConnections()
  })
}
