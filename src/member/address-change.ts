/**
 * A host whose member is known at an address that the host no longer has, as after DHCP: etcd starts at the new one,
 * and then the cluster is told.
 */
import { readCredentials } from '../etcd/client/credentials.ts'
import { createEndpoint } from '../etcd/client/endpoint.ts'
import { parseFlags } from '../etcd/process/flags.ts'
import { ensurePeerUrl } from '../etcd/process/address-change.ts'
import { readLocalMember } from '../etcd/storage/local-member.ts'
import type { LocalMember } from '../etcd/storage/local-member.ts'
import { createEtcdHttpClient, fetchPeerMembers } from '../etcd/probe/peer-port.ts'
import { urlHost, isLoopback, isLocalAddress, formatUrl } from '../lib/net.ts'
import { memberIdFromHex } from '../admission/rules/types.ts'
import { UsageError } from '../lib/errors.ts'
import type { JoinEvent } from './events.ts'
import type { MemberFile } from './state-file.ts'
import { possiblePeerUrls } from './urls.ts'
import { LOOK_TIMEOUT_MS } from './peers.ts'

const TELL_TIMEOUT_MS = 5_000

interface Options {
  readonly peerUrl?: string | undefined
  readonly etcdFlags: readonly string[]
  readonly tell: (event: JoinEvent) => void
}

/** Whether etcd can listen for the URL. Behind NAT that is no address of this host, and the user says where it does. */
export function isHere (url: string, etcdFlags: readonly string[]): boolean {
  return isLocalAddress(urlHost(url)) || parseFlags(etcdFlags).has('listen-peer-urls')
}

/** @returns the member with the URLs at which its etcd can listen now */
export async function followAddress (
  { peerUrl: wanted, etcdFlags, tell }: Options, member: MemberFile, etcdDir: string
): Promise<MemberFile> {
  // The data counts, not the note: somebody may have run `etcdctl member update`.
  const known = (await readLocalMember(etcdDir))?.peerUrls ?? [member.peerUrl]
  const usable = known.filter(url => isHere(url, etcdFlags))
  const [peerUrl] = usable
  if (peerUrl !== undefined) return usable.includes(member.peerUrl) ? member : { ...member, peerUrl }

  const { node, clientUrl, server } = member
  const [from = member.peerUrl] = known
  const [found = from] = wanted !== undefined ? [wanted] : await possiblePeerUrls(server?.url ?? from, undefined)
  const moved = (url: string): string => {
    const { protocol, port } = new URL(url)
    return formatUrl(protocol === 'https:' ? 'https' : 'http', urlHost(found), Number(port))
  }
  const to = wanted ?? moved(from)
  tell({ kind: 'new-address', node, from, to })
  return { ...member, peerUrl: to, clientUrl: isLoopback(urlHost(clientUrl)) ? clientUrl : moved(clientUrl) }
}

/**
 * Two processes must never be one member. The data of a virtual machine that was copied is found at a new address too.
 * @param own what the data says of the member
 * @param args the flags that etcd will be started with
 * @throws UsageError when the member still runs where the cluster knows it
 */
export async function refuseCopy (own: LocalMember, args: readonly string[]): Promise<void> {
  const flags = parseFlags(args)
  const [ca, cert, key] = ['peer-trusted-ca-file', 'peer-cert-file', 'peer-key-file'].map(name => flags.get(name))
  const { credentials } = await readCredentials({ ca, cert, key })
  const peerPorts = createEtcdHttpClient(credentials)
  const clients = own.clientUrls.filter(url => !isLoopback(urlHost(url))).map(url => createEndpoint(url, credentials))
  try {
    const call = { timeoutMs: LOOK_TIMEOUT_MS }
    const [lists, statuses] = await Promise.all([
      Promise.all(own.peerUrls.map(async url => fetchPeerMembers(peerPorts, url, LOOK_TIMEOUT_MS))),
      Promise.all(clients.map(async client => client.unary('Maintenance.Status', {}, call)))
    ])
    // Another member may have got the address. Where its client port does not say so, it counts as this one.
    const ids = statuses.flatMap(status => status.ok ? [status.value.header.member_id] : [])
    const isThere = ids.length > 0
      ? ids.includes(memberIdFromHex(own.id) ?? '')
      : lists.some(list => list?.clusterId === own.clusterId)
    if (!isThere) return
  } finally {
    peerPorts.close()
    for (const client of clients) client.close()
  }
  throw new UsageError(`${own.name} runs at ${own.peerUrls.join(', ')}, and what is here is a copy of its data: ` +
    `to join as another member, run \`lockkeeper join --move-aside ${own.id} TOKEN\` (it renames the copy)`)
}

/**
 * Tells the others where this member is. Its own etcd passes it on, and needs a leader for that.
 * @returns false when they may still look for it elsewhere
 */
export async function tellAddress ({ peerUrl, etcd }: MemberFile): Promise<boolean> {
  if (etcd === undefined) return false
  const { endpoint: url, ...files } = etcd
  const endpoint = createEndpoint(url, (await readCredentials(files)).credentials)
  try {
    return await ensurePeerUrl(endpoint, peerUrl, { timeoutMs: TELL_TIMEOUT_MS })
  } finally {
    endpoint.close()
  }
}

export function wayToTell ({ node, memberId = 'ID', peerUrl }: MemberFile): string {
  return `the cluster does not know the new address of ${node}: once etcd runs, run ` +
    `\`etcdctl member update ${memberId} --peer-urls=${peerUrl}\``
}
