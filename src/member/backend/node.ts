/** Runs a whole node in this process: the member, with etcd as a child process, and the join API beside it. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { FastifyBaseLogger } from 'fastify'
import type { ServeFlags } from '../../config/options.ts'
import { errorMessage } from '../../lib/errors.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import { startServer } from '../../server/start.ts'
import type { RunningServer } from '../../server/start.ts'
import { hasWal } from '../etcd/data-dir.ts'
import type { JoinOptions } from '../join/context.ts'
import type { JoinEvent } from '../join/events.ts'
import { joinCluster } from '../join/join.ts'
import { findMemberCas } from '../state/certificates.ts'
import { findEtcdDataDir } from '../state/directory.ts'
import { listMemberDirs, serverMemberDir } from '../state/discovery.ts'
import { openMemberBackend } from './backend.ts'
import { bootstrapNode, logMemberEvent } from './local-member.ts'

const SERVER_RETRY_MS = 5_000
const SERVER_STOP_MS = 1_000

export interface NodeOptions extends Pick<JoinOptions, 'token' | 'moveAside' | 'signal'> {
  readonly flags: ServeFlags
  readonly logger: FastifyBaseLogger
  readonly onEvent?: (event: JoinEvent) => void
}

/**
 * Bootstraps a cluster, unless the node already has a member.
 * @throws BootstrapRefusedError if there is evidence of an existing cluster
 */
export async function bootstrapUnlessMember (context: Parameters<typeof bootstrapNode>[0]): Promise<void> {
  const { dataDir } = context.flags
  if (!hasWal(findEtcdDataDir(serverMemberDir(dataDir)))) await bootstrapNode(context, listMemberDirs(dataDir))
}

/**
 * Joins the cluster or restarts the member, and serves the join API if the member has the CA keys. Never bootstraps.
 * Resolves once `signal` has stopped both, or the member has left its cluster.
 * @throws LockkeeperError in the same cases as {@link joinCluster}. A failing server never stops the member.
 */
export async function runNode ({ flags, logger, token, moveAside, signal, onEvent }: NodeOptions): Promise<void> {
  const { name, peerUrl, etcdFlags } = flags
  const dataDir = serverMemberDir(flags.dataDir)
  const [serverStop, memberStop] = [new AbortController(), new AbortController()]
  let server: Promise<RunningServer | undefined> | undefined
  let isNewMember = false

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
      signal: memberStop.signal,
      onEtcdLine: line => process.stderr.write(`${line}\n`),
      onEvent (event) {
        logMemberEvent(logger, event)
        onEvent?.(event)
        if (event.kind === 'admitted') isNewMember = true
        // An existing member's server does not wait for quorum, because it must be able to receive a fence notice.
        const canServe = event.kind === 'voter' || (event.kind === 'started' && !isNewMember)
        if (!canServe || serverStop.signal.aborted || findMemberCas(dataDir) === undefined) return
        server ??= keepStartingServer({ ...flags, memberDir: dataDir }, logger, serverStop.signal)
      }
    })
  } finally {
    signal.removeEventListener('abort', onAbort)
    await stop()
  }
}

/** Starts the server, and retries until it runs or `signal` aborts. */
async function keepStartingServer (
  flags: ServeFlags, logger: FastifyBaseLogger, signal: AbortSignal
): Promise<RunningServer | undefined> {
  const { server } = await retryUntilOk(async () => {
    try {
      const server = await startServer({ flags, logger, startupSignal: signal, openBackend: openMemberBackend })
      logger.info({ event: 'ready', url: server.url }, 'server started')
      return { ok: true, server }
    } catch (error) {
      if (!signal.aborted) logger.error({ event: 'server-failed' }, `cannot start the server: ${errorMessage(error)}`)
      return { ok: false, server: undefined }
    }
  }, { intervalMs: SERVER_RETRY_MS, signal })
  return server
}
