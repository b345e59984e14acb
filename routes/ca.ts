/** GET /v1beta1/ca: the cluster's CA and service account keys, as a k0s controller fetches them. */
import type { FastifyPluginAsync } from 'fastify'
import { isTokenExhausted } from '../src/admission/rules/ownership.ts'
import { requireRole, requireToken } from '../src/http/auth.ts'
import type { AppDeps } from '../src/http/deps.ts'
import { encodeClusterCa } from '../src/http/encoded-ca.ts'
import { Problem } from '../src/http/problems.ts'
import { EncodedClusterCa } from '../src/api/schemas.ts'
import { describeRoute } from '../src/http/route-schema.ts'

/** k0s retries for ten seconds only; after that it reports a timeout instead of the reason. */
const RETRY_AFTER_S = 2

const routes: FastifyPluginAsync<AppDeps> = async (app, { caFiles, gatekeeper, views }) => {
  app.get('/v1beta1/ca', {
    onRequest: requireRole('controller'),
    schema: describeRoute('The control plane\'s CA and service account keys, for k0s', ['controller'], { 200: EncodedClusterCa })
  }, async request => {
    const token = requireToken(request)
    const view = await views.recent()
    if (view !== undefined && isTokenExhausted(view, token)) {
      throw new Problem('TokenExhausted', `token ${token.id} has been used for as many members as it allows`)
    }
    if (!token.caKeys) {
      throw new Problem('NoCaKeys', `token ${token.id} does not hand out the keys of the CAs: ` +
        'for a k0s controller, create one with `lockkeeper token create --with-ca-keys`')
    }
    // k0s up to 1.28, 1.29.12, 1.30.8 and 1.31.4 takes these files as proof that it has joined: refused after that, it
    // begins a cluster of its own at its next start.
    const obstacle = await gatekeeper.findPersistentBlocker(request.ip)
    if (obstacle !== undefined) {
      const { kind, reason, detail } = obstacle
      throw new Problem(reason, detail, kind === 'wait' ? { retryAfterSeconds: RETRY_AFTER_S } : {})
    }
    const ca = await caFiles.readClusterCa()
    if (ca === undefined) {
      throw new Problem('NotFound', 'this server has no cluster CA to hand out: ' +
        'it was started without a --pki-dir that has ca.crt, ca.key, sa.key and sa.pub')
    }
    return encodeClusterCa(ca)
  })
}

export default routes
