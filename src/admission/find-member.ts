import { UsageError } from '../lib/errors.ts'
import { hexId } from '../lib/etcd.ts'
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
