/** Queries the status socket of a running k0s, like `k0s status`. */
import { once } from 'node:events'
import http from 'node:http'
import { text } from 'node:stream/consumers'
import { jsonParser, STRINGS } from '../lib/json.ts'
import type { K0sConfig } from './config.ts'

/** With --enable-worker, k0s does not respond until its kubelet has credentials. */
const TIMEOUT_MS = 2_000

const parseStatus = jsonParser({ type: 'object', properties: { Args: STRINGS }, required: ['Args'] })

/** Returns the command line of the running k0s, or undefined if k0s is stopped, starting or unresponsive. */
export async function readRunningCommand (
  { statusSocket: socketPath }: Pick<K0sConfig, 'statusSocket'>
): Promise<readonly string[] | undefined> {
  if (socketPath === undefined) return undefined
  const request = http.get({ socketPath, path: '/status', agent: false, signal: AbortSignal.timeout(TIMEOUT_MS) })
  // An error after the headers also fails the read of the body.
  request.on('error', () => undefined)
  try {
    const [response] = await once(request, 'response') as [http.IncomingMessage]
    return parseStatus(await text(response))?.Args
  } catch {
    return undefined
  }
}
