/** Begins a rotation of the CAs on a member, or abandons it there. Both can be repeated, and neither restarts etcd. */
import { realpathSync } from 'node:fs'
import { dirname } from 'node:path'
import { errorMessage, LockkeeperError, RefusedError } from '../../lib/errors.ts'
import type { Message } from '../../lib/message.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import type { Result } from '../../lib/result.ts'
import { chainsTo, isSameCa } from '../../pki/authority.ts'
import { crossSignCa, generateLeafKey } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { readFileIfExists, readPair } from '../../pki/files.ts'
import { formatMembers, groupByProgress, ROTATION_RUNBOOK } from '../../status/rotation.ts'
import { listServers } from '../../tokens/join-token.ts'
import type { JoinToken } from '../../tokens/join-token.ts'
import { toJoinToken } from '../../tokens/servers.ts'
import { formatToken, generateToken } from '../../tokens/token.ts'
import { clusterCaFiles } from '../../trust/layout.ts'
import type { ClusterPki } from '../../trust/pki-dir.ts'
import { describeResponse, postRotation } from '../api/client.ts'
import type { NewCa, RotationGrant } from '../api/rotation-schemas.ts'
import { renewCertificate } from '../certificates/renewal.ts'
import { withMemberEtcd } from '../etcd/access.ts'
import { assessAddresses } from '../identity/address-probe.ts'
import type { Platform } from '../platform.ts'
import { findMemberCas } from '../state/certificates.ts'
import type { MemberDir } from '../state/directory.ts'
import { readEnvFile } from '../state/env-file.ts'
import { isActive, readMemberFile } from '../state/member-file.ts'
import type { ActiveMember } from '../state/member-file.ts'
import { beginRotation, isRetiredCa, updateRotation } from '../state/rotation-file.ts'
import type { Rotation, StoredCa } from '../state/rotation-file.ts'
import { findSelf, readProgress, settleRotation } from './progress.ts'
import type { StoredProgress } from './progress.ts'
import { findAbandonBlocker, findReplacementBlocker } from './rules.ts'
import { generateVouchedSecret, proveOldKey } from './secrets.ts'

/** Outlasts the restart of a server, and an election. */
const POLLING = { intervalMs: 500, timeoutMs: 30_000 }
const TLS_FILE_FLAG = /(?:^|-)(?:ca|cert|key)-file$/
const START = 'start the rotation'
const ABANDON = 'abandon the rotation'
const TOKEN_HINT = 'To print the token, run `lockkeeper cert rotate-ca start` on a node that has started'

type OldCas = Record<'etcd' | 'cluster', StoredCa>

/** Returns the error for a step that has changed nothing. */
export function refuseRotation (operation: string, { summary, ...parts }: Message): RefusedError {
  const message = { summary: `cannot ${operation}: ${summary}`, runbook: ROTATION_RUNBOOK, ...parts }
  return new RefusedError(message, { code: 'RotationRefused' })
}

/**
 * Makes this member the first of a rotation, unless it is in one already.
 * @param pki the new CAs
 * @param isChosen whether the operator has provided them
 * @param servers the URLs at which the other nodes find this one's server
 * @throws RefusedError before anything has changed
 */
export async function createRotation (
  memberDir: MemberDir, member: ActiveMember, pki: ClusterPki,
  { isChosen, servers }: { readonly isChosen: boolean, readonly servers: readonly string[] }
): Promise<void> {
  const existing = await findUnderWay(memberDir, member)
  if (existing !== undefined) {
    if (isChosen && !isSameCa(existing.etcd.next.cert, pki.etcdCa.cert)) throw refuseOtherRotation()
    return
  }
  const old = await readOldCas(memberDir, member)
  const { started, finished } = groupByProgress(await withMemberEtcd(member, readProgress))
  const others = [...started, ...finished].filter(other => findSelf({ members: [other] }, member) === undefined)
  if (others.length > 0) {
    throw refuseRotation(START, {
      summary: `one is under way on ${formatMembers(others)}`, hint: `Pass its token with --token-file. ${TOKEN_HINT}`
    })
  }
  const blocker = findReplacementBlocker([
    { old: old.etcd.cert, next: pki.etcdCa.cert }, { old: old.cluster.cert, next: pki.clusterCa.cert }
  ])
  if (blocker !== undefined) throw refuseRotation(START, blocker)
  const next = { etcd: await crossSign(pki.etcdCa, old.etcd), cluster: await crossSign(pki.clusterCa, old.cluster) }
  await begin(memberDir, member, { bearer: formatToken(generateToken()), servers }, old, next)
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
  const old = await readOldCas(memberDir, member)
  // Anyone with the key of the token's CA chooses the new CAs.
  if (chainsTo(old.cluster.cert, token.ca) || isRetiredCa(member, token.ca)) {
    const summary = 'this is a join token, or that of a rotation that is over'
    throw refuseRotation(START, { summary, hint: TOKEN_HINT })
  }
  const fetched = await fetchGrant(token, old.etcd.key)
  if (!fetched.ok) {
    throw new LockkeeperError('cannot get the new CAs', {
      code: 'ServerUnavailable', evidence: [fetched.message], hint: TOKEN_HINT
    })
  }
  const { grant } = fetched
  const isOwnCluster = grant.clusterId === member.clusterId && chainsTo(grant.etcd.cross, old.etcd.cert)
  if (!isOwnCluster) throw refuseRotation(START, { summary: 'the token is for another cluster', hint: TOKEN_HINT })
  await begin(memberDir, member, { bearer: token.bearer, servers: listServers(token) }, old, grant)
}

