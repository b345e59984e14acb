/** Queries the status socket of a running k0s, like `k0s status`. */
import { requestSocket } from '../../api/client/http.ts'
import { jsonParser, STRINGS } from '../../lib/json.ts'
import type { K0sConfig } from './config.ts'

/** With --enable-worker, k0s does not respond until its kubelet has credentials. */
const TIMEOUT_MS = 2_000

const parseStatus = jsonParser({ type: 'object', properties: { Args: STRINGS }, required: ['Args'] })

/** Returns the command line of the running k0s, or undefined if k0s is stopped, starting or unresponsive. */
export async function readRunningCommand (
  { statusSocket: socketPath }: Pick<K0sConfig, 'statusSocket'>
): Promise<readonly string[] | undefined> {
  if (socketPath === undefined) return undefined
  try {
    const { text } = await requestSocket(socketPath, '/status', { signal: AbortSignal.timeout(TIMEOUT_MS) })
    return parseStatus(text)?.Args
  } catch {
    return undefined
  }
}
