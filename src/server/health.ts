/** Asks the server of this host, as a load balancer does. */
import https from 'node:https'
import { text } from 'node:stream/consumers'
import { readServerFile } from './state-file.ts'

const TIMEOUT_MS = 3_000

/** @returns why joiners cannot use it; undefined when they can */
export async function checkServerReady (dataDir: string): Promise<string | undefined> {
  const server = await readServerFile(dataDir)
  if (server === undefined) return `no server has run with the data directory ${dataDir}`
  const url = server.localUrl ?? server.url
  return await new Promise(resolve => {
    // Nothing secret is said, and the certificate may name only a balancer. `lockkeeper doctor` checks it.
    const options = { rejectUnauthorized: false, agent: false, signal: AbortSignal.timeout(TIMEOUT_MS) }
    const isSilent = (): void => { resolve(`no server answers at ${url}: start it, or see its log`) }
    https.get(`${url}/readyz?verbose`, options, response => {
      text(response).then(body => {
        resolve(response.statusCode === 200 ? undefined : /\[-\](.*)/.exec(body)?.[1] ?? body)
      }, isSilent)
    }).on('error', isSilent)
  })
}
