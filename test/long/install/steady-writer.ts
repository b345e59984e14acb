/**
 * Writes new keys through every member's JSON gateway, and prints each acknowledged key with the time in milliseconds.
 * Usage: steady-writer.ts DIRECTORY ADDRESS... The directory is from `cert issue`. A file `stop` in it ends the run.
 */
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { Agent, request } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'

const WRITE_INTERVAL_MS = 100
const WRITE_TIMEOUT_MS = 2_000

const [directory = '', ...addresses] = process.argv.slice(2)
const read = (name: string): Buffer => readFileSync(join(directory, name))
const agent = new Agent({ keepAlive: true, ca: read('ca.crt'), cert: read('client.crt'), key: read('client.key') })

/** Reports whether etcd has acknowledged the write. */
async function put (address: string, key: string): Promise<boolean> {
  const options = { method: 'POST', agent, signal: AbortSignal.timeout(WRITE_TIMEOUT_MS) }
  const outgoing = request(`https://${address}:2379/v3/kv/put`, options).on('error', () => undefined)
  outgoing.end(JSON.stringify({ key: Buffer.from(key).toString('base64') }))
  const [response] = await once(outgoing, 'response') as [IncomingMessage]
  await text(response)
  return response.statusCode === 200
}

await Promise.all(addresses.map(async address => {
  for (let count = 0; !existsSync(join(directory, 'stop')); count++) {
    const key = `/steady/${address}/${count}`
    if (await put(address, key).catch(() => false)) console.log(key, performance.now())
    await sleep(WRITE_INTERVAL_MS)
  }
}))
agent.destroy()
