/**
 * A TCP proxy on loopback that a test can freeze, make lossy or take away. It simulates hung hosts, partitions and lost
 * replies, which killing a process does not. The idea is from etcd3's own tests.
 */
import { createServer, connect } from 'node:net'
import type { AddressInfo, Socket } from 'node:net'
import { EventEmitter, once } from 'node:events'
import type { Teardown } from './etcd.ts'

/** From the client to the target, or back. */
export type Direction = 'toTarget' | 'toClient'

/** pass: forwarded at once. freeze: held back until the next `pass`. drop: read and discarded. */
export type Flow = 'pass' | 'freeze' | 'drop'

export interface Proxy {
  readonly port: number
  /** `host:port` */
  readonly address: string
  /** As it was given. */
  readonly target: string
  /** The (first) target's URL with the proxy's address in place of its own. */
  readonly url: string
  /** How many connections are open. */
  readonly connections: number
  /** Sets what happens to bytes in this direction, on open connections and on later ones. */
  set: (direction: Direction, flow: Flow) => void
  /** Both directions pass again; what was frozen is delivered. */
  pass: () => void
  /** Neither direction passes: connections are accepted, and nothing answers. */
  freeze: () => void
  /** Requests reach the target and are carried out; no answer comes back. */
  dropReplies: () => void
  /** Open connections are reset. */
  resetConnections: () => void
  /** New connections are refused until `accept`. Open ones are left alone: see `cut`. */
  refuse: () => Promise<void>
  accept: () => Promise<void>
  /** Resolves at the next bytes in this direction, passed or dropped; frozen bytes count once they are thawed. */
  nextBytes: (direction: Direction) => Promise<void>
}

/**
 * Starts a proxy that is gone at teardown.
 *
 * @param targets - a URL, or `host:port`; several are taken in turn, one a connection
 */
export async function startProxy (t: Teardown, ...targets: readonly [string, ...string[]]): Promise<Proxy> {
  const turns = targets.map(target => new URL(target.includes('://') ? target : `tcp://${target}`))
  const [targetUrl] = turns as [URL, ...URL[]]
  const flows: Record<Direction, Flow> = { toTarget: 'pass', toClient: 'pass' }
  const links = new Set<Link>()
  const seen = new EventEmitter<Record<Direction, []>>()

  const server = createServer({ allowHalfOpen: true }, client => {
    const { hostname, port } = nextTarget()
    const upstream = connect({ host: hostname.replace(/^\[|\]$/g, ''), port: Number(port), allowHalfOpen: true })
    const link: Link = {
      cut: () => { reset(client); reset(upstream) },
      apply: direction => { steer(direction === 'toTarget' ? client : upstream, flows[direction]) }
    }
    links.add(link)
    carry(client, upstream, 'toTarget')
    carry(upstream, client, 'toClient')
    for (const [socket, other] of [[client, upstream], [upstream, client]] as const) {
      // As without a proxy, an error on one side breaks the other too. A side that closes also closes the other, once
      // that has received what was still on its way.
      socket.on('error', () => { link.cut() })
      socket.on('close', () => {
        other.destroySoon()
        if (other.closed) links.delete(link)
      })
    }
    link.apply('toTarget')
    link.apply('toClient')
  })

  function nextTarget (): URL {
    const next = turns.shift() ?? targetUrl
    turns.push(next)
    return next
  }

  function carry (from: Socket, to: Socket, direction: Direction): void {
    from.on('data', (chunk: Buffer) => {
      seen.emit(direction)
      if (flows[direction] === 'drop' || to.destroyed) return
      if (!to.write(chunk)) {
        from.pause()
        to.once('drain', () => { steer(from, flows[direction]) })
      }
    })
    from.on('end', () => { if (flows[direction] !== 'drop') to.end() })
  }

  function set (direction: Direction, flow: Flow): void {
    flows[direction] = flow
    for (const link of links) link.apply(direction)
  }

  async function accept (port: number): Promise<void> {
    if (server.listening) return
    server.listen(port, '127.0.0.1')
    await once(server, 'listening')
  }

  await accept(0)
  const { port } = server.address() as AddressInfo
  const address = `127.0.0.1:${port}`
  const cut = (): void => { for (const link of links) link.cut() }
  const refuse = async (): Promise<void> => {
    if (!server.listening) return
    // Listening ends at once; the callback would wait for the open connections.
    server.close()
  }
  t.teardown(async () => { await refuse(); cut() })

  return {
    port,
    address,
    target: targets[0],
    url: `${targetUrl.protocol}//${address}`,
    get connections () { return links.size },
    set,
    pass: () => { set('toTarget', 'pass'); set('toClient', 'pass') },
    freeze: () => { set('toTarget', 'freeze'); set('toClient', 'freeze') },
    dropReplies: () => { set('toClient', 'drop') },
    resetConnections: cut,
    refuse,
    accept: () => accept(port),
    nextBytes: async direction => { await once(seen, direction) }
  }
}

/**
 * Node ends a socket before it resets it. When that end was still queued, or had been sent long before, the handle
 * sometimes stayed open for ever and kept the process alive (Node 20.20): such a socket is closed without a reset.
 */
function reset (socket: Socket): void {
  if (socket.writableLength > 0 || socket.writableEnded) socket.destroy()
  else socket.resetAndDestroy()
}

interface Link {
  readonly cut: () => void
  readonly apply: (direction: Direction) => void
}

function steer (from: Socket, flow: Flow): void {
  if (flow === 'freeze') from.pause()
  else from.resume()
}
