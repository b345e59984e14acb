/** POST /v1beta1/etcd/members: a controller asks to be let in. k0s's contract, with optional extras. */
import { Type } from 'typebox'
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import type { FastifyReply } from 'fastify'
import { parsePeerUrl, validateNodeName } from '../src/admission/rules/peer-url.ts'
import { hexId, memberId, memberIdFromHex, mustWait, refuse } from '../src/admission/rules/types.ts'
import type { JoinRequest } from '../src/admission/rules/types.ts'
import { urlHost } from '../src/lib/net.ts'
import { isEntitledToCaKeys, requireRole, requireToken } from '../src/http/auth.ts'
import type { AppDeps } from '../src/http/deps.ts'
import { encodeBase64, encodeClusterCa } from '../src/http/encoded-ca.ts'
import { createDisconnectSignal } from '../src/http/disconnect.ts'
import { parsePreferWait } from '../src/http/prefer.ts'
import { Problem, encodeJoinStatus } from '../src/http/problems.ts'
import { JoinResponse, DryRunResponse, JoinQuery, JoinRequestBody } from '../src/api/schemas.ts'
import { describeRoute } from '../src/http/route-schema.ts'
import type { CaFiles } from '../src/pki/ca-files.ts'
import type { TokenInfo } from '../src/tokens/store.ts'
import { hashSecret } from '../src/tokens/token.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, deps) => {
  // k0s sends no Content-Type, and its own API decodes JSON whatever that says.
  app.removeAllContentTypeParsers()
  app.addContentTypeParser('*', { parseAs: 'string' }, app.getDefaultJsonParser('error', 'error'))

  app.post('/v1beta1/etcd/members', {
    schema: {
      ...describeRoute('Join the cluster', ['controller'], { 200: Type.Union([JoinResponse, DryRunResponse]) }),
      body: JoinRequestBody,
      querystring: JoinQuery
    },
    onRequest: [
      requireRole('controller'),
      // Fastify refuses a malformed Content-Type before it looks for a parser.
      async request => { request.raw.headers['content-type'] = 'application/json' }
    ],
    onResponse: async (request, reply) => {
      if (!isDryRun(request)) deps.metrics.recordJoinRequest(request.problem?.reason ?? 'admitted', reply.elapsedTime)
    }
  }, async (request, reply) => {
    const joiner = readRequest(request.body, requireToken(request))
    // With these two a joiner can be followed through the log until it is a voter.
    request.log = request.log.child({ node: joiner.node, peerUrl: joiner.peerUrl })
    return isDryRun(request) ? dryRun(joiner, requireToken(request), deps) : join(joiner, deps, reply)
  })
}

async function join (joiner: JoinRequest, deps: AppDeps, reply: FastifyReply): Promise<JoinResponse | FastifyReply> {
  const { gatekeeper, tokens, caFiles, holdMs, metrics } = deps
  const { request } = reply
  const token = requireToken(request)
  const waitS = parsePreferWait(request.headers['prefer'])
  if (waitS !== undefined) void reply.header('preference-applied', `wait=${waitS}`)
  let ca: HandedOut | undefined
  const answer = await gatekeeper.join(joiner, {
    // A k0s client waits for ten seconds in all, and checking its token may have taken some of them.
    holdMs: waitS === undefined ? Math.max(0, holdMs - reply.elapsedTime) : waitS * 1_000,
    signal: createDisconnectSignal(reply),
    async prepare () {
      // Read before the member is added: k0s does so afterwards, and leaves a member behind when that fails.
      ca = await readCa(joiner, token, caFiles)
    },
    async redeemToken (isTrial) {
      const redeemed = await tokens.redeem(token.id, joiner, isTrial)
      if (redeemed.kind === 'redeemed') return undefined
      if (redeemed.kind === 'unavailable') return mustWait('TokenStoreUnavailable', redeemed.message)
      return refuse('TokenExhausted', `token ${token.id} has been used for as many members as it allows, ` +
        'or has expired or been revoked')
    }
  })
  switch (answer.kind) {
    case 'disconnected':
      // Nothing is sent, so onResponse does not run.
      metrics.recordJoinRequest('disconnected', reply.elapsedTime)
      request.log.info({ ms: Math.round(reply.elapsedTime) }, 'the joiner has hung up')
      return reply.hijack()
    case 'refuse':
      throw new Problem(answer.reason, answer.detail, { joinStatus: answer.joinStatus })
    case 'wait':
      throw new Problem(answer.reason, answer.detail, { retryAfterSeconds: answer.retryAfterSeconds, joinStatus: answer.joinStatus })
    case 'member':
      ca ??= await readCa(joiner, token, caFiles)
      return {
        ...await isEntitledToCaKeys(request, deps) ? ca : { ca: { ...ca.ca, key: null } },
        initialCluster: answer.initialCluster,
        memberId: hexId(answer.memberId),
        clusterId: hexId(memberId(answer.clusterId)),
        role: answer.role
      }
  }
}

