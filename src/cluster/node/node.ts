/** Runs a whole node in this process: the member, with etcd as a child process, and the join API beside it. */
import type { FastifyBaseLogger } from 'fastify'
import type { NodeFlags } from '../../config/options.ts'
import type { JoinEvent } from '../../member/events.ts'
import type { JoinOptions } from '../../member/join/context.ts'
import { joinCluster } from '../../member/join/join.ts'
import { backUpIfDue } from '../backup/schedule.ts'
import { NodeServer } from './server.ts'
import type { NodeServerOptions } from './server.ts'

const NOTABLE_EVENTS: ReadonlyArray<JoinEvent['kind']> = [
  'peer-url-changed', 'client-url-changed', 'leadership-transferred', 'left'
]

type NodeJoinOptions = Pick<JoinOptions, 'token' | 'moveAside' | 'giveUpOn' | 'signal'>

export interface NodeOptions extends NodeServerOptions, NodeJoinOptions {
  readonly flags: NodeFlags
  /** How long the server of an existing member waits for a leader before it starts anyway. Defaults to 0. */
  readonly leaderTimeoutMs?: number
  /** Receives etcd's log, which by default goes to stderr. */
  readonly onEtcdLine?: ((line: string) => void) | undefined
  readonly onEvent?: (event: JoinEvent) => void
}

/**
 * Joins the cluster or restarts the member, and serves the join API if the member has the CA keys. Never bootstraps.
 * Resolves once `signal` has stopped both, or the member has left its cluster.
 * @throws LockkeeperError in the same cases as {@link joinCluster}. A failing server never stops the member.
 */
export async function runNode (options: NodeOptions): Promise<void> {
  const { signal } = options
  signal.throwIfAborted()
  const server = new NodeServer(options)
  const memberStop = new AbortController()
  // The server goes first, because it needs etcd to revoke its leases.
  async function stop (): Promise<void> {
    await server.stop()
    memberStop.abort(signal.reason)
  }
  const onAbort = (): void => { void stop() }
  signal.addEventListener('abort', onAbort)
  try {
    await runMemberWithServer(options, server, memberStop.signal)
  } finally {
    signal.removeEventListener('abort', onAbort)
    await stop()
  }
}

/** Runs the member until `signal` aborts, and starts the server as soon as the member is ready for it. */
async function runMemberWithServer (options: NodeOptions, server: NodeServer, signal: AbortSignal): Promise<void> {
  const { platform, flags: { name, peerUrl, etcdFlags }, logger, token, moveAside, leaderTimeoutMs = 0 } = options
  let isNewMember = false
  function onEvent (event: JoinEvent): void {
    logMemberEvent(logger, event)
    options.onEvent?.(event)
    if (event.kind === 'admitted') isNewMember = true
    if (event.kind === 'voter') server.start()
    // An existing member's server must start without quorum too, so that it can receive a fence notice.
    const isRestart = event.kind === 'started' && !isNewMember
    if (isRestart) server.startAfter(leaderTimeoutMs)
  }
  await joinCluster({
    name, peerUrl, etcdFlags, token, moveAside, backUpIfDue, signal, onEvent,
    giveUpOn: options.giveUpOn,
    dataDir: platform.memberDir.path,
    platformFor: () => platform,
    onEtcdLine: options.onEtcdLine ?? (line => process.stderr.write(`${line}\n`))
  })
}

/** Logs a joiner's event. Routine steps are logged at debug level. */
function logMemberEvent (logger: FastifyBaseLogger, event: JoinEvent): void {
  if (event.kind === 'warning' || event.kind === 'retrying') {
    logger.warn({ event: 'member-warning', code: event.code }, event.message)
  } else if (event.kind === 'waiting') {
    logger.warn({ event: 'etcd-not-ready', reason: event.reason, detail: event.detail }, 'waiting for the cluster')
  } else {
    const { kind, ...fields } = event
    const level = NOTABLE_EVENTS.includes(kind) ? 'info' : 'debug'
    logger[level]({ event: `member-${kind}`, member: fields }, `local member: ${kind.replaceAll('-', ' ')}`)
  }
}
