/**
 * The preflight phase: verifies that this host can run a member before a membership is requested. An admitted member
 * that cannot start would block all other joiners.
 */
import { existsSync } from 'node:fs'
import type { JoinRequestBody } from '../../../api/schemas/schemas.ts'
import { listServers } from '../../../api/tokens/join-token.ts'
import type { JoinToken } from '../../../api/tokens/join-token.ts'
import { generateMemberSecret } from '../../../api/tokens/member-secret.ts'
import { filterSettings, listRequiredAccessFlags, pickEtcdSettings } from '../../../config/settings.ts'
import { systemClock } from '../../../lib/clock.ts'
import { errorCode, errorMessage, errorParts, hasErrorCode } from '../../../lib/errors.ts'
import { urlPort } from '../../../lib/net.ts'
import { backoffMs } from '../../../lib/poll.ts'
import { preferRenewed } from '../../../pki/authority.ts'
import { trustedCaFile } from '../../../pki/trust/layout.ts'
import { describeResponse, postDryRun } from '../../api/client.ts'
import { listPeerUrls } from '../../api/responses.ts'
import type { DryRunBody } from '../../api/response-schemas.ts'
import { JoinError, MemberUsageError } from '../../errors.ts'
import type { EtcdBinary } from '../../etcd/binary.ts'
import { checkEtcdConfig, checkPeerPortIsDedicated } from '../../etcd/check-config.ts'
import { buildMemberConfig } from '../../etcd/config.ts'
import type { MemberConfig } from '../../etcd/config.ts'
import { checkRevocationLists } from '../../etcd/revocation-lists.ts'
import { chooseClientUrl, formatClientUrl, renewClientUrl, toPeerAddress } from '../../etcd/urls.ts'
import { findCertificates } from '../../state/certificates.ts'
import type { ClusterCache } from '../../state/cluster-cache.ts'
import { isAdmitted, updateMember } from '../../state/member-file.ts'
import type { MemberFile } from '../../state/member-file.ts'
import { hasWal } from '../../storage/data-dir.ts'
import { databasePath } from '../../storage/local-member.ts'
import type { JoinContext } from '../context.ts'
import { MAX_BACKOFF_MS, pollServer, throwIfRefused } from '../poll.ts'
import { decideAccess } from '../preflight/access.ts'
import { checkCipherSuites } from '../preflight/cipher-suites.ts'
import type { AccessWarning } from '../preflight/comparison.ts'
import { checkCompatibility, findInheritanceWarning } from '../preflight/compatibility.ts'
import { confirmNetworkAccess, surveyAddresses } from '../preflight/network-access.ts'
import { findReachablePeerUrl, startChallengeListener } from '../preflight/reachability.ts'
import type { ChallengeListener } from '../preflight/reachability.ts'
import { checkCaUsable, findPreflightBlocker } from '../preflight/readiness.ts'
import { readCurrentToken } from '../token.ts'
import type { EmptyLocalState } from './inspect.ts'

/** A prospective member that has passed the local checks. */
interface Candidate {
  readonly token: JoinToken
  readonly member: MemberFile
  readonly params: JoinRequestBody
  /** Provisional: the initial cluster and any issued certificates are known only after admission. */
  readonly config: MemberConfig
}

interface AccessMatch extends Pick<Candidate, 'member' | 'config'> {
  readonly warnings: readonly AccessWarning[]
}

export interface PreflightResult extends Candidate {
  readonly cache: ClusterCache
  /** Left open, because the server repeats the challenge on admission. The caller must close it. */
  readonly listener: ChallengeListener
}

/**
 * Records the intent to join, then repeats a dry run until all checks pass.
 * @param deadlineMs the deadline on the `performance.now()` clock
 * @throws MemberUsageError, RefusedError or JoinError if a check fails permanently or the deadline passes
 */
export async function awaitPreflight (
  context: JoinContext, local: EmptyLocalState, deadlineMs: number
): Promise<PreflightResult> {
  return retryWithNewPeerUrl(context, async () => pollPreflight(context, local, deadlineMs))
}

/**
 * Runs a preflight, and once more if the server refuses a default peer URL. If no server responded when that URL was
 * chosen, its scheme and address were only a guess.
 */
