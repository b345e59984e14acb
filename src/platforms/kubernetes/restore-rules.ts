/** Decides what the release means for a restore in one of its pods. These functions perform no I/O. */
import type { ArbiterFacts, RestoreBlocker, RestoreFacts } from '../../cluster/restore/rules.ts'
import { urlHost } from '../../lib/net.ts'
import type { RestoreRecord } from '../../member/fencing/restore-record.ts'
import { isSameCa } from '../../pki/authority.ts'

/** What the Kubernetes API says about the pods of a release. */
export interface ReleaseFacts {
  /** The peer URL of every pod of the StatefulSet. */
  readonly podUrls: readonly string[]
  /** The peer URLs of the pods that have stated that they have no member to run. */
  readonly idleUrls: readonly string[]
  /** The cluster that the claim names. Like the fields below, it is a hint: enough to refuse, but not to proceed. */
  readonly claimedId: string | undefined
  /** The cluster that the join Secret names. */
  readonly secretId: string | undefined
  /** The PEM etcd CA in the client Secret. */
  readonly caCert: string | undefined
  readonly readyPods: number
}

type SurveyResult = Pick<RestoreFacts, 'clusters' | 'ownUrls'>

const POD_IS_READY: RestoreBlocker = {
  code: 'ClusterHasQuorum',
  message: 'a pod is ready, so the cluster of this release has quorum, and a restore would replace its data'
}

/** Returns what the release adds to the survey of the old members. */
export function assessRelease (release: ReleaseFacts, survey: SurveyResult): ArbiterFacts {
  return {
    // Whatever the claim says, a cluster may have grown onto every pod since any list was recorded.
    nodeUrls: release.podUrls,
    idleUrls: release.idleUrls,
    chosenId: release.claimedId,
    quorumBlocker: release.readyPods > 0 ? POD_IS_READY : undefined,
    veto: findUnfenceableClaimant(release, survey)
  }
}

/** Only a signed notice stops a pod. Without one, the pods with data could keep serving behind the same Service. */
function findUnfenceableClaimant (
  release: ReleaseFacts, { clusters, ownUrls }: SurveyResult
): RestoreBlocker | undefined {
  const { caCert, podUrls, idleUrls } = release
  const claimedId = release.claimedId ?? release.secretId
  if (claimedId === undefined) return undefined
  const ca = clusters.find(({ clusterId }) => clusterId === claimedId)?.ca
  const canSign = ca?.key !== undefined && (caCert === undefined || isSameCa(caCert, ca.cert))
  const otherUrls = podUrls.filter(url => !ownUrls.includes(url) && !idleUrls.includes(url))
  if (canSign || otherUrls.length === 0) return undefined
  const message = `this release has cluster ${claimedId}, which cannot be fenced without its data or its backup. ` +
    `These pods may have that data: ${otherUrls.map(urlHost).join(', ')}. Run this command in one of them. If the ` +
    'claim is outdated, delete it. Otherwise delete the volumes of those pods, which loses their data'
  return { code: 'CannotFence', message }
}

/** Reports whether a restore may take the claim from a cluster. It may not from a restore that has overtaken it. */
export function canTakeClaim (
  { clusterId, targets, predecessorId }: Pick<RestoreRecord, 'clusterId' | 'targets' | 'predecessorId'>,
  claimedId: string | undefined
): boolean {
  if (claimedId === undefined || claimedId === clusterId || claimedId === predecessorId) return true
  return targets.some(target => target.clusterId === claimedId)
}
