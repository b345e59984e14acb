/** Finds out whether a cluster of this release would take the pod. */
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { toJoinToken } from '../../api/tokens/servers.ts'
import { toErrorCode } from '../../lib/error-codes.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { describeResponse, postDryRun } from '../../member/api/client.ts'
import { readMemberFile } from '../../member/state/member-file.ts'
import type { PodContext } from './context.ts'
import { PodError } from './errors.ts'
import { listPodNames, podUrl } from './pod.ts'
import { findOtherOwner } from './volume.ts'

/** Allows for trying several servers. */
const OFFER_TIMEOUT_MS = 20_000

/**
 * Reads the token that the members publish. It lists every other pod as a server.
 * @throws PodError with the code `WaitingForToken` if there is none
 */
export async function readPublishedToken ({ pod, flags, objects }: PodContext): Promise<JoinToken> {
  const { token, 'ca.crt': ca } = (await objects.readSecret('join')).value
  if (token === undefined || ca === undefined) {
    throw new PodError('WaitingForToken', 'no member has published a join token yet')
  }
  const others = listPodNames(pod, (await objects.countPods()).replicas).filter(name => name !== pod.name)
  const urls = (others.length > 0 ? others : [pod.name]).map(name => podUrl(pod, flags.listen.port, name))
  return toJoinToken(urls, ca, token)
}

/**
 * Implements `PodDeps.requestOffer` with a dry run, which only a server with quorum accepts. The Secret alone proves
 * nothing, because it outlives its cluster.
 */
export async function requestOffer (context: PodContext): Promise<string> {
  const { pod, memberDir, signal } = context
  const token = await readPublishedToken(context)
  // The credentials of another pod's member must never be used.
  const member = await findOtherOwner(pod, memberDir) === undefined ? await readMemberFile(memberDir) : undefined
  const peerAddress = podUrl(pod, PEER_PORT)
  const request = { node: pod.name, peerAddress, dataLost: member?.memberId, memberSecret: member?.secret }
  const response = await postDryRun(token, request, AbortSignal.any([signal, AbortSignal.timeout(OFFER_TIMEOUT_MS)]))
  if (response.status === 200 && response.body.clusterId !== undefined) return response.body.clusterId
  const code = toErrorCode(response.problem.reason, 'UnexpectedResponse')
  throw new LockkeeperError(describeResponse(response), { code })
}
