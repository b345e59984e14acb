/** The whole HTTP API and the admission core over an etcd in memory, for requests without a socket. */
import type { FastifyInstance } from 'fastify'
import { pino } from 'pino'
import { startAdmission } from '../../src/admission/start.ts'
import { buildApp } from '../../src/app.ts'
import type { AppDeps } from '../../src/http/deps.ts'
import { LOG_OPTIONS } from '../../src/lib/logger.ts'
import { createMetrics } from '../../src/server/metrics.ts'
import { statusPage } from '../../src/server/page/index.ts'
import type { CaFiles } from '../../src/pki/ca-files.ts'
import { createCa } from '../../src/pki/certificates.ts'
import { createEtcdTokenStore } from '../../src/tokens/etcd-store.ts'
import { encodeJoinToken } from '../../src/tokens/join-token.ts'
import { retireExhaustedTokens } from '../../src/tokens/retire.ts'
import type { TokenSpec, TokenStore } from '../../src/tokens/store.ts'
import type { Teardown } from './etcd.ts'
import { createFakeCluster } from './fake-cluster.ts'
import type { FakeCluster } from './fake-cluster.ts'
import { policy, voter } from './views.ts'

export interface TestApp {
  readonly app: FastifyInstance
  readonly deps: FakeCluster
  readonly tokens: TokenStore
  /** Creates a token, and returns the header that carries it. */
  authorize: (token?: Partial<TokenSpec>) => Promise<{ authorization: string }>
  /** The lines of the log. */
  readonly log: readonly string[]
}

const tls = await createCa('test')

export async function createTestApp (
  t: Teardown, caFiles: Partial<CaFiles> = {}, overrides: Partial<AppDeps> = {}
): Promise<TestApp> {
  const world = createFakeCluster([voter('m1')])
  const admission = await startAdmission(world, policy, { id: 'r1', address: '', version: '', caFingerprint: '' })
  const tokens = createEtcdTokenStore(world.store, world.clock, world.logger, tls.key)
  retireExhaustedTokens(admission.views, tokens)
  const log: string[] = []
  const metrics = createMetrics()
  const app = await buildApp({
    ...admission,
    tokens,
    toJoinToken: bearer => encodeJoinToken({ server: 'https://127.0.0.1:9443', ca: tls.cert, bearer }),
    caFiles: { readEtcdCa: async () => tls, readClusterCa: async () => undefined, ...caFiles },
    checkIssuer: async () => undefined,
    policy,
    tls,
    holdMs: 0,
    trustProxy: [],
    metrics,
    page: statusPage,
    logger: pino({ ...LOG_OPTIONS, level: 'debug' }, { write: (line: string) => { log.push(line) } }),
    ...overrides
  })
  // Keeps the virtual clock moving, for the timers of the token store and the admission core.
  const over = new AbortController()
  const ticking = (async () => { while (!over.signal.aborted) await world.clock.advance(20) })()
  t.teardown(async () => {
    await app.close()
    tokens.close()
    metrics.close()
    await admission.close()
    over.abort()
    await ticking
  })
  return {
    app,
    deps: world,
    tokens,
    async authorize (token) {
      const made = await tokens.create({ role: 'controller', ttlMs: 3_600_000, ...token })
      if (!made.ok) throw new Error(made.message)
      return { authorization: `Bearer ${made.token}` }
    },
    log
  }
}
