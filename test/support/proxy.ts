/**
 * A fault-injecting TCP proxy on loopback. It simulates failures that killing a process cannot: hung hosts, partitions
 * and lost replies. Inspired by the etcd3 package's tests.
 */
import { EventEmitter, once } from 'node:events'
import { connect, createServer } from 'node:net'
import type { AddressInfo, Socket } from 'node:net'
import type { Teardown } from './etcd.ts'

export type Direction = 'toTarget' | 'toClient'

/** `pass` forwards data immediately, `freeze` buffers it until the next `pass`, and `drop` discards it. */
export type Flow = 'pass' | 'freeze' | 'drop'

export interface Proxy {
  readonly port: number
  /** `host:port` */
  readonly address: string
  /** The first target, exactly as passed to `startProxy`. */
  readonly target: string
  /** The proxy's URL, with the scheme of the first target. */
  readonly url: string
  /** The number of open connections. */
  readonly connections: number
  /** Sets the flow in one direction, for both existing and new connections. */
  set: (direction: Direction, flow: Flow) => void
  /** Resumes forwarding in both directions and delivers any buffered data. */
  pass: () => void
  /** Stops forwarding in both directions. New connections are accepted but hang. */
  freeze: () => void
  /** Discards the target's replies. Requests still reach the target. */
  dropReplies: () => void
  /** Resets all open connections. */
  resetConnections: () => void
  /** Refuses new connections until `accept` is called. Open connections are unaffected. */
  refuse: () => Promise<void>
  accept: () => Promise<void>
  /** Resolves when data is next forwarded or dropped in this direction. Frozen data counts once it is released. */
  nextBytes: (direction: Direction) => Promise<void>
}

/**
 * Starts a proxy and closes it at teardown.
 *
 * @param targets URLs or `host:port` addresses; connections are distributed among them round-robin
 */
export async function startProxy (t: Teardown, ...targets: readonly [string, ...string[]]): Promise<Proxy> {
  const rotation = targets.map(target => new URL(target.includes('://') ? target : `tcp://${target}`))
  const [targetUrl] = rotation as [URL, ...URL[]]
  const flows: Record<Direction, Flow> = { toTarget: 'pass', toClient: 'pass' }
  const connections = new Set<Connection>()
  const traffic = new EventEmitter<Record<Direction, []>>()

  const server = createServer({ allowHalfOpen: true }, client => {
    const { hostname, port } = nextTarget()
    const upstream = connect({ host: hostname.replace(/^\[|\]$/g, ''), port: Number(port), allowHalfOpen: true })
    const connection: Connection = {
      reset: () => { reset(client); reset(upstream) },
      applyFlow: direction => { setSocketFlow(direction === 'toTarget' ? client : upstream, flows[direction]) }
    }
    connections.add(connection)
    forward(client, upstream, 'toTarget')
    forward(upstream, client, 'toClient')
    for (const [socket, other] of [[client, upstream], [upstream, client]] as const) {
      // Mimic a direct connection: an error on either side resets both, and a close propagates to the other side
      // after the data in flight has been delivered.
      socket.on('error', () => { connection.reset() })
      socket.on('close', () => {
        other.destroySoon()
        if (other.closed) connections.delete(connection)
      })
    }
    connection.applyFlow('toTarget')
    connection.applyFlow('toClient')
  })

  function nextTarget (): URL {
    const next = rotation.shift() ?? targetUrl
    rotation.push(next)
    return next
  }

  function forward (from: Socket, to: Socket, direction: Direction): void {
    from.on('data', (chunk: Buffer) => {
      traffic.emit(direction)
      if (flows[direction] === 'drop' || to.destroyed) return
      if (!to.write(chunk)) {
        from.pause()
        to.once('drain', () => { setSocketFlow(from, flows[direction]) })
      }
    })
    from.on('end', () => { if (flows[direction] !== 'drop') to.end() })
  }

  function set (direction: Direction, flow: Flow): void {
    flows[direction] = flow
    for (const connection of connections) connection.applyFlow(direction)
  }

  async function accept (port: number): Promise<void> {
    if (server.listening) return
    server.listen(port, '127.0.0.1')
    await once(server, 'listening')
  }

  await accept(0)
  const { port } = server.address() as AddressInfo
  const address = `127.0.0.1:${port}`
  const resetConnections = (): void => { for (const connection of connections) connection.reset() }
  const refuse = async (): Promise<void> => {
    if (!server.listening) return
    // close() stops listening immediately. Do not await its callback, which waits for open connections.
    server.close()
  }
  t.teardown(async () => { await refuse(); resetConnections() })

  return {
    port,
    address,
    target: targets[0],
    url: `${targetUrl.protocol}//${address}`,
    get connections () { return connections.size },
    set,
    pass: () => { set('toTarget', 'pass'); set('toClient', 'pass') },
    freeze: () => { set('toTarget', 'freeze'); set('toClient', 'freeze') },
    dropReplies: () => { set('toClient', 'drop') },
    resetConnections,
    refuse,
    accept: () => accept(port),
    nextBytes: async direction => { await once(traffic, direction) }
  }
}

/**
 * Resets a socket, or simply destroys it if it has pending writes or has already ended. On Node 20.20, resetting such a
 * socket sometimes leaks its handle, which keeps the process alive.
 */
function reset (socket: Socket): void {
  if (socket.writableLength > 0 || socket.writableEnded) socket.destroy()
  else socket.resetAndDestroy()
}

interface Connection {
  readonly reset: () => void
  readonly applyFlow: (direction: Direction) => void
}

function setSocketFlow (from: Socket, flow: Flow): void {
  if (flow === 'freeze') from.pause()
  else from.resume()
}
