/** Compares a join token with the members that this host already has. token-rules.ts has the decisions. */
import { hostname } from 'node:os'
import { join } from 'node:path'
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import { listServers } from '../../api/tokens/join-token.ts'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { compareClusters } from '../../etcd/cluster-identity.ts'
import type { ClusterMatch } from '../../etcd/cluster-identity.ts'
import { isLocked } from '../../lib/directory-lock.ts'
import { waitAtMost } from '../../lib/poll.ts'
import { isSameCa } from '../../pki/authority.ts'
import { isRetired } from '../../pki/trust/trust.ts'
import { postDryRun } from '../api/client.ts'
import type { DryRunBody } from '../api/response-schemas.ts'
import { MemberUsageError } from '../errors.ts'
import { rejoinHint } from '../remedies.ts'
import { readKnownServers } from '../state/cluster-cache.ts'
import { MemberDir } from '../state/directory.ts'
import { listJoinerNames } from '../state/discovery.ts'
import { isActive, isEstablished, readMemberFile } from '../state/member-file.ts'
import type { AdmittedMember, MemberFile } from '../state/member-file.ts'
import type { JoinContext, JoinOptions } from './context.ts'
import {
  decideServerQuery, decideTokenUse, describeOtherCluster, identifyMember, preferMembers
} from './token-rules.ts'
import type { RestartFacts, StoppedMember, TokenDecision } from './token-rules.ts'

/** A server without quorum responds only after its calls to etcd have timed out. etcd.service allows 10 s in all. */
const QUERY_TIMEOUT_MS = 6_000

/**
 * Lists the stopped members that a join without `--name` and `--data-dir` tries first.
 * @throws MemberUsageError if `--peer-url` could move one of several members
 */
export async function listPreferredMembers (
  options: JoinOptions, generatedNames: readonly string[]
): Promise<readonly string[]> {
  const { membersDir, peerUrl, moveAside } = options
  if (membersDir === undefined) return []
  const members: StoppedMember[] = []
  for (const name of generatedNames) {
    const memberDir = new MemberDir(join(membersDir, name))
    const member = await readMemberFile(memberDir)
    if (member === undefined || await isLocked(memberDir.path)) continue
    const token = await options.token().catch(() => undefined)
    const hasLeft = member.phase === 'left'
    members.push({
      name,
      isActive: isActive(member),
      matchesMoveAside: moveAside !== undefined && moveAside === member.memberId,
      matchesPeerUrl: !hasLeft && peerUrl !== undefined && !isMove(member, peerUrl),
      knowsServers: !hasLeft && token !== undefined && await knowsServers(memberDir, member, token)
    })
  }
  const { kind, names } = preferMembers(members, peerUrl !== undefined)
  if (kind === 'prefer') return names
  throw new MemberUsageError('MemberAmbiguous', 'cannot select a member: several are stopped, and none has this ' +
    '--peer-url',
  { hint: `To move one, set --name to ${names.join(' or ')}. To add a member, set --name to a new name` })
}

/**
 * Lists the members in a directory by the origin of their names. A member with a name of the operator's choice may need
 * its own options, so only that name starts it.
 */
export async function listMemberNames (
  membersDir: string | undefined
): Promise<Record<'generated' | 'chosen', string[]>> {
  const names = { generated: [] as string[], chosen: [] as string[] }
  if (membersDir === undefined) return names
  for (const name of listJoinerNames(membersDir)) {
    const isNumbered = name.replace(/-([2-9]|[1-9]\d+)$/, '') === hostname()
    const member = isNumbered ? await readMemberFile(new MemberDir(join(membersDir, name))) : undefined
    // The host name is also the default of --name.
    const isGenerated = name === hostname() || (isNumbered && member?.isNameGenerated !== false)
    names[isGenerated ? 'generated' : 'chosen'].push(name)
  }
  return names
}

function isMove (member: MemberFile, peerUrl: string | undefined): boolean {
  return peerUrl !== undefined && normalizePeerUrl(peerUrl) !== normalizePeerUrl(member.peerUrl)
}

/** An adopted member has stored no CA, so no token contradicts it. */
function hasSameCa ({ server }: MemberFile, token: JoinToken): boolean {
  return server === undefined || isSameCa(server.ca, token.ca)
}

async function knowsServers (memberDir: MemberDir, member: MemberFile, token: JoinToken): Promise<boolean> {
  const known = await readKnownServers(memberDir, member)
  return hasSameCa(member, token) && listServers(token).some(url => known.includes(url))
}

/**
 * Reads the token, unless a rotation has replaced its CA. Anyone with the old key could pose as its server, and would
 * get the member's secret.
 * @throws MemberUsageError in that case, or if there is no valid token
 */
