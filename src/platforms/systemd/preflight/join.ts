/** Checks a member's token and existing data against the cluster, before the installer changes anything. */
// eslint-disable-next-line no-restricted-imports -- the directory of the check is temporary
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { JoinToken } from '../../../api/tokens/join-token.ts'
import type { PlanContext } from '../../../cluster/plan/context.ts'
import { compareClusters } from '../../../etcd/cluster-identity.ts'
import type { ErrorCode } from '../../../lib/error-codes.ts'
import { hasErrorCode } from '../../../lib/errors.ts'
import { ApiConnectionError } from '../../../member/api/client.ts'
import { JoinError, MemberUsageError } from '../../../member/errors.ts'
import { buildMemberConfig, rejectOpenWildcards } from '../../../member/etcd/config.ts'
import { releasePreferredPorts } from '../../../member/etcd/free-port.ts'
import type { JoinEvent } from '../../../member/events.ts'
import { findMoveBlocker } from '../../../member/join/address-change.ts'
import type { JoinContext, JoinOptions } from '../../../member/join/context.ts'
import { joinCluster } from '../../../member/join/join.ts'
import { checkHasPeerCertificate, checkIdentity, describeCluster } from '../../../member/join/phases/adopt.ts'
import { describeOtherCluster, identifyMember } from '../../../member/join/token-rules.ts'
import { FOREIGN_ETCD_HINT, rejoinHint } from '../../../member/remedies.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import { asMemberOwner, isAdmitted, isEstablished } from '../../../member/state/member-file.ts'
import { isSameCa } from '../../../pki/authority.ts'
import { hasStoredCa, trustedCaFile } from '../../../pki/trust/layout.ts'
import { SYSTEMD_REMEDIES, systemdPlatform } from '../platform.ts'
import { unitFilePath } from '../systemctl.ts'
import { isInstalled, SERVICES } from '../units.ts'
import type { ExistingData } from './data.ts'
import { findDirInUse } from './running.ts'
import { EXISTING_ETCD_HINT } from './unit.ts'

/** Conditions that the service waits out. Hosts that are provisioned in parallel may start before their server. */
const TRANSIENT_CODES: readonly ErrorCode[] = [
  'ServerUnreachable', 'ServerUnavailable', 'UnexpectedResponse', 'JoinerUnreachable', 'PeerUnreachable',
  'PeerUnresolvable', 'LatencyTooHigh'
]

/**
 * Runs the checks of `lockkeeper join --check` for a new member.
 * @param canWait turns transient failures into warnings
 * @returns true if the member is known to receive the CA keys of a standalone cluster
 * @throws LockkeeperError if this host cannot join
 */
export async function checkCanJoin (
  options: Pick<JoinOptions, 'token' | 'name' | 'peerUrl' | 'certDir' | 'etcdFlags' | 'etcdBinary'>,
  canWait: boolean,
  { signal, onEvent }: PlanContext
): Promise<boolean> {
  const dataDir = await mkdtemp(join(tmpdir(), 'lockkeeper-check-'))
  let canServe = false
  const onJoinEvent = (event: JoinEvent): void => {
    if (event.kind === 'preflight-passed') canServe = event.canServe
    // Otherwise the service repeats the warning.
    if (event.kind === 'warning' && !canWait) onEvent(event)
  }
  try {
    await joinCluster({
      ...options, dataDir, platformFor: systemdPlatform, checkOnly: true, signal, onEvent: onJoinEvent
    })
  } catch (error) {
    signal.throwIfAborted()
    // The scratch directory may be on another disk. The service checks the real one.
    if (hasErrorCode(error, 'InsufficientDiskSpace')) return false
    const isJoinFailure = error instanceof JoinError || error instanceof ApiConnectionError
    if (!canWait || !isJoinFailure || !TRANSIENT_CODES.includes(error.code)) throw error
    onEvent({ kind: 'warning', code: error.code, message: `${error.message}. Retrying until --timeout expires` })
  } finally {
    releasePreferredPorts() // Otherwise the service would avoid 2379 and 2380.
    await rm(dataDir, { recursive: true, force: true })
  }
  return canServe
}

/**
 * Checks that existing data belongs to the token's cluster. Otherwise the service would restart the old member, and
 * the operator would believe that it had joined the new cluster.
 * @throws MemberUsageError
 */
