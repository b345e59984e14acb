/** Runs the HTTP API and the admission service against an in-memory etcd, for use with `app.inject`. */
import type { FastifyInstance } from 'fastify'
import { pino } from 'pino'
import { startAdmission } from '../../src/admission/start.ts'
import type { ClusterService, PkiService } from '../../src/api/plugins/services.ts'
import { createMetrics } from '../../src/api/status/metrics.ts'
import { createEtcdTokenStore } from '../../src/api/tokens/etcd-store.ts'
import { encodeJoinToken } from '../../src/api/tokens/join-token.ts'
import type { TokenInfo, TokenSpec, TokenStore } from '../../src/api/tokens/store.ts'
import { trackTokenUses } from '../../src/api/tokens/uses.ts'
import { LOG_OPTIONS } from '../../src/lib/logger.ts'
import { createCa } from '../../src/pki/certificates.ts'
import type { CaFiles } from '../../src/pki/trust/ca-files.ts'
import { buildApp } from '../../src/server/app.ts'
import type { AppOptions } from '../../src/server/app.ts'
import type { Teardown } from './etcd.ts'
import { createFakeCluster } from './fake-cluster.ts'
import type { FakeCluster } from './fake-cluster.ts'
import { policy, voter } from './views.ts'
import { advanceUntilSettled } from './virtual-clock.ts'

export interface TestApp {
  readonly app: FastifyInstance
  readonly cluster: FakeCluster
  readonly tokens: TokenStore
  /** Creates a token (by default a controller token) and returns its Authorization header. */
  authorize: (token?: Partial<TokenSpec>) => Promise<{ authorization: string }>
  /** The JSON log lines written so far. */
  readonly log: readonly string[]
}

/** A Kubernetes bootstrap token that is valid, but has no role. */
export const WORKER_TOKEN = { authorization: 'Bearer worker.0123456789abcdef' }
const WORKER: TokenInfo = {
  id: 'worker',
  role: 'worker',
  node: undefined,
  uses: undefined,
  used: undefined,
  caKeys: false,
  expiresAt: undefined,
  createdAt: '',
  description: undefined
}

type Overrides = Partial<AppOptions> & { readonly cluster?: Partial<ClusterService>, readonly tls?: PkiService['tls'] }

const tls = await createCa('test')

/**
 * Creates an app whose cluster has a single voter, m1. The app is closed when the test ends.
 *
 * Virtual time passes only when the test advances it, or while a request waits for a token lookup, a join or a member
 * removal. It stands still during real I/O.
 */
export async function createTestApp (
  t: Teardown, caFiles: Partial<CaFiles> = {}, overrides: Overrides = {}
): Promise<TestApp> {
  const cluster = createFakeCluster([voter('m1')])
  const replica = { id: 'r1', address: '', version: '', caFingerprint: '' }
  const admission = await startAdmission(cluster, () => policy, replica)
  const settle = async <T>(operation: Promise<T>): Promise<T> => advanceUntilSettled(cluster.clock, operation)
  const store = createEtcdTokenStore(cluster.store, cluster.clock, cluster.logger, tls.key)
  const tokens: TokenStore = {
    ...store,
    async authenticate (bearer) {
      const isWorker = `Bearer ${bearer}` === WORKER_TOKEN.authorization
      return isWorker ? { kind: 'known', token: WORKER } : settle(store.authenticate(bearer))
    }
  }
  trackTokenUses(admission.views, tokens)
  const log: string[] = []
  const metrics = createMetrics()
  const app = await buildApp({
    admission: {
      ...admission,
      gatekeeper: { ...admission.gatekeeper, join: async (...args) => settle(admission.gatekeeper.join(...args)) },
      refreshThrottled: async () => settle(admission.refreshThrottled()),
      removeMember: async (...args) => settle(admission.removeMember(...args)),
      resolveHost: async host => cluster.resolveHost(host)
    },
    cluster: {
      isStandalone: false,
      store: cluster.store,
      settings: () => ({}),
      policy: () => policy,
      readRoster: admission.views.recent,
      serverUrls: () => ['https://127.0.0.1:9443'],
      ...overrides.cluster
    },
    pki: {
      tls: overrides.tls ?? tls,
      checkIssuer: async () => undefined,
      readEtcdCa: async () => tls,
      readClusterCa: async () => undefined,
      ...caFiles
    },
    tokens,
    metrics,
    toJoinToken: bearer => encodeJoinToken({ server: 'https://127.0.0.1:9443', ca: tls.cert, bearer })
  }, {
    holdMs: 0,
    trustProxy: [],
    plugins: [],
    logger: pino({ ...LOG_OPTIONS, level: 'debug' }, { write: (line: string) => { log.push(line) } }),
    ...overrides
  })
  t.teardown(async () => {
    await app.close()
    tokens.close()
    metrics.close()
    await settle(admission.close())
  })
  return {
    app,
    cluster,
    tokens,
    async authorize (token) {
      const created = await tokens.create({ role: 'controller', ttlMs: 3_600_000, ...token })
      if (!created.ok) throw new Error(created.message)
      return { authorization: `Bearer ${created.token}` }
    },
    log
  }
}
