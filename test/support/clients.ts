/** Imitates an application's etcd clients during a restart. */
import { createEndpoint } from '../../src/etcd/client/endpoint.ts'
import { loadMemberOptions } from '../../src/member/etcd/access.ts'
import { freeUrl } from './free-url.ts'
import { createRawClient } from './raw-client.ts'
import type { RawClient } from './raw-client.ts'
import type { Teardown } from './etcd.ts'
import type { RunNode } from './run-node.ts'

/** Outlasts any test. Only a stream with a timeout stays open when etcd starts to drain. */
export const WATCH_TIMEOUT_MS = 3_600_000

/** Connects to a node's etcd with the member's own certificate. */
export async function connectTo (t: Teardown, node: RunNode, timeoutMs?: number): Promise<RawClient> {
  const { endpoint, ca, cert, key } = (await node.readMember()).etcd
  return createRawClient(t, endpoint, { ca: ca!, cert: cert!, key: key! }, timeoutMs)
}

/** Reports whether a member considers itself the leader. */
export async function isLeader ({ client }: RawClient): Promise<boolean> {
  const { header, leader } = await client.maintenance.status()
  return leader === header.member_id
}

/** Opens a watch that, like kube-apiserver's, stays open when etcd starts to drain. It ends at teardown. */
export async function openWatch (t: Teardown, node: RunNode, url: string): Promise<void> {
  const { credentials } = await loadMemberOptions(await node.readMember())
  const endpoint = createEndpoint(url, credentials)
  const stream = await endpoint.stream('Watch', 'watch', WATCH_TIMEOUT_MS)
  if (!stream.ok) throw new Error(stream.failure.message)
  t.teardown(() => {
    stream.value.cancel()
    endpoint.close()
  })
  await new Promise((resolve, reject) => {
    stream.value.on('data', resolve)
    stream.value.on('error', reject)
    stream.value.write({ create_request: { key: Buffer.from('watched') } })
  })
}

export interface Listeners {
  readonly urls: readonly string[]
  /** The arguments of `run` that configure them. */
  readonly args: readonly string[]
}

/** Plans two client listeners for a node. A host has two, at its address and on loopback, and etcd drains each. */
export async function planListeners (node: RunNode): Promise<Listeners> {
  const { endpoint } = (await node.readMember()).etcd
  const urls = [endpoint, await freeUrl('https')]
  return { urls, args: ['--', `--listen-client-urls=${urls.join(',')}`, `--advertise-client-urls=${endpoint}`] }
}
