/**
 * `lockkeeper/client`: joins an etcd cluster for a program that runs etcd itself. See docs/library.md.
 *
 * The package's declarations are made from this file alone, so its exports may refer to no other module.
 */
import { errorCode, errorMessage } from './lib/errors.ts'
import { ServerRefusal } from './member/join/poll.ts'
import { prepareMember } from './platforms/library/member.ts'
import { nameOptions, parseOptions } from './platforms/library/options.ts'

/**
 * The options of {@link requestMembership}. Most are those of `lockkeeper join`.
 * @example
 * const options: MembershipOptions = { token, name: 'm2', peerUrl: 'https://10.0.0.2:2380', dataDir: '/var/lib/m2' }
 */
export interface MembershipOptions {
  /**
   * A join token from `lockkeeper token create`, which names the servers and their CA. With `server`, it is instead any
   * bearer token that the server accepts. A member that has its data needs none.
   */
  readonly token: string | undefined
  /** The server, if the token does not name it. The URL is `https`, with any prefix. The CA is PEM, or a path. */
  readonly server?: { readonly url: string, readonly ca: string | Uint8Array } | undefined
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
 * A join has failed, or was refused.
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
    super(nameOptions(errorMessage(cause)), { cause })
    this.code = errorCode(cause)
    this.reason = cause instanceof ServerRefusal ? cause.reason : undefined
    this.status = cause instanceof ServerRefusal ? cause.status : undefined
  }
}

/**
 * Prepares a start of etcd. Call it before every start.
 *
 * If the member has its data, this needs no server. Otherwise it runs the checks of `lockkeeper join`, waits for its
 * turn, and obtains a membership and certificates. It renews those for as long as this process runs.
 * @throws MembershipError, or the signal's reason
 * @example
 * const member = await requestMembership({ token, name, peerUrl, signal, onWait })
 * spawn(member.etcdBinary, member.etcdArgs)
 * await member.waitUntilVoter()
 */
export async function requestMembership (options: MembershipOptions): Promise<Member> {
  const parsed = await withPublicErrors(undefined, async () => parseOptions(options))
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
