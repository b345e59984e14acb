/** Predicts a joiner's refusal of an attached cluster whose certificate restrictions are unknown. */
import type { ClusterView } from '../../admission/rules/types.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { CERTIFICATE_RESTRICTIONS, filterSettings, listRequiredAccessFlags } from '../../config/settings.ts'
import type { MemberAccessFlags } from '../../etcd/access-flags.ts'
import { observeAccess, selectModelFlags } from '../../etcd/probe/access.ts'
import { isTlsUrl } from '../../lib/net.ts'
import { findRestrictionDoubt } from '../../member/join/preflight/restrictions.ts'
import type { DoctorContext } from './context.ts'

const GUIDE = '"If the flags are unknown" in docs/existing-etcd.md.'

/** Ignores this host's processes, because a command may be able to read one that no server can. */
export async function checkRecordedFlags (
  { node, deps, credentials }: DoctorContext, view: ClusterView
): Promise<Finding[]> {
  const usesTls = view.members.some(({ peerUrls, clientUrls }) => [...peerUrls, ...clientUrls].some(isTlsUrl))
  if (node?.standalone === true || view.isK0s || view.stale || !usesTls) return []
  if (listRequiredAccessFlags(filterSettings(view.settings)) !== undefined) return []
  const { clientTerms, flagsById } = await observeAccess(view.members, deps.store, credentials)
  return diagnoseRecordedFlags(view, selectModelFlags(view, flagsById), clientTerms.requiresCertificate)
}

/** Applies the joiner's own rule to a joiner that is given none of the restrictions. */
export function diagnoseRecordedFlags (
  view: ClusterView, members: readonly MemberAccessFlags[], clientsNeedCertificate: boolean
): Finding[] {
  const peersUseTls = view.members.some(({ peerUrls }) => peerUrls.some(isTlsUrl))
  const undecided = CERTIFICATE_RESTRICTIONS
    .filter(name => name.startsWith('peer-') ? peersUseTls : clientsNeedCertificate)
  const requiredFlags = listRequiredAccessFlags(filterSettings(view.settings))
  const doubt = findRestrictionDoubt({ members, requiredFlags }, undecided)
  if (doubt === undefined) return []
  if (doubt.kind === 'allowed-cn') {
    return [createFinding('AccessFlagsUnknown',
      'Joiners will be refused, because no etcd flag matches `allowed-cn` in the members\' YAML file.', `See ${GUIDE}`)]
  }
  const names = [...new Set(members.map(({ member }) => member))].join(', ')
  return [createFinding('AccessFlagsUnknown',
    `Joiners will be refused, because the etcd flags of ${names} ${doubt.cause}.`,
    `On the host of one of these members, run \`lockkeeper install server\`, which records them. ` +
    `Otherwise see ${GUIDE}`)]
}
