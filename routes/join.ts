/** The join endpoint and its dry run. The join implements the k0s wire contract, plus optional extensions. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import type { FastifyReply, FastifyRequest, FastifySchema } from 'fastify'
import { parsePeerUrl, validateNodeName } from '../src/admission/rules/peer-url.ts'
import { mustWait, refuse } from '../src/admission/rules/types.ts'
import type { JoinRequest, Refusal, RefusalReason, Wait } from '../src/admission/rules/types.ts'
import { encodeBase64, encodeClusterCa } from '../src/api/encoded-ca.ts'
import { DRY_RUN_EXAMPLES, JOIN_EXAMPLES } from '../src/api/examples.ts'
import {
  DocumentedJoinRequestBody, DryRunResponse, HoldHeaders, JoinRequestBody, JoinResponse
} from '../src/api/schemas.ts'
import { filterSettings, pickEtcdSettings } from '../src/config/settings.ts'
import type { Settings } from '../src/config/settings.ts'
import { hexId, memberId, memberIdFromHex } from '../src/lib/etcd.ts'
import { urlHost } from '../src/lib/net.ts'
import { listReasons } from '../src/lib/reasons.ts'
import type { CertifiedKey } from '../src/pki/certificates.ts'
import { confirmCaller, isEntitledToCaKeys, recordKeyDelivery, requireToken } from '../src/plugins/auth.ts'
import { createDisconnectSignal } from '../src/plugins/hold.ts'
import { encodeJoinStatus, Problem } from '../src/plugins/problems.ts'
import { limitOutboundProbes } from '../src/plugins/rate-limit.ts'
import type { Services } from '../src/plugins/services.ts'
import type { TokenInfo } from '../src/tokens/store.ts'
import { hashSecret } from '../src/tokens/token.ts'
import type { ClusterCa } from '../src/trust/trust.ts'

const JOIN_REASONS = [
  'BadRequest', 'BadPeerAddress', 'WrongNode', 'TokenExhausted', 'AlreadyMember', 'PeerURLInUse', 'NameInUse',
  'ClusterFull', 'PayloadTooLarge', ...listReasons(503)
] as const

const JOIN_SCHEMA = {
  operationId: 'joinCluster',
  tags: ['Joining'],
  summary: 'Join the cluster',
  description: 'Adds the caller as a learner, once the previous joiner is a voter. Call it only if etcd has no WAL. ' +
    'The request is idempotent: repeat it after a 408, 429, 502, 503, 504 or a lost response, and stop at any other ' +
    'error. After a 200, start etcd with `initialCluster` and `--initial-cluster-state=existing`. ' +
    'The server promotes it.',
  body: JoinRequestBody,
  documentedBody: DocumentedJoinRequestBody,
  headers: HoldHeaders,
  response: { 200: JoinResponse },
  reasons: JOIN_REASONS,
  examples: JOIN_EXAMPLES
} satisfies FastifySchema

const DRY_RUN_SCHEMA = {
  operationId: 'dryRunJoin',
  tags: ['Joining'],
  summary: 'Check a join without adding a member',
  description: 'Takes the body of a join, and returns what the join would do now. It does not enter the queue, and ' +
    'is not held. The status is 200 even if the joiner would have to wait.',
  body: JoinRequestBody,
  documentedBody: DocumentedJoinRequestBody,
  response: { 200: DryRunResponse },
  reasons: JOIN_REASONS,
  examples: DRY_RUN_EXAMPLES
} satisfies FastifySchema

const routes: FastifyPluginAsyncTypebox = async app => {
  app.post('/v1beta1/etcd/members', {
    config: { roles: ['controller'], rateLimit: limitOutboundProbes(findJoinTarget) },
    schema: JOIN_SCHEMA,
    onResponse: async (request, reply) => {
      const outcome = findOutcome(request, reply)
      if (outcome !== undefined) app.joinServices.metrics.recordJoinRequest(outcome, reply.elapsedTime)
    }
  }, async (request, reply) => {
    const token = requireToken(request)
    const joiner = parseJoinRequest(request, token, { intendsToJoin: true })
    addJoinerToLog(request, joiner)
    return handleJoin(joiner, token, reply)
  })

  app.post('/v1beta1/etcd/members/dry-run', {
    config: { roles: ['controller'], rateLimit: limitOutboundProbes(findDryRunTarget) },
    schema: DRY_RUN_SCHEMA
  }, async request => {
    const token = requireToken(request)
    const joiner = parseJoinRequest(request, token, { intendsToJoin: request.body.waiting === true })
    addJoinerToLog(request, joiner)
    return handleDryRun(joiner, token, app.joinServices)
  })
}

/** Returns undefined if another application has responded, or none has: in HTTP/2, a disconnect finishes a reply. */
function findOutcome ({ joinProblem }: FastifyRequest, { raw, statusCode }: FastifyReply): string | undefined {
  if (joinProblem !== undefined) return joinProblem.reason
  return raw.writableEnded && statusCode === 200 ? 'admitted' : undefined
}

