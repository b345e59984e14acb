/** The dependencies that the server injects into the app and its routes. */
import type { FastifyBaseLogger } from 'fastify'
import type { ViewSource } from '../admission/responses.ts'
import type { Policy } from '../admission/rules/policy.ts'
import type { ClusterView, Roster, Wait } from '../admission/rules/types.ts'
import type { AdmissionService } from '../admission/start.ts'
import type { NoticeOutcome } from '../member/fencing/client.ts'
import type { FenceNotice, FenceReport, ProtectionStatus } from '../api/schemas.ts'
import type { Settings } from '../config/settings.ts'
import type { IssuerCheck } from '../status/issuer.ts'
import type { CaFiles } from '../pki/ca-files.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import type { TokenStore } from '../tokens/store.ts'

export interface RouteMetrics {
  readonly contentType: string
  /** Returns all metrics in the Prometheus text format. */
  render: () => Promise<string>
  /** Records a finished join request. `outcome` is `admitted`, `disconnected` or a reason code. */
  recordJoinRequest: (outcome: string, durationMs: number) => void
  /** Sets the source that the cluster gauges read on each scrape. */
  setViewSource: (views: ViewSource) => void
}

/** HTML fragments, keyed by the ID of the element that each one fills. */
type HtmlFragments = Readonly<Record<string, string>>

export interface StatusPage {
  /** The static document, which contains no cluster data. */
  readonly html: string
  readonly contentSecurityPolicy: string
  renderSections: (view: ClusterView, policy: Policy, protection?: ProtectionStatus) => HtmlFragments
  renderUnavailable: (outage: Wait) => HtmlFragments
}

export interface Fencing {
  /** Returns the notices against the clusters that this one superseded, or else the one against this cluster. */
  report: () => Promise<FenceReport>
  /** Stops the local member if it must obey the notice. */
  receiveNotice: (notice: FenceNotice) => Promise<NoticeOutcome>
}

type AdmissionOperation = 'gatekeeper' | 'resolveHost' | 'removeMember' | 'cancelJoins' | 'setPause'

export interface AppDeps extends Pick<AdmissionService, AdmissionOperation> {
  readonly views: ViewSource
  /** Returns the latest state of the k0s controllers, if the server runs with --k0s. */
  readonly protection: () => ProtectionStatus | undefined
  /** Returns the current members, or the last known ones if etcd has no quorum. */
  readonly readRoster: () => Promise<Roster | undefined>
  /** True if Lockkeeper bootstrapped the cluster. */
  readonly isStandalone: boolean
  /** Returns the cluster settings, overridden by this server's options. */
  readonly settings: () => Settings
  /** Returns the URLs at which joiners can reach a server, in order of preference. */
  readonly serverUrls: () => readonly string[]
  readonly fencing: Fencing
  readonly tokens: TokenStore
  /** Encodes a bearer token as a join token for `lockkeeper join`. */
  readonly toJoinToken: (bearer: string) => string
  readonly caFiles: CaFiles
  readonly checkIssuer: IssuerCheck
  readonly policy: () => Policy
  /** The server's key and certificate chain, PEM-encoded. */
  readonly tls: CertifiedKey
  /** The time to hold a request that has no `Prefer: wait` header (`--hold`). */
  readonly holdMs: number
  /** Addresses or ranges of the proxies whose X-Forwarded-For is trusted. */
  readonly trustProxy: readonly string[]
  readonly logger: FastifyBaseLogger
  readonly metrics: RouteMetrics
  readonly page: StatusPage
}
