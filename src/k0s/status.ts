/** Queries the status socket of a running k0s, like `k0s status`. */
import { once } from 'node:events'
import { stat } from 'node:fs/promises'
import { connect } from 'node:net'
import { requestSocket } from '../api/http.ts'
import { jsonParser, STRINGS } from '../lib/json.ts'
import type { K0sConfig } from './config.ts'

/** With --enable-worker, k0s does not respond until its kubelet has credentials. */
const TIMEOUT_MS = 2_000

const parseStatus = jsonParser({ type: 'object', properties: { Args: STRINGS }, required: ['Args'] })

/** With --enable-worker, k0s up to 1.32 lists all nodes for every status request, so each process is asked once. */
let cached: { readonly socketId: string, readonly command: readonly string[] } | undefined

/** Returns the command line of the running k0s, or undefined if k0s is stopped, starting or unresponsive. */
export async function readRunningCommand (
  { statusSocket: socketPath }: Pick<K0sConfig, 'statusSocket'>
): Promise<readonly string[] | undefined> {
  if (socketPath === undefined) return undefined
  const socketId = await identifySocket(socketPath)
  if (socketId === undefined) return undefined
  if (cached?.socketId === socketId) return cached.command
  const command = await fetchCommand(socketPath)
  cached = command && { socketId, command }
  return command
}

/** Returns a value that changes whenever k0s recreates its socket, or undefined if nothing is listening. */
async function identifySocket (path: string): Promise<string | undefined> {
  const socket = connect(path).on('error', () => undefined)
  try {
    await once(socket, 'connect')
    const { ino, ctimeNs } = await stat(path, { bigint: true })
    return `${ino}:${ctimeNs}`
  } catch {
    return undefined
  } finally {
    socket.destroy()
  }
}

async function fetchCommand (socketPath: string): Promise<readonly string[] | undefined> {
  try {
    const { text } = await requestSocket(socketPath, '/status', { signal: AbortSignal.timeout(TIMEOUT_MS) })
    return parseStatus(text)?.Args
  } catch {
    return undefined
  }
}