/** The admission log also has `node` and `peerUrl`, so a join can be traced from request to promotion. */
function addJoinerToLog (request: FastifyRequest, { node, peerUrl }: JoinRequest): void {
  const { server } = request
  // A child of `request.log` makes that logger a prototype, which is slow in V8. Our own has only one binding to keep.
  request.log = server.joinServices.embedding === undefined
    ? server.log.child({ reqId: request.id, node, peerUrl })
    : request.log.child({ node, peerUrl })
}

async function handleJoin (
  joiner: JoinRequest, token: TokenInfo, reply: FastifyReply
): Promise<JoinResponse | FastifyReply> {
  const { request, server: app } = reply
  const services = app.joinServices
  const result = await services.admission.gatekeeper.join(joiner, {
    holdMs: reply.negotiateHoldMs(),
    signal: createDisconnectSignal(reply),
    async prepare () {
      await app.confirmCluster?.()
      // Read the files before adding the member. k0s reads them afterward, and orphans the member if the read fails.
      return prepareResponse(services, joiner, token)
    },
    confirmToken: async () => confirmToken(request, token)
  })
  switch (result.kind) {
    case 'disconnected':
      // No response is sent, so the onResponse hook records nothing.
      services.metrics.recordJoinRequest('disconnected', reply.elapsedTime)
      request.log.info({ durationMs: Math.round(reply.elapsedTime) }, 'joiner disconnected')
      return reply.hijack()
    case 'refuse':
      throw new Problem(result.reason, result.detail, { joinStatus: result.joinStatus })
    case 'wait':
      throw new Problem(result.reason, result.detail, {
        retryAfterSeconds: result.retryAfterSeconds,
        joinStatus: result.joinStatus
      })
    case 'member': {
      const { cas, runningFlags } = result.prepared ?? await prepareResponse(services, joiner, token)
      // The cluster settings outrank what a member happens to run with.
      const etcdFlags = pickEtcdSettings({ ...await runningFlags, ...services.cluster.settings() })
      // Check this last, because the token may have been revoked while the request was held.
      const maySendKeys = await isEntitledToCaKeys(request)
      if (maySendKeys && (cas.etcd ?? cas.cluster) !== undefined) await recordKeyDelivery(request, joiner.node)
      const encodedCas = maySendKeys ? encodeWithKeys(cas) : encodeWithoutKeys(cas)
      return {
        ...encodedCas,
        initialCluster: result.initialCluster,
        etcdFlags,
        memberId: hexId(result.memberId),
        clusterId: hexId(memberId(result.clusterId)),
        role: result.role
      }
    }
  }
}

interface PreparedResponse {
  readonly cas: Cas
  /** Is read during the admission, so that the new member's start does not wait for it. Never rejects. */
  readonly runningFlags: Promise<Settings>
}

async function prepareResponse (services: Services, joiner: JoinRequest, token: TokenInfo): Promise<PreparedResponse> {
  const cas = await readCas(services, joiner, token)
  return { cas, runningFlags: readRunningFlags(services) }
}

/** Returns the shared flags of a member of an attached cluster. */
async function readRunningFlags ({ admission, cluster }: Services): Promise<Settings> {
  if (cluster.isStandalone) return {}
  const exposed = await admission.readEtcdSettings()
  const running = await cluster.completeEtcdSettings?.(exposed, admission.views.latest()) ?? exposed
  return running.flags
}

async function confirmToken (request: FastifyRequest, { id }: TokenInfo): Promise<Wait | Refusal | undefined> {
  const confirmation = await confirmCaller(request)
  if (confirmation.kind === 'valid') return undefined
  if (confirmation.kind === 'unavailable') return mustWait('TokenStoreUnavailable', confirmation.message)
  return refuse('TokenExhausted', `token ${id} has expired, or was revoked`)
}

/** The CAs for a joiner, with their keys. Each is undefined if the server lacks it, or the joiner does not need it. */
interface Cas {
  readonly etcd: CertifiedKey | undefined
  readonly cluster: ClusterCa | undefined
}

