/** Begins a rotation of the CAs on a member. That can be repeated, and does not restart etcd. */
import { groupByProgress } from '../../admission/rules/rotation.ts'
import { formatMembers, ROTATION_RUNBOOK } from '../../api/status/rotation.ts'
import { listServers } from '../../api/tokens/join-token.ts'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { toJoinToken } from '../../api/tokens/servers.ts'
import { formatToken, generateToken } from '../../api/tokens/token.ts'
import { listEtcdSans } from '../../config/settings.ts'
import { errorMessage, LockkeeperError, RefusedError } from '../../lib/errors.ts'
import type { Message } from '../../lib/message.ts'
import { listHosts } from '../../lib/net.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import type { Result } from '../../lib/result.ts'
import { describeResponse, postRotation } from '../../member/api/client.ts'
import type { RotationGrant } from '../../member/api/rotation-schemas.ts'
import { isOwnCa } from '../../member/certificates/ca-renewal.ts'
import { renewCertificate } from '../../member/certificates/renewal.ts'
import { withMemberEtcd } from '../../member/etcd/access.ts'
import { assessAddresses } from '../../member/identity/address-probe.ts'
import type { Platform } from '../../member/platform.ts'
import { findSelf, readProgress, settleRotation } from '../../member/rotation/progress.ts'
import type { StoredProgress } from '../../member/rotation/progress.ts'
import { findUnmanagedFlag } from '../../member/rotation/report.ts'
import { generateVouchedSecret, proveOldKey } from '../../member/rotation/secrets.ts'
import { readTrust } from '../../member/state/certificates.ts'
import { readClusterCache } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { beginRotation, updateRotation } from '../../member/state/rotation-file.ts'
import { chainsTo, isSameCa, permittedBy } from '../../pki/authority.ts'
import { crossSignCa, generateLeafKey } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { hasCaKeys } from '../../pki/trust/layout.ts'
import type { NewCa, Rotation } from '../../pki/trust/rotation-record.ts'
import { isRetired, requireIntact } from '../../pki/trust/trust.ts'
import type { ClusterPki, StoredCa } from '../../pki/trust/trust.ts'
import { findCaProblem } from '../../pki/trust/validation.ts'
import { tryCasOnMember } from '../bootstrap/trial.ts'
import { awaitReadiness } from './readiness.ts'
import { findReplacementBlocker } from './rules.ts'

/** Outlasts the restart of a server, and an election. */
const POLLING = { intervalMs: 500, timeoutMs: 30_000 }
const START = 'start the rotation'
const TOKEN_HINT = 'To print the token, run `lockkeeper cert rotate-ca start` on a node that has started'

type OldCas = Record<'etcd' | 'cluster', StoredCa>
type NewCas = Record<'etcd' | 'cluster', NewCa>

/** Returns the error for a step that has changed nothing. */
export function refuseRotation (operation: string, { summary, ...parts }: Message): RefusedError {
  const message = { summary: `cannot ${operation}: ${summary}`, runbook: ROTATION_RUNBOOK, ...parts }
  return new RefusedError(message, { code: 'RotationRefused' })
}

interface CreationOptions {
  /** Whether the operator has provided the new CAs. */
  readonly isChosen: boolean
  /** The URLs at which the other nodes find this one's server. */
  readonly servers: readonly string[]
  /** Rejects unless the operator accepts the risk that a question states. */
  readonly confirm: (question: string) => Promise<void>
  readonly onWait: (message: string) => void
}

/**
 * Makes this member the first of a rotation, unless it is in one already.
 * @param pki the new CAs
 * @throws RefusedError or PkiError before anything has changed
 */
export async function createRotation (
  memberDir: MemberDir, member: ActiveMember, pki: ClusterPki, { isChosen, servers, confirm, onWait }: CreationOptions
): Promise<void> {
  const existing = await findUnderWay(memberDir, member)
  if (existing !== undefined) {
    if (isChosen && !isSameCa(existing.etcd.next.cert, pki.etcdCa.cert)) throw refuseOtherRotation()
    return
  }
  const old = await readOldCas(memberDir)
  const stored = await requireNoneElsewhere(member)
  const blocker = findReplacementBlocker([
    { old: old.etcd.cert, next: pki.etcdCa.cert }, { old: old.cluster.cert, next: pki.clusterCa.cert }
  ])
  if (blocker !== undefined) throw refuseRotation(START, blocker)
  const next = { etcd: await crossSign(pki.etcdCa, old.etcd), cluster: await crossSign(pki.clusterCa, old.cluster) }
  const urls = { members: stored.members.flatMap(({ peerUrls, clientUrls }) => [...peerUrls, ...clientUrls]), servers }
  await requireUsableCas(memberDir, { old, next }, urls)
  if (isChosen) await tryCasOnMember(memberDir, [pki.etcdCa, pki.clusterCa])

  let readiness = await awaitReadiness(memberDir, member, onWait)
  if (readiness.kind === 'ask') {
    await confirm(readiness.question)
    // The question may have been open for hours.
    if (!isActive(await readMemberFile(memberDir))) throw refuseChangedMember()
    readiness = await awaitReadiness(memberDir, member, onWait)
  }
  if (readiness.kind === 'refuse') throw refuseRotation(START, readiness.blocker)
  await requireNoneElsewhere(member)
  const begun = await begin(memberDir, member, { bearer: formatToken(generateToken()), servers }, old, next)
  if (isChosen && !isSameCa(begun.etcd.next.cert, pki.etcdCa.cert)) throw refuseOtherRotation()
}

