/** GET /v1beta1/ca: serves the cluster CA and service account keys to k0s controllers. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { isTokenExhausted } from '../src/admission/rules/ownership.ts'
import { recordKeyDelivery, requireToken } from '../src/api/plugins/auth.ts'
import { Problem } from '../src/api/plugins/problems.ts'
import { encodeClusterCa } from '../src/api/schemas/encoded-ca.ts'
import { EncodedClusterCa } from '../src/api/schemas/schemas.ts'

/** Kept short because k0s retries for only ten seconds, and then reports a timeout instead of the reason. */
const RETRY_AFTER_SECONDS = 2

const routes: FastifyPluginAsyncTypebox = async app => {
  const { gatekeeper, views } = app.joinServices.admission

  app.get('/v1beta1/ca', {
    config: { roles: ['controller'] },
    schema: {
      operationId: 'getClusterCa',
      tags: ['Joining'],
      summary: 'Get the cluster CA and service account keys',
      description: 'Only k0s needs this. It is refused or delayed while a join could not succeed. The token ' +
        'must grant the CA keys, and the server\'s --pki-dir must have ca.crt, ca.key, sa.key and sa.pub.',
      response: { 200: EncodedClusterCa }
    }
  }, async (request): Promise<EncodedClusterCa> => {
    const token = requireToken(request)
    const view = await views.recent()
    if (view !== undefined && isTokenExhausted(view, token)) {
      throw new Problem('TokenExhausted', `token ${token.id} has reached its use limit`)
    }
    if (!token.caKeys) {
      throw new Problem('NoCaKeys', `token ${token.id} does not grant access to the CA keys. ` +
        'For a k0s controller, create a token with `lockkeeper token create --with-ca-keys`')
    }
    // k0s up to 1.28, 1.29.12, 1.30.8 and 1.31.4 treats these files as proof that it has joined. If its join then
    // fails, it bootstraps a second cluster on its next start. Withhold the files while a join cannot succeed.
    const sourceAddress = request.directAddress()
    const blocker = await gatekeeper.findPersistentBlocker({ address: request.ip, sourceAddress, token })
    if (blocker !== undefined) {
      const { kind, reason, detail } = blocker
      throw new Problem(reason, detail, kind === 'wait' ? { retryAfterSeconds: RETRY_AFTER_SECONDS } : {})
    }
    await app.confirmCluster?.()
    const ca = await app.joinServices.pki.readClusterCa()
    if (ca === undefined) {
      throw new Problem('CaFilesUnavailable', 'this server has no cluster CA. ' +
        'It needs a --pki-dir that contains ca.crt, ca.key, sa.key and sa.pub',
      { retryAfterSeconds: RETRY_AFTER_SECONDS })
    }
    await recordKeyDelivery(request)
    return encodeClusterCa(ca)
  })
}

export default routes
