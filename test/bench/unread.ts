/** Measures what callers without a token cost if they request the largest file, and then read nothing. */
import { once } from 'node:events'
import { readdir } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'node:tls'
import { startCluster } from '../support/etcd.ts'
import type { Teardown } from '../support/etcd.ts'
import { createBearerToken, joinByPolling, startServer } from '../support/server.ts'
import { measureUsage, round, toSeconds, withProgram, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'

const CALLERS = 1_000
const REQUEST_PATH = '/docs/swagger-ui.js'
/** The server has written all that the kernel accepts by then. */
const SETTLE_MS = 5_000
const GIVE_UP_MS = 300_000
/** A joiner leaves the server with a few more connections to etcd. */
const SPARE_DESCRIPTORS = 20

type UnreadRow = Record<'program', string> & Record<'callers' | 'kbEach' | 'joinSeconds' | 'closedSeconds', number>

export const unread: Benchmark<UnreadRow> = {
  title: 'Callers who read nothing',
  columns: {
    program: 'Program',
    callers: 'Callers',
    kbEach: 'Anonymous memory each (kB)',
    joinSeconds: 'A join meanwhile (s)',
    closedSeconds: 'All closed after (s)'
  },
  async run ({ programs }) {
    const rows: UnreadRow[] = []
    for (const program of programs) {
      rows.push({ program: program.name, ...await withProgram(program, async () => withTeardown(measure)) })
    }
    return rows
  }
}

async function measure (scope: Teardown): Promise<Omit<UnreadRow, 'program'>> {
  const { endpoints } = await startCluster(scope, { size: 3 })
  const server = await startServer(scope, { flags: [`--etcd-endpoints=${endpoints.join()}`] })
  const token = await createBearerToken(server)
  await server.request('GET', REQUEST_PATH)
  const readUsage = await measureUsage(server.pid)
  const countDescriptors = async (): Promise<number> => (await readdir(`/proc/${server.pid}/fd`)).length
  const before = { ...await readUsage(), descriptors: await countDescriptors() }

  for (let index = 0; index < CALLERS; index++) await requestWithoutReading(scope, server.port, index)
  const lastRequestMs = performance.now()
  await sleep(SETTLE_MS)
  const { anonymousMb } = await readUsage()

  const joinStartMs = performance.now()
  await joinByPolling(scope, server, token, 'joiner')
  const joinMs = performance.now() - joinStartMs
  // A client that does not read cannot see its connection close.
  const isHolding = async (): Promise<boolean> => await countDescriptors() > before.descriptors + SPARE_DESCRIPTORS
  while (await isHolding() && performance.now() - lastRequestMs < GIVE_UP_MS) await sleep(1_000)
  return {
    callers: CALLERS,
    kbEach: round((anonymousMb - before.anonymousMb) * 1_000 / CALLERS),
    joinSeconds: toSeconds(joinMs),
    closedSeconds: round((performance.now() - lastRequestMs) / 1_000)
  }
}

/** Each caller has an address of its own, so that no rate limit applies. */
async function requestWithoutReading (scope: Teardown, port: number, index: number): Promise<void> {
  const localAddress = `127.1.${Math.floor(index / 250)}.${1 + index % 250}`
  const options = { host: '127.0.0.1', port, localAddress, rejectUnauthorized: false }
  const socket = connect(options).on('error', () => undefined)
  scope.teardown(() => socket.destroy())
  await once(socket, 'secureConnect')
  socket.pause().write(`GET ${REQUEST_PATH} HTTP/1.1\r\nHost: lockkeeper\r\n\r\n`)
}