export async function checkSameCluster (
  memberDir: MemberDir, existing: ExistingData, token: JoinToken, { signal }: PlanContext
): Promise<void> {
  const { state, stored, moveAsideId } = existing
  if (stored === undefined) return
  const request = { node: stored.name, peerAddress: stored.peerUrls[0] ?? '' }
  const dryRun = await describeCluster({ token: async () => token, signal }, request)
  const hasRun = !isAdmitted(state) || await asMemberOwner(memberDir, async () => isEstablished(memberDir, state))
  const cluster = compareClusters(identifyMember({ memberId: stored.id, clusterId: stored.clusterId }, hasRun), dryRun)
  // A rerun may use a token that has since expired. Its CA still identifies the cluster.
  const hasSameCa = state?.server === undefined || isSameCa(state.server.ca, token.ca)
  if (cluster === 'same' || (cluster === 'unknown' && hasSameCa)) return
  const tokenCluster = dryRun.clusterId === undefined
    ? 'a server with a different CA'
    : describeOtherCluster(stored.clusterId, dryRun.clusterId)
  const keepOrRemove = cluster === 'unlisted'
    ? ''
    : 'To keep the member, omit the token. Otherwise remove it from that cluster first, for example with ' +
      '`lockkeeper uninstall member`. '
  const remedy = state === undefined
    ? await adviseOnForeignData(memberDir, existing)
    : keepOrRemove + rejoinHint(moveAsideId, SYSTEMD_REMEDIES)
  throw new MemberUsageError('DataForeign', `this host has the data of ${stored.name}, a member of cluster ` +
    `${stored.clusterId}, but the token is for ${tokenCluster}`, { hint: remedy })
}

/** Returns the remedy for data without a state file. A stopped etcd may still be needed, or may start again. */
async function adviseOnForeignData (memberDir: MemberDir, { moveAsideId, packageDir }: ExistingData): Promise<string> {
  // The data is Lockkeeper's own, and has only lost its state file.
  if (await isInstalled('member')) return rejoinHint(moveAsideId, SYSTEMD_REMEDIES)
  if (await findDirInUse(memberDir) !== undefined) return EXISTING_ETCD_HINT
  // --rejoin does not rename the directory of a distribution's package.
  const replace = packageDir === undefined
    ? SYSTEMD_REMEDIES.rejoin(moveAsideId)
    : `move ${memberDir.join(packageDir)} out of ${memberDir.path}, and run this command again`
  return 'If that etcd is no longer needed, remove it from its cluster (unless it is the only member), ' +
    `disable whatever starts it, and move ${unitFilePath(SERVICES.member.name)} aside if it exists. ` +
    `Then ${replace}. Otherwise: ${FOREIGN_ETCD_HINT}`
}

/**
 * Checks that --name matches the existing member, and that --peer-url matches it too or is a URL that it can move to.
 * @throws MemberUsageError
 */
export function checkSameIdentity (
  options: Pick<JoinContext, 'memberDir' | 'name' | 'peerUrl' | 'extraFlags'>, { state, stored }: ExistingData
): void {
  if (stored === undefined) return
  const { peerUrl, extraFlags } = options
  // A member that is being adopted cannot move at the same time.
  checkIdentity({ ...options, peerUrl: state === undefined ? peerUrl : undefined }, stored)
  if (state === undefined || peerUrl === undefined || peerUrl === state.peerUrl) return
  const blocker = findMoveBlocker(state, stored, peerUrl, extraFlags)
  if (blocker === undefined) return
  throw new MemberUsageError('IdentityMismatch', `cannot move ${stored.name} from ${state.peerUrl} to ${peerUrl}: ` +
    blocker, { hint: 'Correct the command, and run it again' })
}

/**
 * Checks that a member with data would open no port without a certificate on all interfaces by default.
 * @throws MemberUsageError with the listen URLs to pass
 */
export function checkListeners (
  options: Pick<JoinContext, 'memberDir' | 'extraFlags'>, { state, stored }: ExistingData
): void {
  const peerUrl = stored?.peerUrls[0]
  if (stored === undefined || peerUrl === undefined || state?.standalone === true) return
  const clientUrl = stored.clientUrls[0] ?? peerUrl
  const member = state ?? { phase: 'intended', node: stored.name, peerUrl, clientUrl }
  // Only the presence of the TLS flags matters, not where the files are.
  const { memberDir } = options
  const tls = { ca: trustedCaFile(memberDir), server: memberDir.leafFiles('client'), peer: memberDir.leafFiles() }
  rejectOpenWildcards(buildMemberConfig(options, member, tls), `install ${stored.name}`)
}

/**
 * Checks that a member created by another tool can be adopted. The member may still be running.
 * @param hasCertificates whether the options name any certificates
 * @throws MemberUsageError
 */
export async function checkAdoptable (
  memberDir: MemberDir, existing: ExistingData, hasCertificates: boolean
): Promise<void> {
  const { state, stored, isEmpty, willMoveAside } = existing
  if (state !== undefined || isEmpty || willMoveAside) return
  // The service would refuse this data too, but its remedy does not say to disable the old etcd.
  if (stored === undefined) {
    throw new MemberUsageError('DataUnidentified', `cannot adopt the etcd data in ${memberDir.path}: it does not ` +
      'identify its member, which may have been removed', { hint: await adviseOnForeignData(memberDir, existing) })
  }
  // Adopting a cluster's only member requires a server to confirm the cluster ID, which fails once that member stops.
  if (stored.otherPeerUrls.length === 0) {
    throw new MemberUsageError('ClusterUnconfirmed', `cannot adopt ${stored.name}: it is the only member of its ` +
      'cluster', { hint: 'Keep it running, and first add members on other hosts (see docs/existing-etcd.md)' })
  }
  checkHasPeerCertificate(stored, hasCertificates || hasStoredCa(memberDir))
}
