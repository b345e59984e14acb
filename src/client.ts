/**
 * `lockkeeper/client`: joins a program to an etcd cluster. See docs/library.md.
 *
 * The package's declarations are made from this file alone, so its exports may refer to no other module.
 */
import { errorCode, errorMessage, LockkeeperError } from './lib/errors.ts'
import { ServerRefusal } from './member/join/poll.ts'
import { MemberDir } from './member/state/directory.ts'
import { listTlsFiles, readConnection } from './platforms/library/connection.ts'
import { prepareMember } from './platforms/library/member.ts'
import { parseOptions, parseTurnOptions } from './platforms/library/options.ts'
import { superviseMember } from './platforms/library/supervisor.ts'

/**
 * The options of {@link requestMembership} and {@link runMember}. Most are those of `lockkeeper join`.
 * @example
 * const options: MembershipOptions = { token, name: 'm2', peerUrl: 'https://10.0.0.2:2380', dataDir: '/var/lib/m2' }
 */
export interface MembershipOptions {
  /**
   * A join token from `lockkeeper token create`, which names the servers and their CA. With `server`, it is instead any
   * bearer token that the server accepts. A member that has its data needs none.
   *
   * A function is called for each request, so the token need not outlast the queue. If it throws or takes over 10 s,
   * the join waits and calls it again.
   */
  readonly token: string | (() => string | undefined | Promise<string | undefined>) | undefined
  /**
   * The servers, if the token does not name them: one `url`, or up to 9 `urls` between which the client fails over.
   * Each is `https`, with any prefix. The CA is PEM, or a path.
   */
  readonly server?:
    | { readonly url: string, readonly ca: string | Uint8Array }
    | { readonly urls: readonly string[], readonly ca: string | Uint8Array }
    | undefined
  /** etcd's name for the member. */
  readonly name: string
  /** The URL at which the other members reach this one, such as `https://10.0.0.2:2380`. Its port must be free. */
  readonly peerUrl: string
  /**
   * The directory for etcd's data, the member's secret and its certificates. Defaults to `members/NAME` in
   * `/var/lib/lockkeeper`, or in `~/.local/state/lockkeeper` for other users than root.
   */
  readonly dataDir?: string | undefined
  /** A directory with `ca.crt`, `server.{crt,key}` and `peer.{crt,key}`. By default, the cluster issues them. */
  readonly certDir?: string | undefined
  /**
   * Stores the CA keys and `sa.key` in `dataDir`, if the token grants them, as `lockkeeper join` does. The member then
   * renews its certificates without a server, and any reader of its files or backups can issue any. Defaults to false.
   */
  readonly keepCaKeys?: boolean | undefined
  /** More flags for etcd. Pass them here, so that they are checked against the cluster's. */
  readonly etcdFlags?: readonly string[] | undefined
  /** The etcd whose version and flags are checked. Defaults to LOCKKEEPER_ETCD_BINARY, or the one on the PATH. */
  readonly etcdBinary?: string | undefined
  /** Limits the wait for admission, and again that for promotion. From 1 s to 7 days, and 30 minutes by default. */
  readonly timeoutMs?: number | undefined
  /** Gives up the join. A new member that is not yet a voter is then removed, so that the next one need not wait. */
  readonly signal?: AbortSignal | undefined
  /** Is called whenever the join has to wait. */
  readonly onWait?: ((wait: Wait) => void) | undefined
  /** Receives what an operator should know, such as a failed renewal. Defaults to `process.emitWarning`. */
  readonly onWarning?: ((message: string) => void) | undefined
}

/**
 * The options of {@link runMember}.
 * @example
 * const options: RunMemberOptions = { token, name, peerUrl, onEtcdLog: line => logger.debug(line) }
 */
export interface RunMemberOptions extends MembershipOptions {
  /** Limits the wait for admission. It never stops a running etcd. From 1 s to 7 days, and 30 minutes by default. */
  readonly timeoutMs?: number | undefined
  /** Before the promotion, gives up the join and removes a new member. After it, does the same as `stop()`. */
  readonly signal?: AbortSignal | undefined
  /** Receives each line of etcd's log. By default, that goes to stderr, unless stderr is a terminal. */
  readonly onEtcdLog?: ((line: string) => void) | undefined
}

/**
 * Why a join has to wait. Log it, because some waits need an operator.
 * @example
 * const onWait = ({ detail, position }: Wait) => console.log(detail, position)
 */
