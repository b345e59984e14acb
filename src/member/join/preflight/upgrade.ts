/**
 * Checks a member's change to a later minor version of etcd against etcd's upgrade guide. The installer can leave the
 * old version running, so it refuses on any blocker. A start is refused only if etcd would exit or do harm.
 */
import type { EtcdFlags, PortTls } from '../../../etcd/flags.ts'
import { trustedPayload } from '../../../etcd/probe/http-client.ts'
import {
  findMissingPatch, formatMinorVersion, formatVersion, isLaterMinorVersion, isUpgradeSupported, parseVersion,
  requiresPatch
} from '../../../etcd/version.ts'
import type { EtcdVersion } from '../../../etcd/version.ts'
import { errorMessage, RefusedError } from '../../../lib/errors.ts'
import { jsonParser, STRING } from '../../../lib/json.ts'
import { hostOrUrl } from '../../../lib/net.ts'
import { PROBE_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import type { EtcdBinary } from '../../etcd/binary.ts'
import { hasV2Data } from '../../etcd/etcdutl.ts'
import { withPeerClient } from '../../etcd/peers.ts'
import type { PeerUrlLists } from '../../etcd/peers.ts'
import { checkRevocationLists } from '../../etcd/revocation-lists.ts'
import { discardLastGood } from '../../state/directory.ts'
import { readEnvBinary, readEnvFile } from '../../state/env-file.ts'
import type { AdmittedMember } from '../../state/member-file.ts'
import { ignoreUnreadableData } from '../../storage/data-file.ts'
import { readDataVersion, readOtherPeerUrls } from '../../storage/local-member.ts'
import { countStoredLearners } from '../../storage/stored-learners.ts'
import type { JoinContext } from '../context.ts'

const GUIDE = 'https://etcd.io/docs/latest/upgrades/'
/** The first minor version that reads its members from the database, and cannot start with keys in the v2 store. */
export const WITHOUT_V2 = '3.6'
/** etcd 3.6 also rejects the v2 requests in the log since the last Raft snapshot. */
const FORGET_V2 = 'Then restart every member with `-- --snapshot-count=1`, remove that flag, and try again'

const parseVersions = jsonParser({ type: 'object', properties: { etcdserver: STRING }, required: ['etcdserver'] })

interface MemberVersion {
  readonly host: string
  /** Undefined if the member was asked, and did not report it. */
  readonly version: EtcdVersion | undefined
}

export interface UpgradeFacts {
  /** The minor version of the data, such as `3.5`. */
  readonly dataVersion: string
  readonly minorVersion: string
  readonly members: readonly MemberVersion[]
  /** The etcd flags for the new version. */
  readonly flags: EtcdFlags
  /** The members that etcd 3.6 would take for learners. */
  readonly learnerCount: number
  readonly isV2Enabled: boolean
  /** Undefined if that could not be checked. */
  readonly hasV2Data: boolean | undefined
}

interface UpgradeBlocker {
  /** The reason, and its remedy on the old version. */
  readonly message: string
  /** True if the new etcd is known to exit, or may lose data. */
  readonly isFatal: boolean
}

/**
 * Returns the strongest reason against an upgrade, or undefined if none is known.
 * @param forgetV2 a sentence on how to make every member take a Raft snapshot
 */
export function findUpgradeBlocker (facts: UpgradeFacts, forgetV2 = FORGET_V2): UpgradeBlocker | undefined {
  const { dataVersion, minorVersion, flags, learnerCount, isV2Enabled, hasV2Data } = facts
  if (!isUpgradeSupported(dataVersion, minorVersion)) {
    // etcd 3.7 takes its voters from the database, which only 3.6 corrects. A member can then serve without the others.
    return { message: `the cluster has version ${dataVersion}. Upgrade by one minor version at a time`, isFatal: true }
  }
  if (minorVersion !== WITHOUT_V2) return findVersionBlocker(facts)
  const maxLearners = Number(flags.get('max-learners') ?? flags.get('experimental-max-learners') ?? 1)
  if (learnerCount > maxLearners) {
    // A member's record is corrected when it starts, but only on the members that have the fix by then.
    const message = `the database lists ${learnerCount} members as learners (etcd #19557), so etcd would exit with ` +
      '"too many learner members". First upgrade every member to 3.5.26 or later, and then restart each once more'
    return { message, isFatal: true }
  }
  if (hasV2Data === true) {
    // With that flag, etcd can skip its check or drop the data.
    const isFatal = !flags.has('v2-deprecation')
    return { message: `the v2 store has data. Migrate or delete it. ${forgetV2}`, isFatal }
  }
  if (!isV2Enabled) return findVersionBlocker(facts)
  const message = 'this member serves the v2 API. Migrate its data, and restart every member without --enable-v2. '
  return { message: message + forgetV2, isFatal: false }
}

function findVersionBlocker ({ minorVersion, members }: UpgradeFacts): UpgradeBlocker | undefined {
  const outdated = members.flatMap(({ host, version }) => {
    const patch = version && findMissingPatch(version, minorVersion)
    return version === undefined || patch === undefined ? [] : { text: `${host} runs ${formatVersion(version)}`, patch }
  })
  if (outdated[0] !== undefined) {
    const message = `${outdated.map(({ text }) => text).join(', ')}. First upgrade every member to ` +
      `${outdated[0].patch}, or a later patch release`
    return { message, isFatal: false }
  }
  const silentHosts = members.filter(({ version }) => version === undefined).map(({ host }) => host).join(', ')
  if (silentHosts === '' || !requiresPatch(minorVersion)) return undefined
  const message = `cannot read the version of ${silentHosts}, which may be too old. Start or remove that member`
  return { message, isFatal: false }
}

/** Returns the error for an upgrade that is refused. */
export function upgradeError (minorVersion: string, { message }: UpgradeBlocker, hint?: string): RefusedError {
  return new RefusedError(`refusing to upgrade to etcd ${minorVersion}: ${message}`,
    { code: 'UpgradeUnsafe', hint, runbook: GUIDE })
}

/**
 * Checks the start of a member whose etcd is ahead of its data, and warns about what etcd itself would let pass.
 * @throws RefusedError with the code `UpgradeUnsafe`
 */
export async function checkUpgrade (context: JoinContext, member: AdmittedMember, binary: EtcdBinary): Promise<void> {
  const { memberDir, platform, extraFlags: { values: flags }, signal, onEvent } = context
  const etcdDir = memberDir.findEtcdDir()
  const dataVersion = await readDataVersion(etcdDir).catch(ignoreUnreadableData)
  if (dataVersion === undefined || !isLaterMinorVersion(binary.version, dataVersion)) return
  const minorVersion = formatMinorVersion(binary.version)
  if (!isUpgradeSupported(dataVersion, minorVersion) && await readEnvBinary(memberDir.lastGoodFile) === binary.path) {
    // After a refusal, etcd.service would start the same binary by itself.
    await discardLastGood(memberDir)
  }
  const peerUrls = await readOtherPeerUrls(etcdDir, member.memberId).catch(ignoreUnreadableData) ?? []
  // A check that fails is no reason to keep a member from starting.
  const blocker = findUpgradeBlocker({
    dataVersion,
    minorVersion,
    flags,
    members: await fetchVersions(member.etcd ?? {}, peerUrls).catch(() => []),
    learnerCount: await countStoredLearners(etcdDir).catch(() => 0),
    isV2Enabled: (await readEnvFile(memberDir.lastGoodFile).catch(() => undefined))?.get('enable-v2') === 'true',
    hasV2Data: minorVersion === WITHOUT_V2 && await hasV2Data(binary.path, etcdDir, signal).catch(() => undefined)
  })
  if (blocker?.isFatal === true) {
    throw upgradeError(minorVersion, blocker, `To start this member, ${platform.remedies.useEtcd(dataVersion)}`)
  }
  const warn = (message: string): void => { onEvent({ kind: 'warning', code: 'UpgradeUnsafe', message }) }
  if (blocker !== undefined) warn(`starting etcd ${minorVersion} against its upgrade guide: ${blocker.message}`)
  await checkRevocationLists(flags, binary.version).catch((error: unknown) => { warn(errorMessage(error)) })
}

/** Asks each member for its version, at its peer port. */
export async function fetchVersions (tls: PortTls, peerUrls: PeerUrlLists): Promise<MemberVersion[]> {
  return withPeerClient(tls, async client => Promise.all(peerUrls.map(async ([url = '']) => {
    const payload = trustedPayload(await client.get(url, '/version', PROBE_TIMEOUT_MS))
    return { host: hostOrUrl(url), version: parseVersion(parseVersions(payload?.text ?? '')?.etcdserver ?? '') }
  })))
}
