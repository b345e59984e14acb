/** A program that runs a member with `lockkeeper/client`, and logs its promotion as `lockkeeper run` does. */
import { lookup } from 'node:dns/promises'
import { readFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { parseArgs } from 'node:util'
import { runMember } from 'lockkeeper/client'

const { values } = parseArgs({ options: { 'data-dir': { type: 'string' }, 'token-file': { type: 'string' } } })
const { 'data-dir': dataDir = '', 'token-file': tokenFile = '' } = values
const stopped = new AbortController()
process.once('SIGTERM', () => { stopped.abort() })

const name = hostname()
const { address } = await lookup(name)
/** @param {object} record */
const log = record => { console.log(JSON.stringify(record)) }

try {
  const member = await runMember({
    token: async () => readFile(tokenFile, 'utf8'),
    name,
    peerUrl: `https://${address}:2380`,
    dataDir,
    signal: stopped.signal,
    onWait: wait => { log({ event: 'member-waiting', ...wait }) },
    onWarning: message => { log({ event: 'member-warning', message }) }
  })
  log({ event: 'member-voter' })
  await member.closed
} catch (error) {
  console.error(`lockkeeper: ${String(error)}`)
  process.exitCode = 1
}
