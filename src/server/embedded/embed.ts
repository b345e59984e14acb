/** Runs the join API inside another Fastify application. */
import { hostname } from 'node:os'
import type { FastifyInstance } from 'fastify'
import type { AdmissionService } from '../../admission/start.ts'
import type { Services } from '../../api/plugins/services.ts'
import { resolveSettings } from '../../config/settings.ts'
import { UsageError } from '../../lib/errors.ts'
import { loadPkiDir, loadSharedPki } from '../../pki/trust/server-pki.ts'
import type { SharedPki } from '../../pki/trust/server-pki.ts'
import { lockServerDir } from '../backend.ts'
import { startLifetime } from '../context.ts'
import type { ServiceContext } from '../context.ts'
import joinApi from '../join-api.ts'
import { createLiveSettings } from '../live-settings.ts'
import { startServices } from '../services.ts'
import { readSettingsFile } from '../settings-file.ts'
import { adaptAuthenticate } from './authenticate.ts'
import { loadCredentials } from './credentials.ts'
import { createReporter, reportRemovals } from './events.ts'
import { closeOpenResponses, logProblems, requireHttps } from './hooks.ts'
import { exportMetrics } from './metrics.ts'
import { createOperations } from './operations.ts'
import { parseOptions } from './options.ts'
import type { EmbeddedOptions } from './options.ts'
import { shieldRoutes } from './shield.ts'

/** As the default of `serve --hold`. */
const HOLD_MS = 8_000
/** Fastify fails an application whose plugin takes 10 s to load, and a silent etcd can cost most of that. */
const STARTUP_WAIT_MS = 2_000
/** The application's proxies are unknown, so no source address is evidence of a joiner's host. */
const ANY_ADDRESS = ['0.0.0.0/0', '::/0']

/** The registrations behind each instance's decorator. */
const registrationsByApp = new WeakMap<FastifyInstance, [AdmissionService, ...AdmissionService[]]>()

/**
 * Serves the join API in an encapsulated scope of `app`, which gets only the decorator.
 * @throws LockkeeperError if an option is unknown or unusable
 */
export async function embedJoinApi (app: FastifyInstance, givenOptions: object): Promise<void> {
  const options = parseOptions(givenOptions)
  if (Object.hasOwn(app, 'lockkeeper') && !registrationsByApp.has(app)) {
    throw new UsageError('cannot add the decorator lockkeeper: the application has one', { hint: 'Rename that one' })
  }
  // Fastify applies the prefix and its other options only to an encapsulated plugin.
  await app.register(async function lockkeeperScope (scope) {
    const { admission } = await serveJoinApi(scope, options)
    addToDecorator(app, admission)
  }, givenOptions)
}

function addToDecorator (app: FastifyInstance, admission: AdmissionService): void {
  const earlier = registrationsByApp.get(app)
  if (earlier !== undefined) {
    earlier.push(admission)
    return
  }
  const registrations: [AdmissionService] = [admission]
  registrationsByApp.set(app, registrations)
  app.decorate('lockkeeper', createOperations(registrations, app.log))
}

async function serveJoinApi (scope: FastifyInstance, options: EmbeddedOptions): Promise<Services> {
  const { close, ...lifetime } = startLifetime()
  scope.addHook('onClose', close)
  try {
    const logger = scope.log.child({ plugin: 'lockkeeper', prefix: scope.prefix })
    const metrics = exportMetrics(options, lifetime.onClose)
    const context = { ...lifetime, logger, metrics: metrics.recorder, dataDir: options.dataDir }
    const services = await openServices(context, options, scope.prefix)
    metrics.watch(services)
    shieldRoutes(scope)
    await scope.register(requireHttps)
    await scope.register(joinApi, { services, holdMs: HOLD_MS, trustProxy: ANY_ADDRESS })
    await scope.register(logProblems)
    await scope.register(closeOpenResponses)
    return services
  } catch (error) {
    // Few applications call `close()` after a failed start, and the services would keep the process alive.
    await close()
    throw error
  }
}

async function openServices (context: ServiceContext, options: EmbeddedOptions, prefix: string): Promise<Services> {
  const { dataDir, logger, onClose } = context
  const { etcd, authenticate, onEvent } = options
  if (dataDir !== undefined) await lockServerDir({ flags: { dataDir }, onClose })
  const report = onEvent && createReporter(onEvent, logger)
  const { services } = await startServices(context, {
    endpoints: etcd.endpoints,
    loadCredentials: async () => loadCredentials(etcd),
    pki: await loadPki(options),
    isStandalone: false,
    startupWaitMs: STARTUP_WAIT_MS,
    onMembershipChange: report,
    settings: createLiveSettings({}, {}, stored => resolveSettings(stored, false), logger),
    savedSettings: dataDir === undefined ? [] : await readSettingsFile(dataDir),
    // The application's URL and CA are unknown. Without a fingerprint, no join token lists this address.
    replica: { address: `fastify://${hostname()}${prefix}`, caFingerprint: '' }
  })
  if (report !== undefined) reportRemovals(services.admission.views, report, context.shutdownSignal)
  return { ...services, authenticate: authenticate && adaptAuthenticate(authenticate), isEmbedded: true }
}

async function loadPki ({ pkiDir, etcd }: EmbeddedOptions): Promise<SharedPki> {
  if (pkiDir === undefined) return loadSharedPki('', undefined)
  const { credentials: { ca } } = await loadCredentials(etcd)
  const pki = await loadPkiDir(pkiDir, ca === undefined ? undefined : Buffer.from(ca))
  if (pki.etcdCa !== undefined) return pki
  throw new UsageError(`cannot use pkiDir: ${pkiDir} has no key of the etcd CA`, {
    hint: `Put that CA into ${pkiDir}/etcd, as ca.crt and ca.key`
  })
}
