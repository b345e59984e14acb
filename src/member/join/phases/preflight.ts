/**
 * The preflight phase: verifies that this host can run a member before a membership is requested. An admitted member
 * that cannot start would block all other joiners.
 */
import type { JoinRequestBody } from '../../../api/schemas.ts'
import { filterSettings, pickEtcdSettings } from '../../../config/settings.ts'
import { systemClock } from '../../../lib/clock.ts'
import { errorMessage, hasErrorCode } from '../../../lib/errors.ts'
import { backoffMs } from '../../../lib/poll.ts'
import { preferRenewed } from '../../../pki/authority.ts'
import { listServers } from '../../../tokens/join-token.ts'
import type { JoinToken } from '../../../tokens/join-token.ts'
import { generateMemberSecret } from '../../../tokens/member-secret.ts'
import { describeResponse, postDryRun } from '../../api/client.ts'
import type { DryRunBody } from '../../api/responses.ts'
import { JoinError, MemberUsageError } from '../../errors.ts'
import { checkEtcdConfig } from '../../etcd/check-config.ts'
import { buildMemberConfig } from '../../etcd/config.ts'
import type { MemberConfig } from '../../etcd/config.ts'
import { chooseClientUrl, toPeerAddress } from '../../etcd/urls.ts'
import { findCertificates } from '../../state/certificates.ts'
import type { ClusterCache } from '../../state/cluster-cache.ts'
import { isAdmitted, writeMemberFile } from '../../state/member-file.ts'
import type { MemberFile } from '../../state/member-file.ts'
import type { JoinContext } from '../context.ts'
import { MAX_BACKOFF_MS, pollServer, throwIfRefused } from '../poll.ts'
import { checkCompatibility, findInheritanceWarning } from '../preflight/compatibility.ts'
import { findReachablePeerUrl, startChallengeListener } from '../preflight/reachability.ts'
import type { ChallengeListener } from '../preflight/reachability.ts'
import { findPreflightBlocker } from '../preflight/readiness.ts'
import type { EmptyLocalState } from './inspect.ts'

/** A prospective member that has passed the local checks. */
interface Candidate {
  readonly token: JoinToken
  readonly member: MemberFile
  readonly params: JoinRequestBody
  /** Provisional: the initial cluster and any issued certificates are known only after admission. */
  readonly config: MemberConfig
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
  const { memberDir, extraFlags, giveUpOn, signal, onEvent } = context
  const candidate = await awaitCandidate(context, local, deadlineMs)
  const { token, member, params, config } = candidate
  // Persist the secret before the server sees it, so that a restarted joiner can resume the same membership.
  await writeMemberFile(memberDir, member)
  const { node, peerUrl } = member
  onEvent({ kind: 'requesting', server: token.server, node, peerUrl, dataLost: local.dataLost })
  const listener = await startChallengeListener(config.listenPeerUrls)
  try {
    const cluster = await pollServer<DryRunBody, DryRunBody>({
      isLongPoll: false,
      send: async () => postDryRun(token, { ...params, challenge: listener.challenge, waiting: true }, signal),
      async evaluate (dryRun) {
        if (dryRun.body.verdict === undefined) return { done: false }
        checkCompatibility(dryRun, local.binary.version, extraFlags)
        const blocker = await findPreflightBlocker(dryRun, config)
        return blocker === undefined ? { done: true, value: dryRun.body } : { done: false, blocker }
      }
    }, { deadlineMs, giveUpOn, signal, onEvent })
    const { settings = {}, servers = [], standalone } = cluster
    const cache = { settings: filterSettings(settings), servers, standalone }
    const inherited = await inherit(context, { ...member, databaseBytes: cluster.etcd?.databaseBytes }, cluster)
    return { ...candidate, member: inherited, cache, listener }
  } catch (error) {
    await listener.close()
    throw error
  }
}

