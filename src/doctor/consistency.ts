import { formatMember, readyVoters, voters } from '../admission/rules/quorum.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import { compareData, MAX_HASHED_BYTES } from '../etcd/consistency.ts'
import type { Comparison } from '../etcd/consistency.ts'
import type { PeerCredentials } from '../etcd/probe/http-client.ts'
import { hexId, memberId } from '../lib/etcd.ts'
import type { Member } from '../lib/etcd.ts'
import { formatSize } from '../lib/size.ts'
import { errorFinding, formatReplacement, warningFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'

const COMPARE_MANUALLY = 'To compare it yourself, run `etcdctl endpoint hashkv --cluster --rev REVISION` with a ' +
  'recent revision. Each member delays its clients meanwhile.'

/** Compares the data of the ready voters. The others have findings of their own. */
export async function checkConsistency (view: ClusterView, credentials: PeerCredentials): Promise<Finding[]> {
  const members = readyVoters(view)
  if (view.stale || members.length < 2) return []
  if (members.some(({ status }) => (status?.dbSizeBytes ?? 0) > MAX_HASHED_BYTES)) {
    const message = `The members' data was not compared, because a database exceeds ${formatSize(MAX_HASHED_BYTES)}.`
    return [warningFinding('CheckIncomplete', message, COMPARE_MANUALLY)]
  }
  const request = { clusterId: hexId(memberId(view.clusterId)), members, voterCount: voters(view).length }
  return diagnoseComparison(await compareData(credentials, request), members)
}

/** Reports the members whose data differs, or else those of `members` that were not compared. */
function diagnoseComparison (comparison: Comparison, members: readonly Member[]): Finding[] {
  switch (comparison.kind) {
    case 'minority':
      return comparison.members.map(member => errorFinding('DataDiverged',
        `${formatMember(member)} has other data than the majority, and serves it to clients.`,
        `Check its disk and memory. Then ${formatReplacement(member)}.`))
    case 'disputed':
      return [errorFinding('DataDiverged',
        `The data of ${formatMembers(comparison.members)} differs, and no majority of the voters agrees.`,
        'Start any voter that is down, and run this command again. Otherwise run `lockkeeper backup` on each node, ' +
        'and see "A member\'s data is corrupt" in docs/runbooks.md.')]
    case 'same': {
      const skipped = members.filter(member => !comparison.members.includes(member))
      if (skipped.length === 0) return []
      return [warningFinding('CheckIncomplete', `The data of ${formatMembers(skipped)} was not compared.`,
        `That needs a verified response from the peer port. If the cluster is busy, try again. ${COMPARE_MANUALLY}`)]
    }
  }
}

function formatMembers (members: readonly Member[]): string {
  return members.map(formatMember).join(', ')
}