/** Checks that no other member has started a rotation, and returns what etcd has. */
async function requireNoneElsewhere (member: ActiveMember): Promise<StoredProgress> {
  const stored = await withMemberEtcd(member, readProgress)
  const { started, finished } = groupByProgress(stored)
  const others = [...started, ...finished].filter(other => findSelf({ members: [other] }, member) === undefined)
  if (others.length > 0) {
    throw refuseRotation(START, {
      summary: `one is under way on ${formatMembers(others)}`, hint: `Pass its token with --token-file. ${TOKEN_HINT}`
    })
  }
  return stored
}

/** A member without a server learns only at its next sync that the last rotation is complete. */
async function findUnderWay (memberDir: MemberDir, member: ActiveMember): Promise<Rotation | undefined> {
  const rotation = await updateRotation(memberDir)
  if (rotation?.phase !== 'finished') return rotation
  await withMemberEtcd(member, async etcd => settleRotation(memberDir, member, etcd))
  return updateRotation(memberDir)
}

async function crossSign ({ cert, key }: CertifiedKey, signer: StoredCa): Promise<NewCa> {
  if (signer.key === undefined) {
    throw refuseRotation(START, { summary: 'this node does not have the CA keys', hint: 'Start on a node that has' })
  }
  return { cert, key, cross: await crossSignCa(cert, { cert: signer.cert, key: signer.key }) }
}

/**
 * Makes this member take part in the rotation of a token, unless it does already. Needs no quorum.
 * @throws RefusedError or LockkeeperError before anything has changed
 */
export async function joinRotation (memberDir: MemberDir, member: ActiveMember, token: JoinToken): Promise<void> {
  const existing = await findUnderWay(memberDir, member)
  if (existing !== undefined) {
    if (existing.bearer !== token.bearer) throw refuseOtherRotation()
    return
  }
  const old = await readOldCas(memberDir)
  const outdated = { summary: 'this is a join token, or that of a rotation that is over', hint: TOKEN_HINT }
  if (chainsTo(old.cluster.cert, token.ca)) throw refuseRotation(START, outdated)
  // This node may have abandoned a rotation that the others go on with.
  const mayBeOver = isRetired(member, token.ca)
  const fetched = await fetchGrant(token, old.etcd.key, mayBeOver ? 0 : POLLING.timeoutMs)
  if (!fetched.ok) {
    if (mayBeOver) throw refuseRotation(START, { ...outdated, evidence: [fetched.message] })
    throw new LockkeeperError('cannot get the new CAs', {
      code: 'ServerUnavailable', evidence: [fetched.message], hint: TOKEN_HINT
    })
  }
  const { grant } = fetched
  // A holder of the key of the token's CA can send any grant, so only the present CAs can vouch for one.
  const isVouchedFor = isCrossSigned(grant.etcd, old.etcd) && (!mayBeOver || isCrossSigned(grant.cluster, old.cluster))
  const isOwnCluster = grant.clusterId === member.clusterId && isVouchedFor
  if (!isOwnCluster) throw refuseRotation(START, { summary: 'the token is for another cluster', hint: TOKEN_HINT })
  await requireUsableCas(memberDir, { old, next: grant }, { members: [member.peerUrl, member.clientUrl], servers: [] })
  // This node may have another version of etcd than the first.
  await tryCasOnMember(memberDir, [grant.etcd, grant.cluster].filter(({ cert }) => !isOwnCa(cert)))
  const begun = await begin(memberDir, member, { bearer: token.bearer, servers: listServers(token) }, old, grant)
  if (begun.bearer !== token.bearer) throw refuseOtherRotation()
}

function isCrossSigned ({ cert, cross }: NewCa, signer: StoredCa): boolean {
  return isSameCa(cross, cert) && chainsTo(cross, signer.cert)
}

function refuseOtherRotation (): RefusedError {
  return refuseRotation(START, {
    summary: 'this node takes part in another', hint: 'To leave that one, run `lockkeeper cert rotate-ca abandon`'
  })
}

/** Asks the token's servers for the new CAs, until one has restarted with them. */
export async function fetchGrant (
  token: JoinToken, oldKey?: string, timeoutMs = POLLING.timeoutMs
): Promise<Result<{ grant: RotationGrant }>> {
  const proof = oldKey === undefined ? undefined : proveOldKey(token.bearer, oldKey)
  return retryUntilOk(async (): Promise<Result<{ grant: RotationGrant }>> => {
    try {
      const response = await postRotation(token, { proof })
      const grant = response.status === 200 ? response.body : undefined
      return grant === undefined ? { ok: false, message: describeResponse(response) } : { ok: true, grant }
    } catch (error) {
      return { ok: false, message: errorMessage(error) }
    }
  }, { ...POLLING, timeoutMs })
}

