/**
 * A controller that joins the cluster of server.ts, and runs its etcd. See docs/library.md.
 *
 * Copy it into your project, run `npm pkg set type=module`, and start it with `npx tsx controller.ts` and:
 * - JOIN_SECRET: the same as the server's.
 * - API_URL: the server's URL, which ends in `/etcd`, or several, separated by commas.
 * - API_CA: the CA that verifies the servers.
 * - NAME, PEER_URL and DATA_DIR: those of the member.
 */
import { runMember } from 'lockkeeper/client'

const { JOIN_SECRET, API_URL = '', API_CA = '', NAME = '', PEER_URL = '', DATA_DIR } = process.env
const stop = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => { stop.abort() })

const member = await runMember({
  token: JOIN_SECRET, server: { urls: API_URL.split(','), ca: API_CA },
  name: NAME, peerUrl: PEER_URL, dataDir: DATA_DIR, signal: stop.signal,
  onWait: ({ detail, position }) => { console.log(`waiting (position ${position ?? 'none'}): ${detail}`) }
}).catch((error: unknown) => {
  if (stop.signal.aborted) process.exit()
  throw error
})
console.log(`member ${member.memberId} is a voter, at ${member.connection.endpoints.join()}`)
await member.closed
