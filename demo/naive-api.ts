/** A naive join API that adds a voter for every request, and returns 500 if etcd refuses. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { createEndpoint } from '../src/etcd/client/endpoint.ts'
import type { DemoMember } from './member.ts'

/** Longer than the joiners' timeout. */
const ADD_TIMEOUT_MS = 30_000

/** Starts the API on loopback and returns its URL. The API stops when `signal` aborts. */
export async function startNaiveApi (clientUrl: string, signal: AbortSignal): Promise<string> {
  const etcd = createEndpoint(clientUrl, {})
  const server = createServer((incoming, response) => {
    text(incoming).then(async body => {
      const { name, peerUrl } = JSON.parse(body) as DemoMember
      const request = { peerURLs: [peerUrl], isLearner: false }
      const added = await etcd.unary('Cluster.MemberAdd', request, { timeoutMs: ADD_TIMEOUT_MS, signal })
      if (!added.ok) {
        response.writeHead(500).end(added.failure.message)
        return
      }
      const { member, members } = added.value
      // A new member has no name in etcd until it starts.
      const initialCluster = members.map(({ ID, name: existingName, peerURLs }) =>
        `${ID === member.ID ? name : existingName}=${peerURLs.join()}`)
      response.end(JSON.stringify(initialCluster))
    }).catch(() => { response.destroy() }) // The joiner disconnected.
  })
  signal.addEventListener('abort', () => {
    server.close()
    server.closeAllConnections()
    etcd.close()
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}