async function retryWithNewPeerUrl<T> ({ peerUrl }: JoinContext, preflight: () => Promise<T>): Promise<T> {
  try {
    return await preflight()
  } catch (error) {
    if (peerUrl !== undefined || !hasErrorCode(error, 'BadPeerAddress')) throw error
    return preflight()
  }
}

async function pollPreflight (
  context: JoinContext, local: EmptyLocalState, deadlineMs: number
): Promise<PreflightResult> {
  const { memberDir, extraFlags, giveUpOn, signal, onEvent } = context
  const candidate = await awaitCandidate(context, local, deadlineMs)
  const { token, member, params, config } = candidate
  // Persist the secret before the server sees it, so that a restarted joiner can resume the same membership.
  await updateMember(memberDir, () => member)
  const { node, peerUrl } = member
  onEvent({ kind: 'requesting', server: token.server, node, peerUrl, dataLost: local.dataLost })
  const listener = await startChallengeListener(config.listenPeerUrls)
  const waitingParams = { ...params, challenge: listener.challenge, waiting: true }
  try {
    const { cluster, match } = await pollServer<DryRunBody, { cluster: DryRunBody, match: AccessMatch }>({
      isLongPoll: false,
      send: async () => postDryRun(token, waitingParams, signal, deadlineMs),
      async evaluate (dryRun) {
        if (dryRun.body.verdict === undefined) return { done: false }
        checkCompatibility(dryRun, local.binary.version, extraFlags, context.platform.remedies)
        const match = await matchAccess(context, candidate, local.binary, dryRun.body).catch((error: unknown) => {
          if (!hasErrorCode(error, 'AccessFlagsUnknown') || !isWaitingForVoters(dryRun.body)) throw error
        })
        if (match === undefined) return { done: false }
        const blocker = await findPreflightBlocker(dryRun, match.config)
        if (blocker !== undefined) return { done: false, blocker }
        // The quota cannot be checked until the alarm is cleared.
        if (dryRun.body.reason === 'Alarm') return { done: false }
        return { done: true, value: { cluster: dryRun.body, match } }
      }
    }, { deadlineMs, giveUpOn, signal, onEvent })
    const { settings = {}, servers = [], standalone } = cluster
    const cache = { settings: filterSettings(settings), servers, standalone }
    const inherited = { ...inherit(context, match, cluster), databaseBytes: cluster.etcd?.dbSize }
    return { ...candidate, member: inherited, config: match.config, cache, listener }
  } catch (error) {
    await listener.close()
    throw error
  }
}

/** The flags of a voter that is down cannot be read, but the join must wait for that voter anyway. */
function isWaitingForVoters ({ verdict, missingVoters = [] }: DryRunBody): boolean {
  return verdict === 'wait' && missingVoters.length > 0
}

/**
 * Adapts a candidate to the terms on which an attached cluster serves clients, as far as the defaults allow.
 * @throws MemberUsageError with the flags that make it admit the same callers as the other members
 * @throws JoinError if it could not join even with those
 */
async function matchAccess (
  context: JoinContext, candidate: Candidate, binary: EtcdBinary, cluster: DryRunBody
): Promise<AccessMatch> {
  const { clientTerms: report, accessFlags = [] } = cluster
  await checkCipherSuites(candidate.config, cluster)
  if (report === undefined) return { ...candidate, warnings: [] }
  const { terms, openUrls } = await confirmNetworkAccess(report)
  const { peerUrl, clientUrl } = candidate.member
  const servesNetwork = peerUrl.startsWith(`${terms.network}:`)
  const defaultUrl = formatClientUrl(peerUrl, servesNetwork, urlPort(clientUrl))
  const member = { ...candidate.member, clientUrl: defaultUrl }
  const config = buildProvisionalConfig(context, member)
  const requiredFlags = listRequiredAccessFlags(filterSettings(cluster.settings ?? {}))
  const decision = decideAccess({ terms, members: accessFlags, requiredFlags }, {
    ...member,
    config: predictConfig(context, member, cluster),
    etcdVersion: binary.version,
    addresses: await surveyAddresses(member, openUrls, listPeerUrls(cluster).flat()),
    hasExplicitPeerUrl: context.peerUrl !== undefined || isAdmitted(member),
    hasIssuedCertificates: config.clientTls.cert === undefined
  })
  if (decision.kind === 'refuse') {
    // The printed flags would not let the member join if the others reject its certificate.
    const willSelfSign = decision.flags.some(flag => flag.startsWith('--peer-auto-tls='))
    if (!willSelfSign) checkCaUsable(cluster, config)
    throw new MemberUsageError(decision.code, `cannot join: ${decision.message}`)
  }
  // A URL with TLS becomes the default, so that the member gets certificates, and keeps them if its flags are lost.
  const tlsUrl = config.advertiseClientUrls.find(url => url.startsWith('https:') && URL.canParse(url))
  return { member: { ...member, clientUrl: tlsUrl ?? defaultUrl }, config, warnings: decision.warnings }
}

