/** What `src/app.ts` and `routes/` need from the server. */
import type { FastifyBaseLogger } from 'fastify'
import type { ViewSource } from '../admission/responses.ts'
import type { AdmissionService } from '../admission/start.ts'
import type { Policy } from '../admission/rules/policy.ts'
import type { IssuerCheck } from '../diagnostics/issuer.ts'
import type { Metrics } from '../server/metrics.ts'
import type { CaFiles } from '../pki/ca-files.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import type { TokenStore } from '../tokens/store.ts'

type FromAdmission = 'gatekeeper' | 'resolveHost' | 'removeMember' | 'cancelJoins' | 'setPause'

export interface AppDeps extends Pick<AdmissionService, FromAdmission> {
  readonly views: ViewSource
  readonly tokens: TokenStore
  /** Turns a bearer token into one for `lockkeeper join`. */
  readonly toJoinToken: (bearer: string) => string
  readonly caFiles: CaFiles
  readonly checkIssuer: IssuerCheck
  readonly policy: Policy
  /** Server key and certificate chain, PEM. */
  readonly tls: CertifiedKey
  /** How long a join is held when the client does not say (`--hold`). Milliseconds. */
  readonly holdMs: number
  /** Addresses or ranges of the proxies whose X-Forwarded-For is trusted. */
  readonly trustProxy: readonly string[]
  readonly logger: FastifyBaseLogger
  readonly metrics: Metrics
}