type HandedOut = Pick<JoinResponse, 'ca' | 'clusterCa'>

async function readCa (
  { secretHash }: JoinRequest, { caKeys }: TokenInfo, { readEtcdCa, readClusterCa }: CaFiles
): Promise<HandedOut> {
  const etcdCa = await readEtcdCa()
  // k0s fetches it by itself.
  const clusterCa = caKeys && secretHash !== undefined ? await readClusterCa() : undefined
  return {
    ca: {
      key: caKeys && etcdCa !== undefined ? encodeBase64(etcdCa.key) : null,
      cert: etcdCa === undefined ? null : encodeBase64(etcdCa.cert),
      saKey: null,
      saPub: null
    },
    ...clusterCa === undefined ? {} : { clusterCa: encodeClusterCa(clusterCa) }
  }
}

/** Also tells whether the joiner can have a certificate of etcd's CA: without one it need not come. */
async function dryRun (joiner: JoinRequest, token: TokenInfo, deps: AppDeps): Promise<DryRunResponse> {
  const { gatekeeper, caFiles, checkIssuer, views } = deps
  const { verdict, isAuthoritative: isCertain, retryAfterSeconds: retryAfterS, joinStatus: standing, peerUrls, etcd } = await gatekeeper.dryRun(joiner)
  if (verdict.kind === 'refuse') throw new Problem(verdict.reason, verdict.detail, { joinStatus: standing })
  // Otherwise it would find that nothing is in its way, for nobody says what it has to share with the members.
  if (verdict.kind === 'wait' && !isCertain) {
    throw new Problem(verdict.reason, verdict.detail, { retryAfterSeconds: retryAfterS, joinStatus: standing })
  }
  // It makes its own with the CA's key, as older joiners do, or shows its secret to have it signed.
  const canHaveCertificate = joiner.secretHash !== undefined || token.caKeys
  const ca = canHaveCertificate ? await caFiles.readEtcdCa() : undefined
  return {
    verdict: verdict.kind,
    ...verdict.kind === 'wait' ? { reason: verdict.reason, detail: verdict.detail, retryAfter: retryAfterS } : {},
    ...encodeJoinStatus(standing),
    peerUrls,
    etcd,
    ca: ca !== undefined,
    certificateError: ca && await checkIssuer(ca, views.latest(), urlHost(joiner.peerAddress))
  }
}

function isDryRun ({ query }: { readonly query: unknown }): boolean {
  const { dryRun = 'false' } = query as JoinQuery
  return dryRun !== 'false'
}

function readRequest (body: JoinRequestBody, token: TokenInfo): JoinRequest {
  const { node, peerAddress, dataLost, memberSecret, challenge, waiting = false } = body
  const badNode = validateNodeName(node)
  if (badNode !== undefined) throw new Problem('BadRequest', badNode)
  const canonical = parsePeerUrl(peerAddress)
  if (!canonical.ok) throw new Problem('BadPeerAddress', `peerAddress: ${canonical.message}`)
  if (token.node !== undefined && token.node !== node) {
    throw new Problem('WrongNode', `token ${token.id} is bound to the node ${token.node}, not ${node}`)
  }
  return {
    node,
    peerUrl: canonical.url,
    peerAddress,
    dataLost: dataLost === undefined ? undefined : memberIdFromHex(dataLost),
    token,
    secretHash: memberSecret === undefined ? undefined : hashSecret(memberSecret),
    challenge,
    isWaiting: waiting
  }
}

export default routes
