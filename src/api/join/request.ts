/** Reads the request of a join or of its dry run. */
import type { FastifyRequest } from 'fastify'
import { parsePeerUrl, validateNodeName } from '../../admission/rules/peer-url.ts'
import { refuse } from '../../admission/rules/types.ts'
import type { JoinRequest, RefusalReason } from '../../admission/rules/types.ts'
import { memberIdFromHex } from '../../lib/etcd.ts'
import { urlHost } from '../../lib/net.ts'
import { requireToken } from '../plugins/auth.ts'
import { Problem } from '../plugins/problems.ts'
import type { JoinRequestBody } from '../schemas/schemas.ts'
import { hashSecret } from '../tokens/token.ts'

/**
 * Validates the joiner's identity, and adds it to the request's log. If the caller intends to join, a refusal is also
 * reported to `lockkeeper status`.
 * @throws Problem (400 or 403) if the name or the peer URL is invalid, or the token is for another node
 */
export function identifyJoiner (
  request: FastifyRequest, { intendsToJoin }: { readonly intendsToJoin: boolean }
): JoinRequest {
  const joiner = parseJoinRequest(request, intendsToJoin)
  addJoinerToLog(request, joiner)
  return joiner
}

function parseJoinRequest (request: FastifyRequest, intendsToJoin: boolean): JoinRequest {
  const token = requireToken(request)
  const { node, peerAddress, dataLost, memberSecret, challenge, waiting = false } = request.body as JoinRequestBody
  const remoteAddress = request.ip
  function reject (reason: RefusalReason, detail: string): never {
    const { gatekeeper } = request.server.joinServices.admission
    if (intendsToJoin) gatekeeper.reportRefusal({ node, peerAddress, remoteAddress, token }, refuse(reason, detail))
    throw new Problem(reason, detail)
  }

  const nodeError = validateNodeName(node)
  if (nodeError !== undefined) reject('BadRequest', nodeError)
  const parsed = parsePeerUrl(peerAddress)
  if (!parsed.ok) reject('BadPeerAddress', `peerAddress: ${parsed.message}`)
  if (token.node !== undefined && token.node !== node) {
    reject('WrongNode', `token ${token.id} is restricted to node ${token.node}, not ${node}`)
  }
  return {
    node,
    peerUrl: parsed.url,
    peerAddress,
    dataLost: dataLost === undefined ? undefined : memberIdFromHex(dataLost),
    token,
    secretHash: memberSecret === undefined ? undefined : hashSecret(memberSecret),
    challenge,
    isWaiting: waiting,
    remoteAddress,
    sourceAddress: request.directAddress()
  }
}

/** The admission log also has `node` and `peerUrl`, so a join can be traced from request to promotion. */
function addJoinerToLog (request: FastifyRequest, { node, peerUrl }: JoinRequest): void {
  const { server } = request
  // A child of `request.log` makes that logger a prototype, which is slow in V8. Our own has only one binding to keep.
  request.log = server.joinServices.isEmbedded === true
    ? request.log.child({ node, peerUrl })
    : server.log.child({ reqId: request.id, node, peerUrl })
}

/** Returns the address to which a join can make the server connect repeatedly, if any. */
export function findJoinTarget (request: FastifyRequest): string | undefined {
  const { peerAddress, challenge } = request.body as JoinRequestBody
  // A joiner that sends no challenge, such as k0s, is probed only when its turn comes.
  if (challenge === undefined) return undefined
  const parsed = parsePeerUrl(peerAddress)
  return parsed.ok ? parsed.url : undefined
}

/** Returns the host to which a dry run connects. It does so without the join lock, so all ports share one limit. */
export function findDryRunTarget (request: FastifyRequest): string | undefined {
  const parsed = parsePeerUrl((request.body as JoinRequestBody).peerAddress)
  return parsed.ok ? urlHost(parsed.url) : undefined
}
