/** Detects members that were added without admission, for example by the built-in k0s join API or by etcdctl. */
import type { MemberId } from '../../lib/etcd.ts'
import { findPendingOwner } from './ownership.ts'
import type { ClusterView, ObservedMember } from './types.ts'

/**
 * Returns a function that takes successive views and returns each externally added member once. The members of the
 * first view are never reported, because they may predate Lockkeeper.
 */
export function createExternalMemberDetector (): (view: ClusterView) => ObservedMember[] {
  let knownIds: ReadonlySet<MemberId> | undefined
  let suspects: ObservedMember[] = []
  return view => {
    if (view.stale) return []
    const isExternal = (member: ObservedMember): boolean =>
      view.records.get(member.id)?.origin !== 'request' && findPendingOwner(view, member) === undefined
    // A view reads the keys before the member list, and a replica can admit a member in between. Only the next view is
    // certain to include that member's owner.
    const confirmed = suspects.filter(isExternal)
      .map(member => view.members.find(({ id }) => id === member.id) ?? member)
    suspects = view.members.filter(member => knownIds?.has(member.id) === false && isExternal(member))
    knownIds = new Set(view.members.map(({ id }) => id))
    return confirmed
  }
}
