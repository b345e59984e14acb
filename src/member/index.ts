/**
 * The `lockkeeper/joiner` entry point, for embedding the joiner in a Node.js program.
 *
 * ```js
 * import { decodeJoinToken, joinCluster } from 'lockkeeper/joiner'
 *
 * const decoded = decodeJoinToken(process.env.JOIN_TOKEN)
 * if (!decoded.ok) throw new Error(decoded.message)
 * const controller = new AbortController()
 * await joinCluster({
 *   token: async () => decoded.token,
 *   dataDir: '/var/lib/my-control-plane',
 *   signal: controller.signal,
 *   onEvent: event => console.log(event.kind)
 * })
 * ```
 *
 * `joinCluster` resolves when etcd exits because `signal` was aborted or the member left the cluster.
 */
export { EtcdDataError } from './etcd/data-file.ts'
export { LockkeeperError, RefusedError, UsageError } from '../lib/errors.ts'
export { decodeJoinToken } from '../tokens/join-token.ts'
export type { JoinToken } from '../tokens/join-token.ts'
export { EtcdExitError, JoinError } from './errors.ts'
export type { JoinErrorCode, MemberUsageCode } from './errors.ts'
export type { JoinEvent } from './join/events.ts'
export { joinCluster } from './join/join.ts'
export { leaveCluster } from './join/leave.ts'
export type { JoinOptions } from './join/options.ts'
