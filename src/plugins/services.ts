/** Decorates the app with the services that routes and plugins use. */
import fp from 'fastify-plugin'
import type { Policy } from '../admission/rules/policy.ts'
import type { ClusterView, Roster } from '../admission/rules/types.ts'
import type { AdmissionService } from '../admission/start.ts'
import type { Settings } from '../config/settings.ts'
import type { SettingsCompleter } from '../etcd/local/shared-flags.ts'
import type { AccessReader } from '../etcd/probe/access.ts'
import type { Store } from '../lib/etcd.ts'
import type { CaFiles } from '../pki/ca-files.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import type { IssuerCheck } from '../status/issuer.ts'
import type { Metrics } from '../status/metrics.ts'
import type { ProtectionReport } from '../status/report.ts'
import type { TokenStore } from '../tokens/store.ts'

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
  /** Encodes a bearer token as a join token for `lockkeeper join`. */
  readonly toJoinToken: (bearer: string) => string
}

export interface PkiService extends CaFiles {
  /** The server's key and certificate chain, PEM-encoded. */
  readonly tls: CertifiedKey
  readonly checkIssuer: IssuerCheck
}

export interface Services {
  readonly admission: AdmissionService
  readonly cluster: ClusterService
  readonly pki: PkiService
  readonly tokens: TokenStore
  readonly metrics: Metrics
}

declare module 'fastify' {
  interface FastifyInstance extends Services {
    /** Reports whether joiners can bypass admission. Provided by a backend's plugin, where that is a risk. */
    readonly reportProtection?: (view: ClusterView) => ProtectionReport | undefined
    /** Reports whether another cluster was found serving this one's data. Provided like `reportProtection`. */
    readonly hasSplitBrain?: () => boolean
    /** Rejects with a `Problem` if the server's host may have left its cluster. Provided like `reportProtection`. */
    readonly confirmCluster?: () => Promise<void>
  }
}

export default fp<Services>(async (app, { admission, cluster, pki, tokens, metrics }) => {
  app.decorate('admission', admission)
  app.decorate('cluster', cluster)
  app.decorate('pki', pki)
  app.decorate('tokens', tokens)
  app.decorate('metrics', metrics)
}, { name: 'services' })
