import { ignoreMaintenance, readyVoters } from '../../admission/rules/quorum.ts'
import { isRestarting } from '../../admission/rules/restart.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { formatMembers } from '../../api/status/rotation.ts'
import { hexId, memberId } from '../../lib/etcd.ts'
import type { Member } from '../../lib/etcd.ts'
import { formatSize } from '../../lib/size.ts'
import { compareData } from '../../member/etcd/consistency.ts'
import type { DoctorContext } from './context.ts'

const COMPARE_MANUALLY = 'To compare it yourself, run `etcdctl endpoint hashkv --cluster --rev REVISION` with a ' +
  'recent revision. Each member delays its clients meanwhile.'
/** A member applies no write while it hashes. For a database outside the page cache, that takes about 10 ms per MB. */
const MAX_CHEAP_HASH_BYTES = 25e6

/** Compares the data of the ready voters. The others have findings of their own, or are about to restart. */
export async function checkConsistency (
  { peerCredentials, node, isComparisonRequested = false }: DoctorContext, view: ClusterView
): Promise<Finding[]> {
  const members = readyVoters(ignoreMaintenance(view)).filter(member => !isRestarting(view, member))
  if (view.stale || members.length < 2) return []
  const blocker = isComparisonRequested ? undefined : findComparisonBlocker(members)
  if (blocker !== undefined) {
    return [createFinding('CheckIncomplete', `The members' data was not compared, because ${blocker}.`,
      'At a quiet time, run `lockkeeper doctor --compare-data`. It stalls each member\'s clients in turn, for about ' +
      'a second per 100 MB.')]
  }
  const comparison = await compareData(peerCredentials, hexId(memberId(view.clusterId)), members)
  if (comparison.kind === 'diverged') return [diagnoseDivergence(comparison.groups, node?.standalone === true)]
  const skipped = members.filter(member => !comparison.members.includes(member))
  if (skipped.length === 0) return []
  return [createFinding('CheckIncomplete', `The data of ${formatMembers(skipped)} was not compared.`,
    `That needs a verified response from the peer port. If the cluster is busy, try again. ${COMPARE_MANUALLY}`)]
}

/**
 * Returns why a comparison could stall the clients, or undefined if it is cheap. All members store the same keys, so
 * one that reports its size stands for those that do not, as on k0s.
 */
function findComparisonBlocker (members: readonly ObservedMember[]): string | undefined {
  const sizes = members.flatMap(({ status }) => status?.dbSizeBytes ?? [])
  if (sizes.length === 0) return 'the size of their databases is unknown'
  const largest = Math.max(...sizes)
  if (largest <= MAX_CHEAP_HASH_BYTES) return undefined
  return `a database has ${formatSize(largest)}, and the default limit is ${formatSize(MAX_CHEAP_HASH_BYTES)}`
}

/** Reports which members agree. The groups are in the order of their names, because none is known to be right. */
export function diagnoseDivergence (groups: ReadonlyArray<readonly Member[]>, isStandalone: boolean): Finding {
  const [first = '', ...others] = groups.map(group => `[${formatMembers(group)}]`).sort()
  const message = `The data has diverged: clients of ${first} get other data than those of ${others.join(' or ')}. ` +
    'The members within brackets agree. A majority is no proof, because a new member copies the leader\'s data.'
  const save = isStandalone ? 'lockkeeper backup --no-compare FILE' : 'etcdctl snapshot save FILE'
  const remediation = `Do not add or remove a member yet. First save each version: run \`${save}\` on one member of ` +
    'each group. See "The members\' data has diverged" in docs/runbooks.md.'
  return createFinding('DataDiverged', message, remediation)
}