type EncodedCas = Pick<JoinResponse, 'ca' | 'clusterCa'>

async function readCas (services: Services, joiner: JoinRequest, token: TokenInfo): Promise<Cas> {
  // k0s sends no member secret, and fetches the cluster CA from /v1beta1/ca instead.
  const needsClusterCa = token.caKeys && joiner.secretHash !== undefined
  const etcd = await services.pki.readEtcdCa()
  const cluster = needsClusterCa ? await services.pki.readClusterCa() : undefined
  // Without it, the joiner would run a server that the cluster's tokens do not trust.
  if (needsClusterCa && cluster === undefined && services.cluster.isStandalone) {
    throw new Problem('CaFilesUnavailable', 'this server lacks one of ca.crt, ca.key, sa.key and sa.pub of the ' +
      'cluster CA. Copy them from pki/cluster on another node')
  }
  return { etcd, cluster }
}

function encodeWithoutKeys ({ etcd }: Cas): EncodedCas {
  const cert = etcd === undefined ? null : encodeBase64(etcd.cert)
  return { ca: { key: null, cert, saKey: null, saPub: null } }
}

function encodeWithKeys (cas: Cas): EncodedCas {
  const { ca } = encodeWithoutKeys(cas)
  const key = cas.etcd === undefined ? null : encodeBase64(cas.etcd.key)
  return { ca: { ...ca, key }, clusterCa: cas.cluster && encodeClusterCa(cas.cluster) }
}

/** Returns the verdict and the data for the preflight checks, without adding a member. */
async function handleDryRun (joiner: JoinRequest, token: TokenInfo, services: Services): Promise<DryRunResponse> {
  const { admission: { gatekeeper, views }, cluster, pki } = services
  const { verdict, isAuthoritative, retryAfterSeconds, joinStatus, peerUrls, etcd } = await gatekeeper.dryRun(joiner)
  if (verdict.kind === 'refuse') throw new Problem(verdict.reason, verdict.detail, { joinStatus })
  // Without quorum the cluster's settings are unknown, and the joiner's compatibility checks would pass vacuously.
  if (verdict.kind === 'wait' && !isAuthoritative) {
    throw new Problem(verdict.reason, verdict.detail, { retryAfterSeconds, joinStatus })
  }
  // A joiner either presents its member secret to have a certificate signed, or signs one with the CA key.
  const mayUseCa = joiner.secretHash !== undefined || token.caKeys
  const ca = mayUseCa ? await pki.readEtcdCa() : undefined
  const view = views.latest()
  return {
    verdict: verdict.kind,
    ...verdict.kind === 'wait' && { reason: verdict.reason, detail: verdict.detail, retryAfter: retryAfterSeconds },
    ...encodeJoinStatus(joinStatus),
    memberIds: view?.stale === false ? view.members.map(({ id }) => hexId(id)) : undefined,
    reachableMembers: peerUrls.map(peerURLs => ({ peerURLs })),
    etcd: { ...etcd, ...await cluster.completeEtcdSettings?.(etcd, view) },
    ...await cluster.readAccess?.(view),
    standalone: cluster.isStandalone,
    settings: filterSettings(view?.settings ?? {}),
    servers: cluster.serverUrls(),
    caKeys: token.caKeys,
    canObtainCertificate: ca !== undefined,
    certificateError: ca && await pki.checkIssuer(ca, view, urlHost(joiner.peerAddress))
  }
}

/** Returns the address to which a join can make the server connect repeatedly, if any. */
function findJoinTarget (request: FastifyRequest): string | undefined {
  const { peerAddress, challenge } = request.body as JoinRequestBody
  // A joiner that sends no challenge, such as k0s, is probed only when its turn comes.
  if (challenge === undefined) return undefined
  const parsed = parsePeerUrl(peerAddress)
  return parsed.ok ? parsed.url : undefined
}

/** Returns the host to which a dry run connects. It does so without the join lock, so all ports share one limit. */
function findDryRunTarget (request: FastifyRequest): string | undefined {
  const parsed = parsePeerUrl((request.body as JoinRequestBody).peerAddress)
  return parsed.ok ? urlHost(parsed.url) : undefined
}

/**
 * Validates the joiner's identity. If the caller intends to join, a refusal is also reported to `lockkeeper status`.
 * @throws Problem (400 or 403) if the name or the peer URL is invalid, or the token is for another node
 */
function parseJoinRequest (
  request: FastifyRequest, token: TokenInfo, { intendsToJoin }: { readonly intendsToJoin: boolean }
): JoinRequest {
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

export default routes
