/** Reproduces https://github.com/etcd-io/etcd/issues/14523 with real etcd. */
import { once } from 'node:events'
import { createServer, request as sendRequest } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { startMember } from '../../support/etcd.ts'
import type { Teardown, TestMember } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { until } from '../../support/until.ts'

/** etcd posts a Raft message here while it has no stream to the peer. */
const PIPELINE_PATH = '/raft'

interface PeerProxy {
  readonly url: string
  /** The connections of the posted messages, which get no response. */
  readonly held: readonly Socket[]
  /** Resets these connections, and all later ones. */
  readonly failMessages: () => void
}

/** Forwards everything to a peer port, except for posted messages. */
async function startPeerProxy (t: Teardown, targetUrl: string): Promise<PeerProxy> {
  const held: Socket[] = []
  let isFailing = false
  const server = createServer((request, response) => {
    const { url = '', method, headers, socket } = request
    if (url === PIPELINE_PATH) {
      if (isFailing) socket.destroy()
      else held.push(socket)
      return
    }
    const upstream = sendRequest(targetUrl + url, { method, headers }, reply => {
      response.writeHead(reply.statusCode!, reply.headers).flushHeaders()
      reply.on('error', () => socket.destroy()).pipe(response)
    })
    request.pipe(upstream.on('error', () => socket.destroy()))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => { server.close().closeAllConnections() })
  function failMessages (): void {
    isFailing = true
    for (const socket of held) socket.destroy()
  }
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, held, failMessages }
}

/** Starts three connected voters. The `mistaken` one counts a peer as disconnected, which is not the `bystander`. */
export async function startMistakenCluster (t: Teardown): Promise<{ mistaken: TestMember, bystander: TestMember }> {
  const listenPeerUrl = await freeUrl()
  const proxy = await startPeerProxy(t, listenPeerUrl)
  const peerUrls = { m1: await freeUrl(), m2: await freeUrl(), m3: proxy.url }
  const initialCluster = Object.entries(peerUrls).map(([name, url]) => `${name}=${url}`)
  const start = async (name: keyof typeof peerUrls, listenUrl = peerUrls[name]): Promise<TestMember> =>
    startMember(t, { name, peerUrl: peerUrls[name], listenPeerUrl: listenUrl, initialCluster, state: 'new' })

  const mistaken = await start('m1')
  await until('m1 has sent m3 a message', () => proxy.held.length > 0)
  // There is a leader before m2 starts, so m2 has nothing to send to m3 before they are connected.
  const missed = await start('m3', listenPeerUrl)
  await Promise.all([mistaken.ready(), missed.ready()])
  const bystander = await start('m2')
  await bystander.ready()
  proxy.failMessages()
  await mistaken.waitForLog(/failed to write \w+ on pipeline/)
  return { mistaken, bystander }
}