export interface Wait {
  /** Such as `JoinInProgress`, `NoQuorum` or `ServerUnreachable`. A later version may add others. */
  readonly reason: string
  /** The reason and its details, in one line. */
  readonly detail: string
  /** The position in the queue, from 0, if the joiner has one. */
  readonly position?: number | undefined
  /** The server's estimate of the time until admission, if it has one. */
  readonly estimatedWaitMs?: number | undefined
}

/**
 * A member whose etcd is ready to start. Start it at once, because no other joiner is admitted until it is a voter.
 * @example
 * spawn(member.etcdBinary, member.etcdArgs, { stdio: 'inherit' })
 * await member.waitUntilVoter()
 */
export interface Member {
  /** etcd's ID of the member, in hexadecimal. */
  readonly memberId: string
  /** etcd's ID of the cluster, in hexadecimal. */
  readonly clusterId: string
  /** Where the member serves clients: on port 2379, or on a free one if that is taken, unless `etcdFlags` set it. */
  readonly clientUrl: string
  /** The path of the etcd whose version and flags were checked. */
  readonly etcdBinary: string
  /** etcd's whole command line. It can never bootstrap a cluster. Get a new one for every start. */
  readonly etcdArgs: readonly string[]
  /**
   * Resolves once the member's own etcd is a voter and has a leader. It does not notice that etcd has exited, so abort
   * the signal then.
   * @throws MembershipError at the timeout, or the signal's reason
   */
  readonly waitUntilVoter: () => Promise<void>
}

/**
 * What a client needs to reach the member's own etcd. The CA, certificate and key are PEM, and undefined without TLS.
 * @example
 * const { endpoints, ca, cert, key } = member.connection
 * new Etcd3({ hosts: endpoints, credentials: ca && { rootCertificate: ca, certChain: cert, privateKey: key } })
 */
export interface Connection {
  readonly endpoints: string[]
  readonly ca: Buffer | undefined
  readonly cert: Buffer | undefined
  readonly key: Buffer | undefined
}

/**
 * Limits the wait of `beginMaintenance` or `endMaintenance`, which they report to `onWait`.
 * @example
 * await member.beginMaintenance({ reason: 'kernel update', timeoutMs: 60_000 })
 */
export interface TurnOptions {
  /** From 1 s to 7 days, and 30 minutes by default. */
  readonly timeoutMs?: number | undefined
  /** Gives up the wait. An attempt that is under way may still succeed. */
  readonly signal?: AbortSignal | undefined
}

/**
 * A voter whose etcd is a child of this process, and keeps it alive.
 * @example
 * process.once('SIGTERM', () => void member.stop())
 * await member.closed
 */
export interface RunningMember extends Pick<Member, 'memberId' | 'clusterId'> {
  /**
   * The member's own credentials, which have etcd's root role. They are renewed, so read this for each new connection.
   * @throws MembershipError if the files cannot be read
   */
  readonly connection: Connection
  /** The paths of the files in `connection`, for a client that reloads them. */
  readonly tlsFiles: Readonly<Record<'ca' | 'cert' | 'key', string | undefined>>
  /**
   * Settles once etcd has exited. It resolves after `stop()`, `leave()` or an abort. Otherwise it rejects with a
   * MembershipError, such as `MemberRemoved`, `ClusterSuperseded` for a fence, or `EtcdExited`. If the program has not
   * read this property by then, the error goes to `onWarning`. It is never an unhandled rejection.
   */
  readonly closed: Promise<void>
  /** Hands over any leadership, and stops etcd. The member stays in the cluster. Never rejects. */
  readonly stop: () => Promise<void>
  /**
   * Removes the member from the cluster permanently, and stops etcd. Waits up to a minute until that is safe.
   * @throws MembershipError if it is not, as for the last voter. The member then goes on running.
   */
  readonly leave: () => Promise<void>
  /**
   * Resolves once it is this member's turn to be down, as `lockkeeper maintenance begin` does. It stops nothing.
   * @throws MembershipError if it has got no turn, as with one or two voters, or the signal's reason
   */
  readonly beginMaintenance: (options?: TurnOptions & { readonly reason?: string | undefined }) => Promise<void>
  /**
   * Waits until the member has caught up, and ends its turn. Also resolves if it has none, so call it after each start.
   * @throws MembershipError, with the code `TurnNotOwned` if an operator has the turn, or the signal's reason
   */
  readonly endMaintenance: (options?: TurnOptions) => Promise<void>
}

