/**
 * `lockkeeper/joiner`: the joiner for other Node programs.
 *
 * ```js
 * import { decodeJoinToken, joinCluster } from 'lockkeeper/joiner'
 *
 * const decoded = decodeJoinToken(process.env.JOIN_TOKEN)
 * if (!decoded.ok) throw new Error(decoded.why)
 * const stop = new AbortController()
 * await joinCluster({
 *   token: async () => decoded.token,
 *   dataDir: '/var/lib/my-control-plane',
 *   signal: stop.signal,
 *   tell: event => console.log(event.kind)
 * })
 * ```
 *
 * It resolves when etcd has ended because `signal` was aborted, or because the member has left.
 */
export { JoinError, JoinRefusedError } from './request.ts'
export type { JoinEvent } from './events.ts'
export { EtcdExitError, joinCluster } from './join.ts'
export type { JoinOptions } from './join.ts'
export { leaveCluster } from './leave.ts'
export { EtcdDataError } from '../etcd/storage/data-file.ts'
export { decodeJoinToken } from '../tokens/join-token.ts'
export type { JoinToken } from '../tokens/join-token.ts'
export { UsageError } from '../lib/errors.ts'
