/**
 * The preflight phase: verifies that this host can run a member before a membership is requested. An admitted member
 * that cannot start would block all other joiners.
 */
import { describeResponse, postDryRun } from '../../api/client.ts'
import type { DryRunBody } from '../../api/decode.ts'
import type { JoinRequestBody } from '../../api/schemas.ts'
import { listServers } from '../../tokens/join-token.ts'
import type { JoinToken } from '../../tokens/join-token.ts'
import { generateMemberSecret } from '../../tokens/member-secret.ts'
import { findCertificates } from '../certificates.ts'
import { buildMemberConfig } from '../config.ts'
import type { MemberConfig } from '../config.ts'
import type { JoinContext } from '../context.ts'
import { JoinError, MemberUsageError } from '../errors.ts'
import { pollServer, throwIfRefused } from '../poll.ts'
import { checkCompatibility } from '../preflight/compatibility.ts'
import { checkEtcdConfig } from '../preflight/etcd-config.ts'
import { choosePeerUrl, startChallengeListener } from '../preflight/reachability.ts'
import type { ChallengeListener } from '../preflight/reachability.ts'
import { findPreflightBlocker } from '../preflight/readiness.ts'
import { writeMemberFile } from '../state-file.ts'
import type { ClusterSettings, MemberFile } from '../state-file.ts'
import { chooseClientUrl } from '../urls.ts'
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
  readonly clusterSettings: ClusterSettings
  /** Left open, because the server repeats the challenge on admission. The caller must close it. */
  readonly listener: ChallengeListener
}

/**
 * Records the intent to join, then repeats a dry run until all checks pass.
 * @param deadlineMs the deadline on the `performance.now()` clock
 * @throws MemberUsageError, JoinRefusedError or JoinError if a check fails permanently or the deadline passes
 */
export async function awaitPreflight (
  context: JoinContext, local: EmptyLocalState, deadlineMs: number
): Promise<PreflightResult> {
  const { dataDir, extraFlags, signal, onEvent } = context
  const candidate = await prepareCandidate(context, local)
  const { token, member, params, config } = candidate
  // Persist the secret before the server sees it, so that a restarted joiner can claim the same membership.
  await writeMemberFile(dataDir, member)
  const { node, peerUrl } = member
  onEvent({ kind: 'requesting', server: token.server, node, peerUrl, dataLost: local.dataLost })
  const listener = await startChallengeListener(config.listenPeerUrls)
  try {
    const clusterSettings = await pollServer<DryRunBody, ClusterSettings>({
      isLongPoll: false,
      send: async () => postDryRun(token, { ...params, challenge: listener.challenge, waiting: true }, signal),
      async evaluate (dryRun) {
        if (dryRun.body.verdict === undefined) return { done: false }
        const settings = checkCompatibility(dryRun, local.binary.version, extraFlags)
        const blocker = await findPreflightBlocker(dryRun, config)
        return blocker === undefined ? { done: true, value: settings } : { done: false, blocker }
      }
    }, { deadlineMs, signal, onEvent })
    return { ...candidate, clusterSettings, listener }
  } catch (error) {
    await listener.close()
    throw error
  }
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
    const blocker = await findPreflightBlocker(dryRun, config)
    if (blocker !== undefined) throw new JoinError(blocker.reason, blocker.detail)
    const message = dryRun.body.verdict === 'wait' ? describeResponse(dryRun) : undefined
    context.onEvent({ kind: 'preflight-passed', node: member.node, peerUrl: member.peerUrl, message })
  } finally {
    await listener.close()
  }
}

async function prepareCandidate (context: JoinContext, local: EmptyLocalState): Promise<Candidate> {
  const { previous, dataLost, binary } = local
  const token = await context.token()
  const { node, peerUrl } = await chooseIdentity(context, previous, token)
  const member: MemberFile = {
    phase: 'intended',
    ...previous,
    node,
    peerUrl,
    clientUrl: await chooseClientUrl(peerUrl, previous?.clientUrl),
    secret: previous?.secret ?? generateMemberSecret(),
    server: { urls: listServers(token), ca: token.ca },
    etcdVersion: undefined // There is no data yet, so any etcd version may run.
  }
  const tls = context.certDir === undefined ? undefined : findCertificates(context.certDir)
  const config = buildMemberConfig(context, member, tls, [`${node}=${peerUrl}`])
  await checkEtcdConfig(binary.path, config)
  return { token, member, config, params: { node, peerAddress: peerUrl, dataLost, memberSecret: member.secret } }
}

/** Chooses the name and peer URL. Neither may change after admission, because together they identify the member. */
async function chooseIdentity (
  context: JoinContext, previous: MemberFile | undefined, token: JoinToken
): Promise<Pick<MemberFile, 'node' | 'peerUrl'>> {
  const node = context.name ?? previous?.node ?? context.defaultName
  if (previous === undefined || previous.phase === 'intended') {
    return { node, peerUrl: context.peerUrl ?? await choosePeerUrl(token, node, previous?.peerUrl) }
  }
  const peerUrl = context.peerUrl ?? previous.peerUrl
  if (node === previous.node && peerUrl === previous.peerUrl) return { node, peerUrl }
  const option = node === previous.node ? '--peer-url' : '--name'
  throw new MemberUsageError('IdentityMismatch', `cannot change ${option}: this member is registered as ` +
    `${previous.node} at ${previous.peerUrl}. To add another member, use a different --data-dir`)
}
