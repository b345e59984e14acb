/** The timeout for running one of etcd's programs only to read its version or to check its flags. */
import { formatDuration } from '../../lib/duration.ts'
import { JoinError } from '../errors.ts'

/** That takes milliseconds, but an overloaded host may first have to read a large binary from a slow disk. */
export const QUERY_TIMEOUT_MS = 120_000

/** Creates the error for that timeout, which says nothing about the program, and so must not lead to another one. */
export function queryTimeoutError (path: string, timeoutMs = QUERY_TIMEOUT_MS): JoinError {
  return new JoinError('Timeout', `${path} did not exit within ${formatDuration(timeoutMs)}`,
    { hint: 'Check whether this host or its disk is overloaded, and try again' })
}
