/**
 * Makes a controller that has been restored on a new host known to the controllers in its backup. Their installers
 * look for a serving controller before k0sctl may continue (see `decideK0sInstall`). They have no record of this
 * host, and since version 0.33, k0sctl no longer lists it in their configuration.
 */
import { isIP } from 'node:net'
import type { ClusterView } from '../../admission/rules/types.ts'
import { systemClock } from '../../lib/clock.ts'
import type { Clock } from '../../lib/clock.ts'
import { jsonParser, STRING } from '../../lib/json.ts'
import { connectKubernetes } from '../../lib/kubernetes.ts'
import { listHosts } from '../../lib/net.ts'
import { MAX_CONTROLLERS, probePeerPort } from './peer-port.ts'

/** An installer waits for 45 s. */
const INTERVAL_MS = 5_000
/** Allows for a repeated apply. A copy that is kept, as after a drill, must not keep vouching for the original. */
const DURATION_MS = 30 * 60_000

/** k0s 1.30 and later create one for each controller, and never delete it. */
const ETCD_MEMBERS = { group: 'etcd.k0sproject.io', version: 'v1beta1', plural: 'etcdmembers' }

const parseEtcdMembers = jsonParser({
  type: 'object',
  properties: {
    items: {
      type: 'array',
      items: { type: 'object', properties: { status: { type: 'object', properties: { peerAddress: STRING } } } }
    }
  },
  required: ['items']
})

interface AnnouncerDeps {
  /** Returns the peer addresses of the present and former controllers. Never rejects. */
  readonly listAddresses: () => Promise<readonly string[]>
  readonly probe?: typeof probePeerPort
  readonly clock?: Pick<Clock, 'now'>
}

/**
 * Creates a function that takes each new view. For some time after this controller has become the only voter, it
 * connects to the peer ports of the former ones. It never rejects.
 */
export function createAnnouncer (
  { listAddresses, probe = probePeerPort, clock = systemClock }: AnnouncerDeps
): (view: ClusterView) => Promise<void> {
  let period: { readonly clusterId: string, readonly endMs: number, readonly running: Set<string> } | undefined
  let dueAtMs = -Infinity

  return async ({ clusterId, members }) => {
    const voters = members.filter(({ isLearner }) => !isLearner)
    if (voters.length > 1) {
      period = undefined
      return
    }
    if (period?.clusterId !== clusterId) period = { clusterId, endMs: clock.now() + DURATION_MS, running: new Set() }
    const { endMs, running } = period
    if (clock.now() < dueAtMs || clock.now() >= endMs) return
    dueAtMs = clock.now() + INTERVAL_MS

    const memberHosts = listHosts(members.flatMap(({ peerUrls }) => peerUrls))
    const hosts = (await listAddresses()).filter(host => !memberHosts.includes(host) && !running.has(host))
    await Promise.all(hosts.slice(0, MAX_CONTROLLERS).map(async host => {
      // That host has its data, so this controller may be only a copy. Its etcd would also log every connection.
      if (await probe(host) === 'open') running.add(host)
    }))
  }
}

/** Reads the peer addresses in k0s's EtcdMember objects. Returns none if Kubernetes does not serve those. */
export async function readControllerAddresses (kubeconfig: string): Promise<string[]> {
  const call = connectKubernetes(kubeconfig)
  const list = await call(async (_core, _apps, custom): Promise<unknown> => {
    return custom.listClusterCustomObject(ETCD_MEMBERS)
  }).catch(() => undefined)
  const items = parseEtcdMembers(JSON.stringify(list ?? null))?.items ?? []
  const addresses = items.flatMap(({ status }) => status?.peerAddress ?? [])
  return [...new Set(addresses.filter(address => isIP(address) !== 0 || /^[\w.-]{1,253}$/.test(address)))]
}