function refuseOtherRotation (): RefusedError {
  return refuseRotation(START, {
    summary: 'this node takes part in another', hint: 'To leave that one, run `lockkeeper cert rotate-ca abandon`'
  })
}

/** Asks the token's servers for the new CAs, until one has restarted with them. */
export async function fetchGrant (token: JoinToken, oldKey?: string): Promise<Result<{ grant: RotationGrant }>> {
  const proof = oldKey === undefined ? undefined : proveOldKey(token.bearer, oldKey)
  return retryUntilOk(async (): Promise<Result<{ grant: RotationGrant }>> => {
    try {
      const response = await postRotation(token, { proof })
      const grant = response.status === 200 ? response.body : undefined
      return grant === undefined ? { ok: false, message: describeResponse(response) } : { ok: true, grant }
    } catch (error) {
      return { ok: false, message: errorMessage(error) }
    }
  }, POLLING)
}

/** Returns a rotation's token. It pins only the new cluster CA. */
export function toRotationToken ({ servers, cluster, bearer }: Rotation): JoinToken {
  return toJoinToken(servers, cluster.next.cert, bearer)
}

async function readOldCas (memberDir: MemberDir, member: ActiveMember): Promise<OldCas> {
  await requireManagedFiles(memberDir)
  const hasKeys = findMemberCas(memberDir) !== undefined
  const etcd = hasKeys ? await readPair(memberDir.caFiles) : { cert: await readFileIfExists(memberDir.caFiles.cert) }
  const cluster = hasKeys ? await readPair(clusterCaFiles(memberDir.clusterPkiDir)) : { cert: member.server?.ca }
  if (etcd?.cert === undefined || cluster?.cert === undefined) {
    const summary = `a CA is missing from ${memberDir.join('pki')}`
    throw refuseRotation(START, { summary, hint: 'Copy it from another node' })
  }
  return { etcd: { ...etcd, cert: etcd.cert }, cluster: { ...cluster, cert: cluster.cert } }
}

/** With files of the operator's, the member would report progress that its etcd has not made. */
async function requireManagedFiles (memberDir: MemberDir): Promise<void> {
  const flags = await readEnvFile(memberDir.lastGoodFile) ?? []
  const pkiDir = realpathSync(memberDir.join('pki'))
  const isManaged = (path: string): boolean => path === '' || realpathSync(dirname(path)) === pkiDir
  const unmanaged = [...flags].find(([name, path]) => TLS_FILE_FLAG.test(name) && !isManaged(path))
  if (unmanaged === undefined) return
  const [flag] = unmanaged
  throw refuseRotation(START, {
    summary: `etcd's --${flag} is a file that Lockkeeper does not manage`, hint: 'Restart the member without that file'
  })
}

async function begin (
  memberDir: MemberDir, { memberId }: ActiveMember, { bearer, servers }: Pick<Rotation, 'bearer' | 'servers'>,
  old: OldCas, next: Record<'etcd' | 'cluster', NewCa>
): Promise<void> {
  await beginRotation(memberDir, {
    memberId,
    phase: 'started',
    bearer,
    servers,
    secret: generateVouchedSecret(bearer, memberId),
    leafKeys: { peer: await generateLeafKey(), client: await generateLeafKey() },
    etcd: { old: old.etcd, next: next.etcd },
    cluster: { old: old.cluster, next: next.cluster }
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
    if (findMemberCas(memberDir) === undefined) await settle().catch(() => undefined)
    const failure = await renewCertificate(platform, member, 'periodic', assessAddresses)
    const progress = await settle()
    if (progress === undefined || findSelf({ members: groupByProgress(progress).absent }, member) === undefined) {
      return progress
    }
    throw new LockkeeperError(failure?.message ?? 'its certificates are not from the new CA')
  })
}

/**
 * Checks that a member can return to the old CAs.
 * @throws RefusedError otherwise, or LockkeeperError if etcd has no quorum
 */
export async function checkAbandon (memberDir: MemberDir, member: ActiveMember): Promise<Rotation | undefined> {
  const rotation = await updateRotation(memberDir)
  const blocker = findAbandonBlocker(rotation?.phase, await withMemberEtcd(member, readProgress))
  if (blocker !== undefined) throw refuseRotation(ABANDON, blocker)
  return rotation
}

/**
 * Returns a member to the old CAs. Its certificates stay valid under those, and are reissued as soon as possible.
 * @returns the members that still take part
 * @throws RefusedError as {@link checkAbandon} does, or LockkeeperError with the code `RotationIncomplete`
 */
export async function abandonRotation (platform: Platform, member: ActiveMember): Promise<StoredProgress> {
  const { memberDir } = platform
  await checkAbandon(memberDir, member)
  await updateRotation(memberDir, current => {
    // `finish` may have run since.
    const blocker = findAbandonBlocker(current.phase, { members: [], rotation: [] })
    if (blocker !== undefined) throw refuseRotation(ABANDON, blocker)
    return { ...current, phase: 'abandoned' }
  })
  return repeatStep(platform, 'this node has left the rotation, but has not confirmed that', async current => {
    await renewCertificate(platform, current, 'periodic', assessAddresses)
    return withMemberEtcd(current, async etcd => {
      await settleRotation(memberDir, current, etcd)
      return readProgress(etcd)
    })
  })
}

/** Repeats a step until it succeeds. Each attempt gets the member's current secret and servers. */
async function repeatStep<T> (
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
