/** A program that runs a member with `lockkeeper/client`, and logs its promotion as `lockkeeper run` does. */
import { readFile } from 'node:fs/promises'
import { parseArgs } from 'node:util'
import { runMember } from 'lockkeeper/client'

const { values } = parseArgs({ options: { 'data-dir': { type: 'string' }, 'token-file': { type: 'string' } } })
const { 'data-dir': dataDir = '', 'token-file': tokenFile = '' } = values
const stopped = new AbortController()
process.once('SIGTERM', () => { stopped.abort() })

try {
  const member = await runMember({
    token: await readFile(tokenFile, 'utf8'),
    dataDir,
    signal: stopped.signal,
    onEvent: ({ kind, ...fields }) => { console.log(JSON.stringify({ event: `member-${kind}`, ...fields })) }
  })
  await member.closed
} catch (error) {
  console.error(`lockkeeper: ${String(error)}`)
  process.exitCode = 1
}