/** Returns the configuration that a member will have once a server has issued its certificates. */
function predictConfig (context: JoinContext, member: MemberFile, cluster: DryRunBody): MemberConfig {
  const { memberDir, certDir } = context
  const provisional = buildProvisionalConfig(context, member)
  const hasOnlyOwnCertificate = cluster.canObtainCertificate !== true && provisional.clientTls.cert !== undefined
  if (certDir !== undefined || hasOnlyOwnCertificate) return provisional
  // If the server cannot issue them, a later check asks for --cert-dir, which sets the same flags.
  const tls = { ca: trustedCaFile(memberDir), server: memberDir.leafFiles('client'), peer: memberDir.leafFiles() }
  return buildMemberConfig(context, member, tls)
}

/** Returns the member with the properties that it takes from its cluster, and warns about those that it cannot. */
function inherit (
  { extraFlags, onEvent }: JoinContext,
  { member, warnings }: AccessMatch,
  { standalone, settings = {}, etcd = {} }: DryRunBody
): MemberFile {
  if (standalone === true) return { ...member, standalone, inheritedFlags: undefined }
  for (const warning of warnings) onEvent({ kind: 'warning', ...warning })
  const warning = findInheritanceWarning(etcd.unknownFlags ?? [], settings, extraFlags)
  if (warning !== undefined) onEvent(warning)
  return { ...member, standalone, inheritedFlags: pickEtcdSettings(etcd.flags ?? {}) }
}

/**
 * Runs every check once for `--check`, without changing this host or the cluster.
 * @throws LockkeeperError if any check fails
 */
export async function runPreflightOnce (context: JoinContext, local: EmptyLocalState): Promise<void> {
  await retryWithNewPeerUrl(context, async () => runChecks(context, local))
}

async function runChecks (context: JoinContext, local: EmptyLocalState): Promise<void> {
  const candidate = await prepareCandidate(context, local)
  const { token, params, config } = candidate
  const listener = await startChallengeListener(config.listenPeerUrls)
  try {
    const dryRun = await postDryRun(token, { ...params, challenge: listener.challenge }, context.signal)
    throwIfRefused(dryRun)
    checkCompatibility(dryRun, local.binary.version, context.extraFlags, context.platform.remedies)
    if (dryRun.status !== 200) throw new JoinError('ServerUnavailable', describeResponse(dryRun))
    if (dryRun.body.verdict === undefined) {
      throw new JoinError('UnexpectedResponse', 'the response to the dry run has no valid verdict',
        { hint: 'Check that the token\'s server is a Lockkeeper server' })
    }
    const match = await matchAccess(context, candidate, local.binary, dryRun.body)
    const blocker = await findPreflightBlocker(dryRun, match.config)
    if (blocker !== undefined) throw new JoinError(blocker.reason, blocker.detail)
    const message = dryRun.body.verdict === 'wait' ? describeResponse(dryRun) : undefined
    const { node, peerUrl, standalone = false } = inherit(context, match, dryRun.body)
    const canServe = standalone && dryRun.body.caKeys === true
    context.onEvent({ kind: 'preflight-passed', node, peerUrl, message, canServe })
  } finally {
    await listener.close()
  }
}