export async function readCurrentToken (
  context: Pick<JoinContext, 'token'>, member: MemberFile | undefined
): Promise<JoinToken> {
  const token = await context.token()
  if (!isRetired(member ?? {}, token.ca)) return token
  throw new MemberUsageError('TokenMissing', 'the join token is from before the CAs were rotated')
}

interface TokenAssessment {
  readonly decision: TokenDecision
  readonly cluster: ClusterMatch
  /** Says which clusters the member and the token belong to, for a decision other than `use-token`. */
  readonly message: string
}

/** Decides what a token does to a member that has its data. */
export async function assessToken (
  context: JoinContext, member: AdmittedMember, token: JoinToken
): Promise<TokenAssessment> {
  const facts: RestartFacts = {
    isNamed: context.isNamed,
    isService: context.etcdEnvFile !== undefined,
    isMove: isMove(member, context.peerUrl),
    hasSameCa: hasSameCa(member, token),
    knowsServers: await knowsServers(context.memberDir, member, token)
  }
  const query = decideServerQuery(facts)
  if (query === 'background') void warnIfOtherCluster(context, member, token)
  const dryRun = query === 'await' ? await askServer(member, token, context.signal) : {}
  context.signal.throwIfAborted()
  const { cluster, message } = compareWithServer(context, member, token, dryRun)
  return { decision: decideTokenUse(facts, cluster), cluster, message }
}

async function warnIfOtherCluster (context: JoinContext, member: AdmittedMember, token: JoinToken): Promise<void> {
  const dryRun = await askServer(member, token, context.signal)
  const { cluster, message } = compareWithServer(context, member, token, dryRun)
  if (cluster === 'same' || cluster === 'unknown') return
  const warning = `${message}. ${adviseOnToken(context, member, cluster)}`
  context.onEvent({ kind: 'warning', code: 'TokenUnconfirmed', message: warning })
}

function compareWithServer (
  context: JoinContext, member: AdmittedMember, token: JoinToken, dryRun: DryRunBody
): Omit<TokenAssessment, 'decision'> {
  const { node, clusterId } = member
  const cluster = compareClusters(identifyMember(member, isEstablished(context.memberDir, member)), dryRun)
  const tokenCluster = dryRun.clusterId === undefined
    ? `the token's server ${token.server} did not confirm that, as when it is down or the token has expired`
    : `the token is for ${describeOtherCluster(clusterId, dryRun.clusterId)}`
  return { cluster, message: `${node} is a member of cluster ${clusterId}, but ${tokenCluster}` }
}

/**
 * Sends a dry run without the member's secret, which another cluster's server must not see.
 * @returns an empty body if there is no response within {@link QUERY_TIMEOUT_MS}
 */
async function askServer (
  { node, peerUrl }: AdmittedMember, token: JoinToken, signal: AbortSignal
): Promise<DryRunBody> {
  const done = new AbortController()
  const response = postDryRun(token, { node, peerAddress: peerUrl }, AbortSignal.any([signal, done.signal]))
  const answer = await waitAtMost(QUERY_TIMEOUT_MS, response.catch(() => undefined))
  done.abort()
  return answer?.body ?? {}
}

/**
 * Warns about a token that may not be for the member's cluster.
 * @throws MemberUsageError if the member must not start
 */
export function reportToken (context: JoinContext, member: AdmittedMember, assessment: TokenAssessment): void {
  const { decision, cluster, message } = assessment
  if (decision === 'use-token') return
  const remedy = adviseOnToken(context, member, cluster)
  if (decision === 'refuse') {
    throw new MemberUsageError('DataForeign', `cannot join: the stopped member ${message}`, { hint: remedy })
  }
  const actions = {
    'use-token-and-warn': 'using the token\'s servers',
    'ignore-token': 'ignoring the token',
    'ignore-token-and-move': 'ignoring the token and --peer-url'
  }
  const warning = `${actions[decision]}: ${message}. ${remedy}`
  context.onEvent({ kind: 'warning', code: 'TokenUnconfirmed', message: warning })
}

function adviseOnToken (
  { isNamed, defaultName, platform: { remedies } }: JoinContext, { memberId }: AdmittedMember, cluster: ClusterMatch
): string {
  if (cluster === 'unlisted') return rejoinHint(memberId, remedies)
  const selectMember = `To start or move this member, set --name to ${defaultName}. To add another, set --name to a ` +
    'new name, and --peer-url to another port'
  const remedy = cluster === 'other'
    ? `To change clusters, remove the member from its own, and ${remedies.rejoin(memberId)}`
    : 'If the token is for its cluster, start the member again once the server is ready, with a valid token'
  return isNamed ? remedy : `${selectMember}. ${remedy}`
}
