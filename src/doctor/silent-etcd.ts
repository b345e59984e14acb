/** Explains a local etcd that serves no clients, from the peer ports, which respond even without quorum. */
import type { Wait } from '../admission/rules/types.ts'
import { createEtcdHttpClient } from '../etcd/probe/http-client.ts'
import type { PeerCredentials } from '../etcd/probe/http-client.ts'
import { timePeerPort } from '../etcd/probe/peer-timing.ts'
import { COMMAND_TIMEOUT_MS } from '../lib/timeouts.ts'
import type { Remedies } from '../member/remedies.ts'
import { unavailableFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'

export interface ProbedPeer {
  readonly url: string
  readonly state: 'running' | 'slow' | 'down' | 'unreachable'
}

/** Probes the peer URLs concurrently. Never rejects. */
export async function probePeerUrls (urls: readonly string[], credentials: PeerCredentials): Promise<ProbedPeer[]> {
  const client = createEtcdHttpClient(credentials)
  async function probe (url: string): Promise<ProbedPeer> {
    const hasResponded = client.get(url, '/raft/probing', COMMAND_TIMEOUT_MS, { isStrict: true }).then(Boolean)
    const { responseMs, peerFailure } = await timePeerPort(url, hasResponded, COMMAND_TIMEOUT_MS)
    if (responseMs !== undefined) return { url, state: 'running' }
    if (peerFailure === undefined) return { url, state: 'unreachable' }
    return { url, state: peerFailure === 'stalled' ? 'slow' : 'down' }
  }
  return Promise.all(urls.map(probe)).finally(client.close)
}

/** Adds the state of the local member and of its last known peers to an outage, and advises accordingly. */
export function diagnoseSilentEtcd (
  outage: Wait, local: ProbedPeer['state'], peers: readonly ProbedPeer[], remedies: Remedies
): Finding {
  const finding = unavailableFinding(outage)
  const states = [`This member is ${local}`, ...peers.map(({ url, state }) => `${url} is ${state}`)]
  const message = `${finding.message} ${states.join(', ')}.`
  const hasRunningPeer = peers.some(({ state }) => state === 'running')
  const askPeer = hasRunningPeer ? ' The cluster may be serving: run `lockkeeper status` on a running member.' : ''
  if (local === 'slow') {
    return { ...finding, message, remediation: `It is overloaded or frozen. Check this host's CPU and disk.${askPeer}` }
  }
  if (local === 'down') {
    const remediation = `To see why it stopped, ${remedies.readLog}. Unless it is meant to stay down, ` +
      `${remedies.restart}.${askPeer}`
    return { ...finding, message, remediation }
  }
  // The count may include learners, which the stored membership does not reliably mark (etcd #19557).
  const upCount = 1 + peers.filter(({ state }) => state === 'running' || state === 'slow').length
  const isWaitingForPeers = local === 'running' && upCount <= (peers.length + 1) / 2
  if (!isWaitingForPeers) return { ...finding, message, remediation: finding.remediation + askPeer }
  return {
    ...finding,
    message,
    remediation: 'It probably has no quorum, and serves no clients until a majority of the voters is up. Check the ' +
      'other hosts, and start their members. See "Quorum is lost" in docs/runbooks.md.'
  }
}