/** Returns a rotation's token. It pins only the new cluster CA. */
export function toRotationToken ({ servers, cluster, bearer }: Rotation): JoinToken {
  return toJoinToken(servers, cluster.next.cert, bearer)
}

async function readOldCas (memberDir: MemberDir): Promise<OldCas> {
  const flag = await findUnmanagedFlag(memberDir)
  if (flag !== undefined) {
    throw refuseRotation(START, {
      summary: `etcd's --${flag} is a file that Lockkeeper does not manage`,
      hint: 'Restart the member without that file'
    })
  }
  const { ca, clusterCa } = requireIntact(await readTrust(memberDir))
  if (ca === undefined || clusterCa === undefined || (ca.key !== undefined && clusterCa.key === undefined)) {
    const summary = `a CA is missing from ${memberDir.join('pki')}`
    throw refuseRotation(START, { summary, hint: 'Copy it from another node' })
  }
  return { etcd: { cert: ca.cert, key: ca.key }, cluster: { cert: clusterCa.cert, key: clusterCa.key } }
}

/** Checks the new CAs, which must permit every name of the members and the servers that the old ones permit. */
async function requireUsableCas (
  memberDir: MemberDir, { old, next }: { readonly old: OldCas, readonly next: NewCas },
  urls: Readonly<Record<'members' | 'servers', readonly string[]>>
): Promise<void> {
  const { settings } = await readClusterCache(memberDir)
  const problem = findCaProblem({ ca: next.etcd, clusterCa: next.cluster }, {
    etcd: [...listHosts(urls.members), ...listEtcdSans(settings)].filter(permittedBy(old.etcd.cert)),
    api: listHosts([...urls.servers, settings['external-url'] ?? '']).filter(permittedBy(old.cluster.cert))
  })
  if (problem !== undefined) throw refuseRotation(START, { summary: problem })
}

/** @returns the rotation in which the member takes part, which a concurrent command may have begun */
async function begin (
  memberDir: MemberDir, { memberId }: ActiveMember, { bearer, servers }: Pick<Rotation, 'bearer' | 'servers'>,
  old: OldCas, next: NewCas
): Promise<Rotation> {
  const rotation = await beginRotation(memberDir, {
    memberId,
    phase: 'started',
    bearer,
    servers,
    secret: generateVouchedSecret(bearer, memberId),
    leafKeys: { peer: await generateLeafKey(), client: await generateLeafKey() },
    etcd: { old: old.etcd, next: next.etcd },
    cluster: { old: old.cluster, next: next.cluster }
  })
  if (rotation === undefined) throw refuseChangedMember()
  return rotation
}

function refuseChangedMember (): RefusedError {
  return refuseRotation(START, {
    summary: 'this node\'s member has left, or its CAs have changed, since this command began',
    hint: 'Run it again on a node that is a member'
  })
}

/**
 * Gets the member its new certificates, and waits until etcd has its progress.
 * @returns the authentic progress, or undefined if the rotation has ended meanwhile
 * @throws LockkeeperError with the code `RotationIncomplete`
 */
export async function confirmStart (platform: Platform): Promise<StoredProgress | undefined> {
  const { memberDir } = platform
  return repeatStep(platform, 'this node has the new CAs, but has not confirmed that', async member => {
    // The first registers the secret with which a member without the CA keys asks for its certificates.
    const settle = async (): Promise<StoredProgress | undefined> =>
      withMemberEtcd(member, async etcd => settleRotation(memberDir, member, etcd))
    if (!hasCaKeys(memberDir)) await settle().catch(() => undefined)
    const failure = await renewCertificate(platform, member, 'periodic', assessAddresses)
    const progress = await settle()
    if (progress === undefined || findSelf({ members: groupByProgress(progress).absent }, member) === undefined) {
      return progress
    }
    throw new LockkeeperError(failure?.message ?? 'its certificates are not from the new CA')
  })
}

/** Repeats a step until it succeeds. Each attempt gets the member's current secret and servers. */
export async function repeatStep<T> (
  { memberDir }: Platform, summary: string, step: (member: ActiveMember) => Promise<T>
): Promise<T> {
  const result = await retryUntilOk(async (): Promise<Result<{ value: T }>> => {
    const member = await readMemberFile(memberDir)
    if (!isActive(member)) return { ok: false, message: 'the member has left its cluster' }
    return step(member).then(value => ({ ok: true, value }), (error: unknown) => {
      return { ok: false, message: errorMessage(error) }
    })
  }, POLLING)
  if (result.ok) return result.value
  throw new LockkeeperError(summary, {
    code: 'RotationIncomplete', evidence: [result.message], hint: 'Fix the cause, and run this command again'
  })
}
