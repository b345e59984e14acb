/**
 * `lockkeeper/fastify`: the join API as a plugin for another Fastify application. See docs/library.md.
 *
 * The package's declarations are made from this file alone, so its exports may refer only to Fastify's types.
 */
import type { FastifyPluginAsync, FastifyRequest } from 'fastify'
import { embedJoinApi } from './embedded/embed.ts'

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
}

/**
 * Serves the join API, and promotes or evicts the members that it admits, until the application closes. It starts even
 * if etcd is down. It is encapsulated, so it changes nothing about the application's other routes.
 * @throws Error at registration, if an option is unknown or unusable
 * @example
 * await app.register(joinApi, {
 *   prefix: '/etcd',
 *   etcd: { endpoints, ca, cert, key },
 *   authenticate: async request => await isController(request) ? { id: 'controllers', role: 'controller' } : undefined
 * })
 */
export const joinApi: FastifyPluginAsync<JoinApiOptions> = async (app, options) => embedJoinApi(app, options)