/** Returns the member with the properties that it takes from its cluster, and warns about those that it cannot. */
async function inherit (
  { extraFlags, onEvent }: JoinContext, member: MemberFile, { standalone, settings = {}, etcd = {} }: DryRunBody
): Promise<MemberFile> {
  if (standalone === true) return { ...member, standalone, inheritedFlags: undefined }
  const warning = findInheritanceWarning(etcd.unknownFlags ?? [], settings, extraFlags)
  if (warning !== undefined) onEvent(warning)
  const clientUrl = await chooseClientUrl(member.peerUrl, member.clientUrl, etcd.servesRemoteClients)
  return { ...member, standalone, clientUrl, inheritedFlags: pickEtcdSettings(etcd.flags ?? {}) }
}

/**
 * Runs every check once for `--check`, without changing this host or the cluster.
 * @throws LockkeeperError if any check fails
 */
export async function runPreflightOnce (context: JoinContext, local: EmptyLocalState): Promise<void> {
  const { token, member, params, config } = await prepareCandidate(context, local)
  const listener = await startChallengeListener(config.listenPeerUrls)
  try {
    const dryRun = await postDryRun(token, { ...params, challenge: listener.challenge }, context.signal)
    throwIfRefused(dryRun)
    checkCompatibility(dryRun, local.binary.version, context.extraFlags)
    if (dryRun.status !== 200) throw new JoinError('ServerUnavailable', describeResponse(dryRun))
    if (dryRun.body.verdict === undefined) {
      throw new JoinError('UnexpectedResponse', 'the response to the dry run has no valid verdict. ' +
        'Check that the token\'s server is a Lockkeeper server')
    }
    const blocker = await findPreflightBlocker(dryRun, config)
    if (blocker !== undefined) throw new JoinError(blocker.reason, blocker.detail)
    const message = dryRun.body.verdict === 'wait' ? describeResponse(dryRun) : undefined
    const { node, peerUrl, standalone = false } = await inherit(context, member, dryRun.body)
    const canServe = standalone && dryRun.body.caKeys === true
    context.onEvent({ kind: 'preflight-passed', node, peerUrl, message, canServe })
  } finally {
    await listener.close()
  }
}

/** Waits until the server's name resolves, because the default peer URL depends on the route to it. */
async function awaitCandidate (context: JoinContext, local: EmptyLocalState, deadlineMs: number): Promise<Candidate> {
  const { giveUpOn, signal, onEvent } = context
  const reason = 'ServerUnreachable'
  for (let failures = 1; ; failures++) {
    try {
      return await prepareCandidate(context, local)
    } catch (error) {
      const mayWait = giveUpOn?.has(reason) !== true && performance.now() < deadlineMs
      if (!hasErrorCode(error, reason) || !mayWait) throw error
      onEvent({ kind: 'waiting', reason, detail: errorMessage(error) })
    }
    await systemClock.sleep(backoffMs(failures, MAX_BACKOFF_MS), signal)
    signal.throwIfAborted()
  }
}

async function prepareCandidate (context: JoinContext, local: EmptyLocalState): Promise<Candidate> {
  const { previous, dataLost, binary } = local
  const token = await context.token().catch((cause: unknown) => {
    if (dataLost === undefined) throw cause
    throw new MemberUsageError('TokenMissing', `the etcd data of ${previous?.node ?? ''} is missing from ` +
      `${context.memberDir.path}, and rejoining requires a token: ${errorMessage(cause)}. Restore the data, or ` +
      `create a token on another node and ${context.platform.remedies.join()}`, { cause })
  })
  const identity = await chooseNameAndPeerUrl(context, previous, token)
  const { node, peerUrl } = identity
  const member: MemberFile = {
    ...previous ?? { phase: 'intended' },
    ...identity,
    clientUrl: await chooseClientUrl(peerUrl, previous?.peerUrl === peerUrl ? previous.clientUrl : undefined),
    secret: previous?.secret ?? generateMemberSecret(),
    server: { urls: listServers(token), ca: preferRenewed(previous?.server?.ca, token.ca) }
  }
  const tls = context.certDir === undefined ? undefined : findCertificates(context.certDir)
  const config = buildMemberConfig(context, member, tls, { initialCluster: [`${node}=${peerUrl}`] })
  await checkEtcdConfig(binary.path, config)
  return { token, member, config, params: { node, peerAddress: peerUrl, dataLost, memberSecret: member.secret } }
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
    `${previous.node} at ${previous.peerUrl}. To add another member, use a different --data-dir`)
}
