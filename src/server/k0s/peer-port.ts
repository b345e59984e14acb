/**
 * Lets a controller without data learn where its cluster is now, through the peer port, which is open between all
 * controllers. While the installer waits for them, it listens there in etcd's place, and records who connects: an etcd
 * that still lists this host, or a server that has been restored on a new one (see announce.ts).
 *
 * A caller proves nothing. Its address is only a place at which to look for a join API with the cluster's CA.
 */
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import type { Server, Socket } from 'node:net'
import { awaitConnection } from '../../lib/dial.ts'
import type { DialResult } from '../../lib/dial.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { unmapIPv4 } from '../../lib/net.ts'

/** Tells another controller that the port is open, although no etcd runs here. etcd never sends first. */
const GREETING = 'lockkeeper: no etcd\n'
const PROBE_TIMEOUT_MS = 5_000
/** Far more than any real cluster has. */
export const MAX_CONTROLLERS = 32

interface PeerPortListener {
  /** The IP addresses that have connected so far. */
  readonly callers: () => string[]
  /** Takes the port, unless it is in use. Idempotent, and never rejects. */
  readonly open: () => Promise<void>
  /** Frees the port for etcd. Idempotent. */
  readonly close: () => void
}

/** Creates a listener, which is closed at first. */
export function createPeerPortListener (port = PEER_PORT): PeerPortListener {
  const callers = new Set<string>()
  let server: Server | undefined

  function greet (socket: Socket): void {
    const { remoteAddress } = socket
    if (remoteAddress !== undefined && callers.size < MAX_CONTROLLERS) callers.add(unmapIPv4(remoteAddress))
    // A caller may disconnect at any time, and must not keep this process running.
    socket.on('error', () => undefined).end(GREETING, () => socket.destroy())
  }

  function close (): void {
    server?.close()
    server = undefined
  }

  return {
    callers: () => [...callers],
    async open () {
      if (server !== undefined) return
      server = createServer(greet).on('error', close).listen({ port, exclusive: true })
      await once(server, 'listening').catch(close)
    },
    close
  }
}

/** Reports whether a host runs etcd. A port at which only an installer waits counts as closed. Never rejects. */
export async function probePeerPort (host: string, port = PEER_PORT): Promise<DialResult['port']> {
  const socket = connect(port, host)
  try {
    const { port: state } = await awaitConnection(socket, PROBE_TIMEOUT_MS)
    return state === 'open' && await readGreeting(socket) === GREETING ? 'closed' : state
  } finally {
    socket.destroy()
  }
}

/** Returns the first text that a server sends. etcd sends none, and disconnects once this side has. */
async function readGreeting (socket: Socket): Promise<string> {
  return new Promise(resolve => {
    const onSilence = (): void => { resolve('') }
    socket.setEncoding('utf8').once('data', resolve).on('error', onSilence).once('close', onSilence)
    socket.setTimeout(PROBE_TIMEOUT_MS, onSilence).end()
  })
}