/** Waits for the token, and until the server's name resolves: the default peer URL depends on the route to it. */
async function awaitCandidate (context: JoinContext, local: EmptyLocalState, deadlineMs: number): Promise<Candidate> {
  const { giveUpOn, signal, onEvent } = context
  for (let failures = 1; ; failures++) {
    try {
      return await prepareCandidate(context, local)
    } catch (error) {
      const reason = errorCode(error)
      const mayWait = giveUpOn?.has(reason) !== true && performance.now() < deadlineMs
      if (!hasErrorCode(error, 'ServerUnreachable', 'TokenUnavailable') || !mayWait) throw error
      onEvent({ kind: 'waiting', reason, detail: errorMessage(error) })
    }
    await systemClock.sleep(backoffMs(failures, MAX_BACKOFF_MS), signal)
    signal.throwIfAborted()
  }
}

async function prepareCandidate (context: JoinContext, local: EmptyLocalState): Promise<Candidate> {
  const { previous, dataLost, binary } = local
  const token = await readCurrentToken(context, previous).catch((cause: unknown) => {
    if (dataLost === undefined || hasErrorCode(cause, 'TokenUnavailable')) throw cause
    throw new MemberUsageError('TokenMissing', `the etcd data of ${previous?.node ?? ''} is missing from ` +
      `${context.memberDir.path}, and rejoining requires a token`, {
      cause,
      evidence: hasErrorCode(cause, 'TokenMissing') ? [] : [errorParts(cause).summary],
      hint: adviseOnLostData(context)
    })
  })
  const identity = await chooseNameAndPeerUrl(context, previous, token)
  const { node, peerUrl } = identity
  const member: MemberFile = {
    ...previous ?? { phase: 'intended', isNameGenerated: context.name === undefined },
    ...identity,
    clientUrl: await (previous?.peerUrl === peerUrl ? renewClientUrl(previous.clientUrl) : chooseClientUrl(peerUrl)),
    secret: previous?.secret ?? generateMemberSecret(),
    server: { urls: listServers(token), ca: preferRenewed(previous?.server?.ca, token.ca) }
  }
  const config = buildProvisionalConfig(context, member)
  checkPeerPortIsDedicated(config)
  await checkEtcdConfig(binary.path, config)
  await checkRevocationLists(config.extraFlags.values, binary.version)
  return { token, member, config, params: { node, peerAddress: peerUrl, dataLost, memberSecret: member.secret } }
}

function adviseOnLostData ({ memberDir, platform: { remedies } }: JoinContext): string {
  const rejoin = `create a token on another node and ${remedies.join()}`
  const etcdDir = memberDir.findEtcdDir()
  if (hasWal(etcdDir) || !existsSync(databasePath(etcdDir))) return `Restore the data, or ${rejoin}`
  return `Only its WAL is missing. If the cluster has quorum, ${rejoin}. Otherwise, restore from its database, ` +
    `${databasePath(etcdDir)}, which on a node is what \`restore --from-local-data\` does (docs/backup.md)`
}

function buildProvisionalConfig (context: JoinContext, member: MemberFile): MemberConfig {
  const tls = context.certDir === undefined ? undefined : findCertificates(context.certDir)
  return buildMemberConfig(context, member, tls, { initialCluster: [`${member.node}=${member.peerUrl}`] })
}

/** Chooses the name and peer URL. Neither may change after admission, because together they identify the member. */
async function chooseNameAndPeerUrl (
  context: JoinContext, previous: MemberFile | undefined, token: JoinToken
): Promise<Pick<MemberFile, 'node' | 'peerUrl' | 'isBehindNat'>> {
  const node = context.name ?? previous?.node ?? context.defaultName
  if (!isAdmitted(previous)) {
    // This host cannot find an address behind NAT by itself.
    if (context.peerUrl === undefined && previous?.isBehindNat === true) return { node, peerUrl: previous.peerUrl }
    return { node, ...toPeerAddress(context.peerUrl ?? await findReachablePeerUrl(token, node, previous?.peerUrl)) }
  }
  const peerUrl = context.peerUrl ?? previous.peerUrl
  if (node === previous.node && peerUrl === previous.peerUrl) return { node, peerUrl }
  const option = node === previous.node ? '--peer-url' : '--name'
  throw new MemberUsageError('IdentityMismatch', `cannot change ${option}: this member is registered as ` +
    `${previous.node} at ${previous.peerUrl}`, {
    hint: `To add another member, use a different --data-dir. To replace this one, add the new ${option} when you ` +
      context.platform.remedies.rejoin(previous.memberId)
  })
}
