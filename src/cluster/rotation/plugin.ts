/** A server's part in a rotation of the CAs. It is restarted when one begins and when it ends. */
import { isDeepStrictEqual } from 'node:util'
import type { FastifyInstance, FastifyPluginAsync, FastifyRequest } from 'fastify'
import fp from 'fastify-plugin'
import { getBearerToken } from '../../api/plugins/auth.ts'
import { Problem } from '../../api/plugins/problems.ts'
import { SIGNING_LIMIT } from '../../api/plugins/rate-limit.ts'
import { constantTimeEqual } from '../../api/tokens/token.ts'
import { errorMessage } from '../../lib/errors.ts'
import { pollUntil, repeatEvery } from '../../lib/poll.ts'
import { ROTATION_GRANT, ROTATION_PATH, ROTATION_REQUEST } from '../../member/api/rotation-schemas.ts'
import type { RotationGrant, RotationRequest } from '../../member/api/rotation-schemas.ts'
import { withMemberEtcd } from '../../member/etcd/access.ts'
import { settleRotation } from '../../member/rotation/progress.ts'
import { isOldKeyProven, isVouchedSecret, rotationId } from '../../member/rotation/secrets.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { hasRotatedLeaves, readRotation } from '../../member/state/rotation-file.ts'
import type { NewCa, Rotation } from '../../pki/trust/rotation-record.ts'
import type { BackendMember } from '../../server/backend.ts'

const POLL_INTERVAL_MS = 1_000
/** The routes that only report. `GET /v1beta1/ca` is not among them. */
const REPORTING_ROLE = 'viewer'

interface ServerRotation {
  readonly served: Pick<BackendMember, 'casChanged' | 'rotationId' | 'isRotated'>
  readonly plugins: readonly FastifyPluginAsync[]
}

/**
 * Returns what a member's server needs for the rotation that is under way, and watches for the next change.
 * @throws LockkeeperError if the rotation's file is damaged
 */
export async function openRotation (
  memberDir: MemberDir, member: ActiveMember, signal: AbortSignal
): Promise<ServerRotation> {
  // The server connects to etcd with the member's certificate.
  const identify = async (rotation: Rotation | undefined): Promise<Omit<ServerRotation['served'], 'casChanged'>> =>
    rotation === undefined ? {} : { rotationId: rotationId(rotation), isRotated: await hasRotatedLeaves(memberDir) }
  const rotation = await readRotation(memberDir)
  const loaded = await identify(rotation)
  const hasChanged = async (): Promise<boolean> =>
    !isDeepStrictEqual(await readRotation(memberDir).then(identify, () => loaded), loaded)
  const casChanged = pollUntil(hasChanged, { intervalMs: POLL_INTERVAL_MS, signal }).then(() => undefined)
  if (rotation === undefined) return { served: { casChanged }, plugins: [] }

  const plugin = fp(async app => {
    await app.register(rotationRoutes, { rotation, clusterId: member.clusterId })
    void keepSettled(app, memberDir, member, signal)
  }, { name: 'rotation' })
  return { served: { casChanged, ...loaded }, plugins: [plugin] }
}

interface RotationRoutesOptions {
  readonly rotation: Rotation
  readonly clusterId: string
}

/** Serves the new CAs to the holder of the rotation's token, and lets no other token obtain or change anything. */
export const rotationRoutes = fp<RotationRoutesOptions>(async (app, { rotation, clusterId }) => {
  app.addHook('onRequest', async request => {
    if (!isAllowed(request, rotation)) throw new Problem('CaRotating', 'the CAs are being rotated')
  })

  app.post<{ Body: RotationRequest }>(`/v1beta1${ROTATION_PATH}`, {
    config: { roles: 'public', rateLimit: SIGNING_LIMIT },
    schema: { hide: true, body: ROTATION_REQUEST, response: { 200: ROTATION_GRANT } }
  }, async (request): Promise<RotationGrant> => {
    if (!constantTimeEqual(rotation.bearer, getBearerToken(request) ?? '')) {
      throw new Problem('Unauthorized', 'the token is not that of the rotation under way')
    }
    const { proof } = request.body
    if (proof !== undefined && !isOldKeyProven(rotation, proof)) {
      throw new Problem('NoCaKeys', 'the node\'s CA key is not the one that this rotation replaces')
    }
    const grant = (ca: NewCa): NewCa => proof === undefined ? { ...ca, key: undefined } : ca
    request.log.info({ event: 'rotation-granted', withKeys: proof !== undefined }, 'sent the new CAs to a node')
    return { clusterId, etcd: grant(rotation.etcd.next), cluster: grant(rotation.cluster.next) }
  })
}, { name: 'rotation-routes' })

/** Any token, and any member secret in etcd, may have been planted there. */
function isAllowed (request: FastifyRequest, { bearer }: Rotation): boolean {
  const { roles = [] } = request.routeOptions.config
  if (request.is404 || roles === 'public' || roles.includes(REPORTING_ROLE)) return true
  const [memberId = '', secret = ''] = getBearerToken(request)?.split('.') ?? []
  return isVouchedSecret(bearer, memberId, secret)
}

/** Settles whenever the progress or the members have changed. A sync would take minutes to notice. */
async function keepSettled (
  { joinServices, log }: FastifyInstance, memberDir: MemberDir, member: ActiveMember, signal: AbortSignal
): Promise<void> {
  const { views } = joinServices.admission
  let settled: string | undefined
  await repeatEvery(POLL_INTERVAL_MS, signal, async () => {
    try {
      const view = await views.recent()
      const observed = JSON.stringify([view?.rotation, view?.members.map(({ id }) => id)])
      if (view?.stale !== false || observed === settled) return
      await withMemberEtcd(member, async etcd => settleRotation(memberDir, member, etcd))
      settled = observed
    } catch (error) {
      log.debug({ event: 'rotation-unsettled' }, errorMessage(error))
    }
  })
}
