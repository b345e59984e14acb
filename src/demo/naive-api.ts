/** A join API of the usual kind: it adds a voter for anyone who asks, and answers 500 when etcd refuses. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { createEndpoint } from '../etcd/client/endpoint.ts'
import type { DemoMember } from './member.ts'

/** Longer than any joiner waits. */
const ADD_TIMEOUT_MS = 30_000

/** @returns its URL */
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
      // etcd learns the new member's name only when that starts.
      const initialCluster = members.map(({ ID, name: known, peerURLs }) =>
        `${ID === member.ID ? name : known}=${peerURLs.join()}`)
      response.end(JSON.stringify(initialCluster))
    }).catch(() => { response.destroy() }) // The joiner has hung up.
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
