import { resolveHost } from '../lib/dns.ts'
import { UsageError } from '../lib/errors.ts'
import { hexId } from '../lib/etcd.ts'
import { isLocalAddress, listHosts } from '../lib/net.ts'
import { displayName } from './rules/quorum.ts'
import type { ClusterView, ObservedMember } from './rules/types.ts'

/**
 * Finds a member by ID, or by the name that `member list` shows. IDs take precedence, so a member cannot shadow
 * another by using its ID as a name.
 * @throws UsageError unless exactly one member matches
 */
export function findMember (view: ClusterView, nameOrId: string): ObservedMember {
  const byId = view.members.find(({ id }) => hexId(id) === nameOrId.toLowerCase())
  if (byId !== undefined) return byId
  const [byName, duplicate] = view.members.filter(member => displayName(view, member) === nameOrId)
  if (byName === undefined) {
    throw new UsageError(`member ${nameOrId} not found`,
      { code: 'MemberNotFound', hint: 'See `lockkeeper member list`' })
  }
  if (duplicate !== undefined) {
    throw new UsageError(`multiple members are named ${nameOrId}`,
      { code: 'MemberAmbiguous', hint: 'Specify the ID instead' })
  }
  return byName
}

/**
 * Returns the member that runs on this host, or undefined if that is not known.
 *
 * A peer URL tells nothing behind NAT, or if the host has several members. The member that responds on loopback only
 * comes second, because a local proxy may lead to any of them.
 */
export async function findHostMember ({ members }: ClusterView): Promise<ObservedMember | undefined> {
  const isLocal = await Promise.all(members.map(async ({ peerUrls }) => {
    const addresses = await Promise.all(listHosts(peerUrls).map(resolveHost))
    return addresses.flat().some(isLocalAddress)
  }))
  const byAddress = members.filter((_, index) => isLocal[index])
  return byAddress.length === 1 ? byAddress[0] : members.find(({ localUrl }) => localUrl !== undefined)
}
