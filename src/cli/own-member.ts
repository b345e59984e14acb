import { findHostMember } from '../admission/find-member.ts'
import type { ClusterView, ObservedMember } from '../admission/rules/types.ts'
import { hexId } from '../lib/etcd.ts'
import { isAdmitted, readMemberFile } from '../member/state/member-file.ts'
import type { Cluster } from './cluster.ts'

/** Returns this host's member, or undefined if it has none in the cluster, or if that is not known. */
export async function findOwnMember ({ node }: Cluster, view: ClusterView): Promise<ObservedMember | undefined> {
  const stored = node?.memberDir && await readMemberFile(node.memberDir)
  return isAdmitted(stored) ? view.members.find(({ id }) => hexId(id) === stored.memberId) : findHostMember(view)
}
