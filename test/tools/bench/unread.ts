/** Measures what callers without a token cost if they send requests of hostile shapes, and read nothing. */
import { once } from 'node:events'
import { readdir } from 'node:fs/promises'
import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'node:tls'
import { MAX_REQUEST_PIECES } from '../../../src/api/limits/request-budget.ts'
import { startCluster } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { createBearerToken, joinByPolling, startServer } from '../../support/server.ts'
import { measureUsage, round, toSeconds, withProgram, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'

const CALLERS = 1_000
/** Only these wait to be disconnected. All callers of all shapes would exhaust the kernel's memory for sockets. */
const REMAINING_CALLERS = 50
const LARGEST_FILE = '/docs/swagger-ui.js'
/** The server has written all that the kernel accepts by then. */
const SETTLE_MS = 3_000
const SAMPLE_INTERVAL_MS = 250
/** Shorter than each of the server's timeouts. */
const TRICKLE_INTERVAL_MS = 8_000
const GIVE_UP_MS = 300_000
/** A joiner leaves the server with a few more connections to etcd. */
const SPARE_DESCRIPTORS = 20

interface Shape {
  readonly name: string
  /** Each is flushed before the next, so that they share no TLS record. */
  readonly writes: readonly string[]
  /** Sent repeatedly afterwards, to keep the connection active. */
  readonly trickle?: string
}

const HEAD = `GET ${LARGEST_FILE} HTTP/1.1\r\nHost: lockkeeper\r\n`
const CHUNKED = `${HEAD}Transfer-Encoding: chunked\r\n\r\n`
const TINY_CHUNK = '1\r\nx\r\n'
/** A caller costs most if it stays just within the budget, because the server then keeps what it has sent. */
const PIECES = MAX_REQUEST_PIECES - 12
const RECORDS = Array<string>(PIECES).fill('x'.repeat(48))
/** Close to the limits on the number and the size of headers. */
const FIELDS = Array.from({ length: 90 }, (_, index) => `x-${index}: ${'x'.repeat(160)}\r\n`).join('')

const SHAPES: readonly Shape[] = [
  { name: 'plain request', writes: [`${HEAD}\r\n`] },
  { name: 'tiny chunks', writes: [`${CHUNKED}${TINY_CHUNK.repeat(PIECES / 2)}0\r\n\r\n`] },
  { name: 'flood of tiny chunks', writes: [CHUNKED + TINY_CHUNK.repeat(70_000)] },
  { name: 'tiny TLS records', writes: [`${HEAD}Content-Length: ${RECORDS.join('').length}\r\n\r\n`, ...RECORDS] },
  { name: 'chunk extensions', writes: [`${CHUNKED}${`1;${'e'.repeat(88)}\r\nx\r\n`.repeat(PIECES / 2)}0\r\n\r\n`] },
  { name: 'trailers', writes: [`${CHUNKED}0\r\n${FIELDS}\r\n`] },
  { name: 'slow headers', writes: [HEAD + FIELDS], trickle: 'x: x\r\n' },
  { name: 'blank lines', writes: ['GET /readyz HTTP/1.1\r\nHost: lockkeeper\r\n\r\n'], trickle: '\r\n' }
]

type Figures = Record<'callers' | 'kbEach' | 'readyzMs' | 'joinSeconds' | 'closedSeconds', number>
type UnreadRow = Record<'program' | 'shape', string> & Figures

export const unread: Benchmark<UnreadRow> = {
  title: 'Callers who read nothing',
  columns: {
    program: 'Program',
    shape: 'Shape',
    callers: 'Callers',
    kbEach: 'Peak anonymous memory each (kB)',
    readyzMs: 'Slowest /readyz (ms)',
    joinSeconds: 'A join meanwhile (s)',
    closedSeconds: 'All closed after (s)'
  },
  run: async ({ programs }) => withTeardown(async scope => {
    // Each shape has a server of its own. They are loaded in turn, but the minutes of waiting overlap.
    const rows: Array<Promise<UnreadRow>> = []
    for (const program of programs) {
      for (const shape of SHAPES) {
        const waitForClose = await withProgram(program, async () => loadServer(scope, shape))
        rows.push(waitForClose().then(figures => ({ program: program.name, shape: shape.name, ...figures })))
      }
    }
    return Promise.all(rows)
  })
}

/** Measures a new server under load. Returns a function that waits until it has closed the remaining connections. */
async function loadServer (scope: Teardown, shape: Shape): Promise<() => Promise<Figures>> {
  const { endpoints } = await startCluster(scope, { size: 1 })
  const server = await startServer(scope, { flags: [`--etcd-endpoints=${endpoints.join()}`] })
  const token = await createBearerToken(server)
  await server.request('GET', LARGEST_FILE)
  const readUsage = await measureUsage(server.pid)
  const countDescriptors = async (): Promise<number> => (await readdir(`/proc/${server.pid}/fd`)).length
  const before = { ...await readUsage(), descriptors: await countDescriptors() }

  let peakMb = before.anonymousMb
  let readyzMs = 0
  async function sampleUntil (signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const startMs = performance.now()
      await server.request('GET', '/readyz')
      readyzMs = Math.max(readyzMs, performance.now() - startMs)
      peakMb = Math.max(peakMb, (await readUsage()).anonymousMb)
      await sleep(SAMPLE_INTERVAL_MS)
    }
  }
  const settled = new AbortController()
  const sampling = sampleUntil(settled.signal)
  const sockets: Socket[] = []
  for (let index = 0; index < CALLERS; index++) sockets.push(await openCaller(scope, server.port, index, shape))
  const lastOpenedMs = performance.now()
  await sleep(SETTLE_MS)
  settled.abort()
  await sampling

  const joinStartMs = performance.now()
  await joinByPolling(scope, server, token, 'joiner')
  const joinMs = performance.now() - joinStartMs
  for (const socket of sockets.slice(0, -REMAINING_CALLERS)) socket.destroy()

  // A client that does not read cannot see its connection close.
  const isHolding = async (): Promise<boolean> => await countDescriptors() > before.descriptors + SPARE_DESCRIPTORS
  return async () => {
    while (await isHolding() && performance.now() - lastOpenedMs < GIVE_UP_MS) await sleep(1_000)
    return {
      callers: CALLERS,
      kbEach: round((peakMb - before.anonymousMb) * 1_000 / CALLERS),
      readyzMs: round(readyzMs),
      joinSeconds: toSeconds(joinMs),
      closedSeconds: round((performance.now() - lastOpenedMs) / 1_000)
    }
  }
}

/** Each caller has an address of its own, so that no rate limit applies. */
async function openCaller (scope: Teardown, port: number, index: number, shape: Shape): Promise<Socket> {
  const localAddress = `127.1.${Math.floor(index / 250)}.${1 + index % 250}`
  const options = { host: '127.0.0.1', port, localAddress, rejectUnauthorized: false }
  const socket = connect(options).on('error', () => undefined)
  scope.teardown(() => socket.destroy())
  await once(socket, 'secureConnect')
  void send(socket.pause(), shape)
  return socket
}

async function send (socket: Socket, { writes, trickle }: Shape): Promise<void> {
  for (const text of writes) await new Promise(resolve => socket.write(text, resolve))
  if (trickle === undefined) return
  while (socket.writable) {
    socket.write(trickle)
    await sleep(TRICKLE_INTERVAL_MS, undefined, { ref: false })
  }
}
