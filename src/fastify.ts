/**
 * `lockkeeper/fastify`: the join API as a plugin for another Fastify application. See docs/library.md.
 *
 * The package's declarations are made from this file alone, so its exports may refer only to Fastify's types.
 */
import type { FastifyPluginAsync, FastifyRequest } from 'fastify'
import fp from 'fastify-plugin'
import { embedJoinApi } from './server/embedded/embed.ts'

/**
 * Who has sent a request.
 * @example
 * const caller: Caller = { id: 'host-42', role: 'controller', node: 'm2' }
 */
export interface Caller {
  /** Appears in the log and in the join history. Up to 128 printable ASCII characters, without spaces. */
  readonly id: string | number
  /** A controller can join. A viewer can read the status, and an admin can also remove members. */
  readonly role: 'controller' | 'viewer' | 'admin'
  /** The only member name under which a controller can join. By default, it can choose any. */
  readonly node?: string | undefined
}

/**
 * The options of {@link joinApi}.
 * @example
 * const options: JoinApiOptions = {
 *   etcd: { endpoints: ['https://10.0.0.1:2379'], ca: 'pki/etcd/ca.crt', cert: 'client.crt', key: 'client.key' },
 *   pkiDir: 'pki'
 * }
 */
export interface JoinApiOptions {
  /** Each certificate and key is either PEM, or the path of a file. A file is reloaded when it changes. */
  readonly etcd: {
    /** The client URLs, such as `https://10.0.0.1:2379`. */
    readonly endpoints: readonly string[]
    /** Verifies etcd. Required for `https`. */
    readonly ca?: string | Uint8Array | undefined
    readonly cert?: string | Uint8Array | undefined
    readonly key?: string | Uint8Array | undefined
    /** For probing the peer ports, if they do not accept `cert`. */
    readonly peerCert?: string | Uint8Array | undefined
    readonly peerKey?: string | Uint8Array | undefined
    /** For etcd's own authentication. */
    readonly username?: string | undefined
    readonly password?: string | undefined
  }
  /**
   * Identifies a caller, in place of the tokens from `lockkeeper token create`. It runs after the application's hooks,
   * and again just before and after a member is added, so it must not consume a credential.
   *
   * To refuse with a 401, return nothing, or throw an error whose `statusCode` is 400, 401 or 403. Any other error, or
   * no result within 3 s, is logged and gets a 503. It is not called for the probes, or for a member's own secret.
   */
  readonly authenticate?:
    | ((request: FastifyRequest) => Caller | null | undefined | Promise<Caller | null | undefined>)
    | undefined
  /** A directory with `etcd/ca.crt` and `etcd/ca.key`, to sign the joiners' certificates with. */
  readonly pkiDir?: string | undefined
  /**
   * A directory that keeps the cluster's identity, members and settings across restarts, in case etcd has lost them or
   * has no quorum. Each registration needs its own. By default, the plugin writes no files.
   */
  readonly dataDir?: string | undefined
  /**
   * A `Registry` of prom-client, such as its `register`. It has the metrics in docs/reference.md until the
   * application closes. Registrations for one cluster can share it, if they have an endpoint in common.
   */
  readonly metrics?:
    | { registerMetric: (metric: never) => void, removeSingleMetric: (name: string) => void }
    | undefined
  /**
   * Is called after each change that this registration has made, so listen on every replica. A crash or an outage
   * can lose an event. Nothing waits for the listener, and its errors are only logged.
   */
  readonly onEvent?: ((event: JoinApiEvent) => unknown) | undefined
}

/**
 * A change of the cluster's membership.
 * @example
 * const onEvent = ({ type, member, caller }: JoinApiEvent) => audit.write({ type, node: member.name, by: caller?.id })
 */
export interface JoinApiEvent {
  /**
   * A joiner is `admitted` as a learner. It is then `promoted` to a voter, or `evicted`, which includes a removal on
   * request. A voter is `removed` by any means, which every replica reports.
   */
  readonly type: 'admitted' | 'promoted' | 'evicted' | 'removed'
  readonly member: {
    /** etcd's ID of the member, in hexadecimal. */
    readonly id: string
    /** Undefined for a member that another tool has added, and that has never started. */
    readonly name: string | undefined
    readonly peerUrl: string
  }
  /**
   * Who has requested the join, or the voter's removal. `id` is the one from `authenticate` as a string, or else that
   * of a token, or of a member that leaves. Undefined if no request to this replica has led to the change.
   */
  readonly caller: { readonly id: string } | undefined
  /** The cause of an eviction or a removal, for people to read. */
  readonly detail: string | undefined
}

/**
 * A member and its health, as in `GET /v1beta1/etcd/members`.
 * @example
 * const needsAttention = ({ role, health }: ClusterMember) => role === 'voter' && health === 'down'
 */
export interface ClusterMember {
  /** etcd's ID of the member, in hexadecimal. */
  readonly id: string
  readonly name: string
  readonly peerURLs: readonly string[]
  readonly clientURLs: readonly string[]
  readonly role: 'voter' | 'learner'
  readonly started: boolean
  /** As in `lockkeeper member list`. */
  readonly health: 'healthy' | 'reachable' | 'slow' | 'stalled' | 'down' | 'unreachable' | 'unstarted'
  readonly leader: boolean
  /** This and the following are null if they are unknown. */
  readonly version: string | null
  /** In bytes. */
  readonly dbSize: number | null
  /** The part of `dbSize` that a defragmentation would keep. */
  readonly dbSizeInUse: number | null
  /** The quota for `dbSize`. It is also null if the quota is disabled. */
  readonly dbSizeQuota: number | null
  /** The number of log entries by which the member trails the leader. */
  readonly raftLag: number | null
  /** When its peer certificate expires, in RFC 3339 format. */
  readonly certificateExpiresAt: string | null
}

/**
 * Operates the cluster, as the commands of the same names do. Nothing here calls `authenticate`. A failure is an
 * `Error` with a `code` from docs/reference.md, such as `MemberNotFound` or `EtcdUnreachable`.
 * @example
 * await app.lockkeeper.pause('upgrading etcd')
 */
export interface Lockkeeper {
  /** Reads the members, and probes them. Without quorum, the list is that of one member, and may be outdated. */
  readonly members: () => Promise<ClusterMember[]>
  /**
   * Removes the member with this ID or name, and deletes no data. It waits for up to a minute until that is safe, and
   * rejects if the cluster would lose its quorum.
   */
  readonly remove: (member: string) => Promise<void>
  /** Makes the joiners of all servers wait, and shows them the reason. A join in progress completes. */
  readonly pause: (reason?: string) => Promise<void>
  readonly resume: () => Promise<void>
}

declare module 'fastify' {
  interface FastifyInstance {
    /**
     * Exists on the instance that has registered {@link joinApi}, and on its children. If that instance has several
     * registrations, this uses the first, and refuses to change anything unless they all serve one cluster.
     */
    readonly lockkeeper: Lockkeeper
  }
}

/**
 * Serves the join API, and promotes or evicts the members that it admits, until the application closes. It starts even
 * if etcd is down. It adds the decorator `lockkeeper`, and changes nothing about the application's other routes.
 * @throws Error at registration, if an option is unknown or unusable
 * @example
 * await app.register(joinApi, {
 *   prefix: '/etcd',
 *   etcd: { endpoints, ca, cert, key },
 *   authenticate: async request => await isController(request) ? { id: 'controllers', role: 'controller' } : undefined
 * })
 */
export const joinApi: FastifyPluginAsync<JoinApiOptions> = fp(embedJoinApi, { name: 'lockkeeper', fastify: '5.x' })
