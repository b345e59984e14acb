/** Proves to the server that the joiner is reachable at its peer URL. */
import { randomUUID } from 'node:crypto'
import { listServers } from '../../../api/tokens/join-token.ts'
import type { JoinToken } from '../../../api/tokens/join-token.ts'
import { serveChallenge } from '../../../etcd/probe/challenge.ts'
import { hasErrorCode } from '../../../lib/errors.ts'
import { postDryRun } from '../../api/client.ts'
import { listCandidatePeerUrls } from '../../etcd/urls.ts'

/** Allows for slow DNS servers, and for Node resolving only two names at a time. */
export const REACHABILITY_TIMEOUT_MS = 5_000

export interface ChallengeListener {
  /** The HMAC key to send in the join request. */
  readonly challenge: string
  /** Releases the ports for etcd. */
  readonly close: () => Promise<void>
}

/**
 * Serves the reachability challenge on the URLs at which etcd will later listen for peers.
 * @throws Error if a URL cannot be bound
 */
export async function startChallengeListener (listenUrls: readonly string[]): Promise<ChallengeListener> {
  const challenge = randomUUID()
  const closers = await Promise.all(listenUrls.map(async url => serveChallenge(url, challenge)))
  return { challenge, async close () { await Promise.all(closers.map(async close => close())) } }
}

/**
 * Chooses a default peer URL: the first candidate that the server can reach. If there is none, prefers a candidate that
 * the cluster can use, so that preflight reports the real blocker instead of an unsuitable URL.
 * @param previousUrl the peer URL of an earlier attempt
 */
export async function findReachablePeerUrl (
  token: JoinToken, node: string, previousUrl: string | undefined
): Promise<string> {
  // A token lists the external URL first, if the cluster has one.
  const candidates = await listCandidatePeerUrls(listServers(token), token.server, previousUrl)
  // Try both schemes, because only the server can determine whether the cluster uses peer TLS.
  const plainCandidates = candidates.map(url => url.replace(/^https:/, 'http:'))
  const allowedUrls = new Set([...candidates, ...plainCandidates])
  for (const url of allowedUrls) {
    const outcome = await tryPeerUrl(token, node, url)
    // A port conflict does not disqualify the URL. The port check reports it, with a remedy.
    if (outcome === 'reachable' || outcome === 'port-in-use') return url
    if (outcome === 'server-unreachable') break
    if (outcome === 'bad-address') allowedUrls.delete(url)
  }
  return [...allowedUrls, ...candidates][0] ?? ''
}

async function tryPeerUrl (
  token: JoinToken, node: string, url: string
): Promise<'reachable' | 'blocked' | 'bad-address' | 'port-in-use' | 'server-unreachable'> {
  let listener: ChallengeListener
  try {
    listener = await startChallengeListener([url])
  } catch (error) {
    // Other bind errors usually mean that this host no longer has the address.
    return hasErrorCode(error, 'EADDRINUSE') ? 'port-in-use' : 'bad-address'
  }
  try {
    const params = { node, peerAddress: url, challenge: listener.challenge }
    const signal = AbortSignal.timeout(REACHABILITY_TIMEOUT_MS * listServers(token).length)
    const { status, problem } = await postDryRun(token, params, signal)
    const isFromProxy = status !== 200 && problem.reason === undefined
    // These say nothing about this address, so they must not make the joiner choose another.
    if (status === 429 || isFromProxy) return 'server-unreachable'
    if (problem.reason === 'BadPeerAddress') return 'bad-address'
    return status === 200 && problem.reason !== 'JoinerUnreachable' ? 'reachable' : 'blocked'
  } catch {
    return 'server-unreachable' // The next dry run reports the error if it persists.
  } finally {
    await listener.close()
  }
}
