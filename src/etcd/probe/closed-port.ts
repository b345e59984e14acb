/** Distinguishes a port on which nothing listens from one that cannot be reached. */
import { once } from 'node:events'
import { connect } from 'node:net'
import { hasErrorCode } from '../../lib/errors.ts'
import { urlHost, urlPort } from '../../lib/net.ts'

/** Reports whether a TCP connection to the URL's host and port is actively refused. Never rejects. */
export async function refusesConnections (url: string, timeoutMs: number): Promise<boolean> {
  const socket = connect(urlPort(url), urlHost(url))
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(timeoutMs) })
    return false
  } catch (error) {
    return hasErrorCode(error, 'ECONNREFUSED')
  } finally {
    socket.destroy()
  }
}
