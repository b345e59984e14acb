/** Runs a whole node in this process: the member, with etcd as a child process, and the join API beside it. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { FastifyBaseLogger } from 'fastify'
import type { NodeFlags, ServeFlags } from '../../config/options.ts'
import { systemClock } from '../../lib/clock.ts'
import { errorMessage } from '../../lib/errors.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import type { Backend } from '../../server/backend.ts'
import type { Lifecycle } from '../../server/context.ts'
import { startServer } from '../../server/start.ts'
import type { RunningServer } from '../../server/start.ts'
import type { JoinEvent } from '../events.ts'
import type { JoinOptions } from '../join/context.ts'
import { joinCluster } from '../join/join.ts'
import type { Platform } from '../platform.ts'
import { findMemberCas } from '../state/certificates.ts'
import { openMemberBackend } from './backend.ts'

const SERVER_RETRY_MS = 5_000
const SERVER_STOP_MS = 1_000

export interface NodeOptions extends Pick<JoinOptions, 'token' | 'moveAside' | 'signal'> {
  readonly platform: Platform
  readonly flags: NodeFlags
  readonly logger: FastifyBaseLogger
  /** How long the server of an existing member waits for a leader before it starts anyway. Defaults to 0. */
  readonly leaderTimeoutMs?: number
  /** Receives etcd's log, which by default goes to stderr. */
  readonly onEtcdLine?: ((line: string) => void) | undefined
  readonly onEvent?: (event: JoinEvent) => void
  readonly onServerStarted?: (server: RunningServer) => Promise<void>
}

/**
 * Joins the cluster or restarts the member, and serves the join API if the member has the CA keys. Never bootstraps.
 * Resolves once `signal` has stopped both, or the member has left its cluster.
 * @throws LockkeeperError in the same cases as {@link joinCluster}. A failing server never stops the member.
 */
export async function runNode (options: NodeOptions): Promise<void> {
  const { platform, flags, logger, token, moveAside, signal, leaderTimeoutMs = 0, onEvent } = options
  const { name, peerUrl, etcdFlags } = flags
  const { dataDir } = platform
  const serverStop = new AbortController()
  const memberStop = new AbortController()
  let server: Promise<RunningServer | undefined> | undefined
  let isNewMember = false

  function serve (): void {
    if (serverStop.signal.aborted || findMemberCas(dataDir) === undefined) return
    server ??= keepStartingServer({ ...flags, memberDir: dataDir }, options, serverStop.signal)
  }

  // The server goes first, because it needs etcd to revoke its leases. Without a leader, it may still be starting.
  async function stop (): Promise<void> {
    serverStop.abort()
    const closed = server?.then(async running => running?.close()).catch(() => undefined)
    await Promise.race([closed, sleep(SERVER_STOP_MS, undefined, { ref: false })])
    memberStop.abort()
  }
  const onAbort = (): void => { void stop() }
  signal.throwIfAborted()
  signal.addEventListener('abort', onAbort)
  try {
    await joinCluster({
      dataDir, name, peerUrl, etcdFlags, token, moveAside,
      platformFor: () => platform,
      signal: memberStop.signal,
      onEtcdLine: options.onEtcdLine ?? (line => process.stderr.write(`${line}\n`)),
      onEvent (event) {
        logMemberEvent(logger, event)
        onEvent?.(event)
        if (event.kind === 'admitted') isNewMember = true
        if (event.kind === 'voter') serve()
        // An existing member's server must start without quorum too, so that it can receive a fence notice.
        const isRestart = event.kind === 'started' && !isNewMember
        if (isRestart) void systemClock.sleep(leaderTimeoutMs, serverStop.signal).then(serve)
      }
    })
  } finally {
    signal.removeEventListener('abort', onAbort)
    await stop()
  }
}

/** Starts the server, and retries until it runs or `signal` aborts. */
async function keepStartingServer (
  flags: ServeFlags, { platform, logger, onServerStarted }: NodeOptions, signal: AbortSignal
): Promise<RunningServer | undefined> {
  const openBackend = async (lifecycle: Lifecycle): Promise<Backend> => openMemberBackend(lifecycle, () => platform)
  const { server } = await retryUntilOk(async () => {
    try {
      const server = await startServer({ flags, logger, startupSignal: signal, openBackend })
      return { ok: true, server }
    } catch (error) {
      if (!signal.aborted) logger.error({ event: 'server-failed' }, `cannot start the server: ${errorMessage(error)}`)
      return { ok: false, server: undefined }
    }
  }, { intervalMs: SERVER_RETRY_MS, signal })
  if (server === undefined) return undefined
  await onServerStarted?.(server)
  logger.info({ event: 'ready', url: server.url }, 'server started')
  return server
}

/** Logs a joiner's event. Routine steps are logged at debug level. */
function logMemberEvent (logger: FastifyBaseLogger, event: JoinEvent): void {
  if (event.kind === 'warning' || event.kind === 'retrying') {
    logger.warn({ event: 'member-warning', code: event.code }, event.message)
  } else if (event.kind === 'waiting') {
    logger.warn({ event: 'etcd-not-ready', reason: event.reason, detail: event.detail }, 'waiting for etcd')
  } else {
    const { kind, ...fields } = event
    const level = kind === 'peer-url-changed' || kind === 'client-url-changed' || kind === 'left' ? 'info' : 'debug'
    logger[level]({ event: `member-${kind}`, member: fields }, `local member: ${kind.replaceAll('-', ' ')}`)
  }
}
