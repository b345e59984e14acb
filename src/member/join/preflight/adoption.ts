/** Checks that the adoption of another tool's member does not open it to callers that it used to reject. */
import { readClusterConfig, readFlagReports } from '../../../admission/state/stored-settings.ts'
import { filterSettings, listRequiredAccessFlags } from '../../../config/settings.ts'
import { completeAccessFlags, pickAccessFlags } from '../../../etcd/access-flags.ts'
import type { MemberAccessFlags } from '../../../etcd/access-flags.ts'
import { loadEtcdOptions, withEtcd } from '../../../etcd/connect.ts'
import { nameFlags } from '../../../etcd/flags.ts'
import type { EtcdFlags, PortTls } from '../../../etcd/flags.ts'
import { trustedPayload } from '../../../etcd/probe/http-client.ts'
import { parseCommandLine } from '../../../etcd/probe/member-settings.ts'
import { toTlsUrls } from '../../../lib/net.ts'
import { READ_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import type { DryRunBody } from '../../api/response-schemas.ts'
import { MemberUsageError } from '../../errors.ts'
import { rejectOpenWildcards, renderFlags } from '../../etcd/config.ts'
import type { MemberConfig } from '../../etcd/config.ts'
import { withPeerClient } from '../../etcd/peers.ts'
import type { LocalMember } from '../../storage/local-member.ts'
import { formatRemedy } from './access.ts'
import { findMissingRestrictions, listUndecidedRestrictions } from './restrictions.ts'
import type { KnownRestrictions } from './restrictions.ts'

/**
 * Checks the listeners of a member that is being adopted, and the restrictions that its cluster is known to have.
 * @param tls the files with which to connect to the other members' client ports
 * @throws MemberUsageError with the flags to pass
 */
export async function checkAdoptedAccess (
  config: MemberConfig, tls: PortTls, stored: LocalMember, { accessFlags, settings = {} }: DryRunBody
): Promise<void> {
  rejectOpenWildcards(config, `adopt ${stored.name}`)
  const undecided = listUndecidedRestrictions(completeAccessFlags(renderFlags(config)), config.extraFlags.values)
  if (undecided.length === 0) return
  const known = accessFlags === undefined
    ? await fetchRestrictions(tls, stored)
    : { members: accessFlags, requiredFlags: listRequiredAccessFlags(filterSettings(settings)) }
  const missing = findMissingRestrictions(known, undecided)
  if (missing.size === 0) return
  throw new MemberUsageError('AccessFlagsDiffer', `cannot adopt ${stored.name}: without ` +
    `${nameFlags([...missing.keys()])}, it would accept certificates that its cluster rejects`,
  { hint: `Check the following values against its former configuration. ${formatRemedy(missing)}` })
}

/** Asks the other members, because an adoption needs no server. What cannot be read is left out. */
async function fetchRestrictions (tls: PortTls, stored: LocalMember): Promise<KnownRestrictions> {
  const urls = toTlsUrls(stored.otherClientUrls)
  const exposed = await withPeerClient(tls, async client => Promise.all(urls.map(async url => {
    const payload = trustedPayload(await client.get(url, '/debug/vars', READ_TIMEOUT_MS), true)
    return toMemberFlags(url, parseCommandLine(payload?.text ?? ''), false)
  })))
  if (urls.length === 0) return { members: [], requiredFlags: undefined }
  const expected = { node: stored.name, clusterId: stored.clusterId }
  return withEtcd(await loadEtcdOptions({ endpoints: urls, ...tls }, expected), async ({ store }) => {
    const [reports, config] = await Promise.all([
      readFlagReports(store, [stored.id]), readClusterConfig(store, READ_TIMEOUT_MS)
    ])
    const report = reports.ok ? reports.value.get(stored.id) : undefined
    return {
      members: [toMemberFlags(stored.name, new Map(Object.entries(report ?? {})), true), ...exposed],
      requiredFlags: config.ok ? listRequiredAccessFlags(filterSettings(config.value.settings)) : undefined
    }
  })
}

function toMemberFlags (member: string, flags: EtcdFlags, isRecorded: boolean): MemberAccessFlags {
  return { member, flags: pickAccessFlags(flags), isRecorded, isCurrent: !isRecorded }
}
