/** The services that routes and plugins use. */
import type { FastifyRequest } from 'fastify'
import type { Policy } from '../../admission/rules/policy.ts'
import type { ClusterView, Roster } from '../../admission/rules/types.ts'
import type { AdmissionService } from '../../admission/start.ts'
import type { Settings } from '../../config/settings.ts'
import type { SettingsCompleter } from '../../etcd/local/shared-flags.ts'
import type { AccessReader } from '../../etcd/probe/access.ts'
import type { Store } from '../../lib/etcd.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import type { CaFiles } from '../../pki/trust/ca-files.ts'
import type { IssuerCheck } from '../status/issuer.ts'
import type { Metrics, MetricsRecorder } from '../status/metrics.ts'
import type { ProtectionReport } from '../status/report.ts'
import type { Authentication, TokenStore } from '../tokens/store.ts'

export interface ClusterService {
  /** True if Lockkeeper bootstrapped the cluster. */
  readonly isStandalone: boolean
  /** Lockkeeper's keys in etcd. */
  readonly store: Store
  /** Returns the cluster settings, overridden by this server's options. */
  readonly settings: () => Settings
  /** Returns the admission policy, which derives from the settings. */
  readonly policy: () => Policy
  /** Returns the current members, or the last known ones if etcd has no quorum. */
  readonly readRoster: () => Promise<Roster | undefined>
  /** Observes who can use the voters. Undefined in a standalone cluster, whose members share the defaults. */
  readonly readAccess?: AccessReader | undefined
  /** Looks on this host for the shared flags that etcd does not expose. Undefined in a standalone cluster. */
  readonly completeEtcdSettings?: SettingsCompleter | undefined
  /** Returns the URLs at which joiners can reach a server, in order of preference. */
  readonly serverUrls: () => readonly string[]
}

export interface PkiService extends CaFiles {
  /** The server's key and certificate chain, PEM-encoded. Undefined in another application, which has its own. */
  readonly tls?: CertifiedKey
  readonly checkIssuer: IssuerCheck
}

export interface Services {
  readonly admission: AdmissionService
  readonly cluster: ClusterService
  readonly pki: PkiService
  readonly tokens: TokenStore
  readonly metrics: MetricsRecorder
  /** Takes the place of `tokens`. It is called again while a request is held. */
  readonly authenticate?: ((request: FastifyRequest) => Promise<Authentication>) | undefined
  /** True in another application. */
  readonly isEmbedded?: boolean
}

/** What the routes of Lockkeeper's own server need in addition. */
export interface ServerServices extends Services {
  readonly pki: Required<PkiService>
  readonly metrics: Metrics
  /** Encodes a bearer token as a join token for `lockkeeper join`. */
  readonly toJoinToken: (bearer: string) => string
}

declare module 'fastify' {
  interface FastifyInstance extends Pick<ServerServices, 'metrics' | 'toJoinToken'> {
    /** One name for all, because a decorator would hide another application's `cluster` or `tokens` from its hooks. */
    readonly joinServices: Services
    /** Reports whether joiners can bypass admission. Provided by a backend's plugin, where that is a risk. */
    readonly reportProtection?: (view: ClusterView) => ProtectionReport | undefined
    /** Reports whether another cluster was found serving this one's data. Provided like `reportProtection`. */
    readonly hasSplitBrain?: () => boolean
    /** Rejects with a `Problem` if the server's host may have left its cluster. Provided like `reportProtection`. */
    readonly confirmCluster?: () => Promise<void>
  }
}