/**
 * A join has failed or was refused, or a member has ended.
 * @example
 * if (error instanceof MembershipError && error.reason === 'Unauthorized') token = await fetchNewToken()
 */
export class MembershipError extends Error {
  override readonly name: string = 'MembershipError'
  /** An error code from docs/reference.md, such as `Timeout` or `InvalidUsage`. Branch on it, not on the message. */
  readonly code: string
  /** The server's reason for a refusal, such as `NameInUse`. Undefined for other errors, including a proxy's. */
  readonly reason: string | undefined
  /** The HTTP status of a refusal. */
  readonly status: number | undefined

  constructor (cause: unknown) {
    // The joiner's own error would only repeat the message.
    const origin = cause instanceof LockkeeperError ? cause.cause : cause
    super(errorMessage(cause), origin === undefined ? {} : { cause: origin })
    this.code = errorCode(cause)
    this.reason = cause instanceof ServerRefusal ? cause.reason : undefined
    this.status = cause instanceof ServerRefusal ? cause.status : undefined
  }
}

/**
 * Runs a member, as `lockkeeper join` does: joins the cluster unless the member has its data, and supervises its etcd.
 * Resolves once it is a voter and has a leader.
 * @throws MembershipError, or the signal's reason. No etcd is running then.
 * @example
 * const member = await runMember({ token, name, peerUrl, signal, onWait })
 * const { endpoints, ca, cert, key } = member.connection
 * await member.closed
 */
export async function runMember (options: RunMemberOptions): Promise<RunningMember> {
  const parsed = await withPublicErrors(undefined, async () => parseOptions(options, { runsEtcd: true }))
  const member = await withPublicErrors(parsed.signal, async () => superviseMember(parsed))
  const closed = withPublicErrors(undefined, async () => member.closed)
  let isWatched = false
  closed.catch((error: unknown) => {
    if (!isWatched) parsed.warn(`the member has stopped: ${errorMessage(error)}`)
  })
  async function changeTurn (operation: 'beginOwnTurn' | 'endOwnTurn', given: TurnOptions = {}): Promise<void> {
    const names = operation === 'beginOwnTurn' ? ['reason', 'timeoutMs', 'signal'] : ['timeoutMs', 'signal']
    const { reason, ...limits } = await withPublicErrors(undefined, async () => parseTurnOptions(given, names))
    const onWait = (detail: string): void => { parsed.onEvent({ kind: 'waiting', reason: 'Maintenance', detail }) }
    await withPublicErrors(limits.signal, async () => {
      const turns = await import('./platforms/library/maintenance.ts')
      await turns[operation](new MemberDir(parsed.dataDir), member.readState(), { ...limits, onWait }, reason)
    })
  }
  return {
    get memberId () { return member.readState().memberId },
    get clusterId () { return member.readState().clusterId },
    get tlsFiles () { return listTlsFiles(member.readState()) },
    get connection () {
      try {
        return readConnection(member.readState())
      } catch (error) {
        throw new MembershipError(error)
      }
    },
    get closed () {
      isWatched = true
      return closed
    },
    stop: member.stop,
    leave: async () => withPublicErrors(undefined, member.leave),
    beginMaintenance: async given => changeTurn('beginOwnTurn', given),
    endMaintenance: async given => changeTurn('endOwnTurn', given)
  }
}

/**
 * Prepares a start of etcd, for a program that runs etcd itself. Call it before every start.
 *
 * If the member has its data, this needs no server. Otherwise it runs the checks of `lockkeeper join`, waits for its
 * turn, and obtains a membership and certificates. It renews those for as long as this process runs.
 * @throws MembershipError, also if the member was removed or its etcd is running, or the signal's reason
 * @example
 * const member = await requestMembership({ token, name, peerUrl, signal, onWait })
 * spawn(member.etcdBinary, member.etcdArgs)
 * await member.waitUntilVoter()
 */
export async function requestMembership (options: MembershipOptions): Promise<Member> {
  const parsed = await withPublicErrors(undefined, async () => parseOptions(options, { runsEtcd: false }))
  const member = await withPublicErrors(parsed.signal, async () => prepareMember(parsed))
  return { ...member, waitUntilVoter: async () => withPublicErrors(parsed.signal, member.waitUntilVoter) }
}

async function withPublicErrors<T> (signal: AbortSignal | undefined, operation: () => Promise<T>): Promise<T> {
  try {
    return await operation()
  } catch (error) {
    signal?.throwIfAborted()
    throw new MembershipError(error)
  }
}
