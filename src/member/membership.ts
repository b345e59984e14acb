/** Checks this host, gets a membership from the server, and gives it back if it is not used. */
import { setTimeout as pause } from 'node:timers/promises'
import type { EtcdVersion } from '../etcd/version.ts'
import type { JoinToken } from '../tokens/join-token.ts'
import { generateMemberSecret } from '../tokens/member-secret.ts'
import { UsageError } from '../lib/errors.ts'
import { askUntilLetIn, JoinError, refuseFinally, wordsOf } from './request.ts'
import type { JoinAsk } from './request.ts'
import { agreeWith } from './preflight/compatibility.ts'
import type { JoinEvent } from './events.ts'
import { memberCredentials, writeMemberFile } from './state-file.ts'
import type { MemberFile } from './state-file.ts'
import { keepCas, tlsIn } from './certificates.ts'
import { chooseClientUrl } from './urls.ts'
import { checkStart } from './preflight/etcd-config.ts'
import { beginProof, choosePeerUrl, whyUnfit } from './preflight/reachability.ts'
import { argsFor } from './runners/child-process.ts'
import { deleteMember, postJoin } from '../api/client.ts'

export interface LetInOptions {
  readonly name?: string | undefined
  readonly peerUrl?: string | undefined
  /** Called only when the server has to be asked. */
  readonly token: () => Promise<JoinToken>
  /** The etcd to run. */
  readonly binary: string
  readonly version: EtcdVersion
  /** Further etcd flags, which override the joiner's. */
  readonly etcdFlags: readonly string[]
  /** The member's certificates; undefined to issue them here, from the CA that the server hands out. */
  readonly certDir?: string | undefined
  readonly signal: AbortSignal
  readonly tell: (event: JoinEvent) => void
}

/** Time allowed to return the membership, as after Ctrl-C. */
const GIVE_BACK_MS = 4_000
/** A server that is just adding the member when the joiner hangs up has usually done it then. */
const ADDING_MS = 500

export interface Candidate {
  readonly dataDir: string
  /** Its name, unless the user gives another. */
  readonly node: string
  /** The note of this host's member. The same name and peer URL get the same membership again. */
  readonly before: MemberFile | undefined
  /** The member that lost its data here, hexadecimal. */
  readonly dataLost: string | undefined
}

/**
 * @param untilMs when to give up, by `performance.now()`
 * @throws UsageError, Refused, NotLetIn
 */
export async function getLetIn (
  options: LetInOptions,
  candidate: Candidate,
  untilMs: number
): Promise<readonly [member: MemberFile, initialCluster: readonly string[]]> {
  const { dataDir, dataLost } = candidate
  const { signal, tell } = options
  const token = await options.token()
  const { member, ask, args } = await plan(options, candidate, token)
  await writeMemberFile(dataDir, member)
  tell({ kind: 'asking', server: token.server, node: member.node, peerUrl: member.peerUrl, dataLost })
  let clusterFlags: readonly string[] = []
  let isAskedInEarnest = false
  const { challenge, end } = await beginProof(args)
  const admission = await askUntilLetIn(token, { ...ask, challenge }, {
    untilMs,
    signal,
    onWaiting: waiting => { tell({ kind: 'waiting', ...waiting }) },
    async whyUnfit (trial) {
      clusterFlags = agreeWith(trial, options)
      const flaw = await whyUnfit(trial, args)
      isAskedInEarnest = flaw === undefined
      return flaw
    }
  }).finally(end).catch(async (error: unknown) => {
    if (signal.aborted && isAskedInEarnest) await giveBackUnheard(options, token, member, ask)
    throw error
  })
  const { memberId, clusterId, initialCluster } = admission
  const admitted: MemberFile = { ...member, phase: 'admitted', memberId, clusterId, clusterFlags }
  try {
    await writeMemberFile(dataDir, admitted)
    tell({ kind: 'admitted', memberId })
    await keepCas(dataDir, admission, dataLost !== undefined)
    return [admitted, initialCluster]
  } catch (error) {
    await giveBack(options, admitted)
    throw error
  }
}

/**
 * Tries out what can be known before a join, and changes nothing.
 * @throws UsageError, Refused, NotLetIn when something is in the way
 */
export async function checkJoin (options: LetInOptions, candidate: Candidate): Promise<void> {
  const token = await options.token()
  const { member, ask, args } = await plan(options, candidate, token)
  const { challenge, end } = await beginProof(args)
  try {
    const trial = await postJoin(token, { ...ask, challenge }, { waitS: 0, dryRun: true, signal: options.signal })
    refuseFinally(trial)
    agreeWith(trial, options)
    const flaw = trial.status === 200 ? await whyUnfit(trial, args) : wordsOf(trial)
    if (flaw !== undefined) throw new JoinError(flaw)
    const why = trial.json?.['verdict'] === 'wait' ? wordsOf(trial) : undefined
    options.tell({ kind: 'checked', node: member.node, peerUrl: member.peerUrl, message: why })
  } finally {
    await end()
  }
}

interface Plan {
  readonly member: MemberFile
  readonly ask: JoinAsk
  /** etcd's flags, as far as they are known before the join. */
  readonly args: readonly string[]
}

/** @throws UsageError when etcd could not start */
async function plan (options: LetInOptions, candidate: Candidate, token: JoinToken): Promise<Plan> {
  const { dataDir, dataLost } = candidate
  const { binary, certDir, etcdFlags } = options
  const member = await intend(options, candidate, token)
  const tls = certDir === undefined ? undefined : tlsIn(certDir)
  const onlyItself = [`${member.node}=${member.peerUrl}`]
  const args = argsFor(member, { dataDir, tls, initialCluster: onlyItself, etcdFlags })
  await checkStart(binary, args)
  const ask = { node: member.node, peerAddress: member.peerUrl, dataLost, memberSecret: member.secret }
  return { member, ask, args }
}

/** The server may have let it in with an answer that was cut off. */
async function giveBackUnheard (
  options: LetInOptions, token: JoinToken, member: MemberFile, ask: JoinAsk
): Promise<void> {
  const signal = AbortSignal.timeout(GIVE_BACK_MS)
  // Without this look, asking for the member's ID could make the membership that is not wanted any more.
  await pause(ADDING_MS)
  const trial = await postJoin(token, ask, { waitS: 0, dryRun: true, signal }).catch(() => undefined)
  if (trial?.json?.['verdict'] !== 'resume') return
  const reply = await postJoin(token, ask, { waitS: 1, signal }).catch(() => undefined)
  const memberId = reply?.status === 200 ? reply.json?.['memberId'] : undefined
  if (typeof memberId === 'string') await giveBack(options, { ...member, memberId })
}

/** The member to ask for: as the user says, else as it was before, else by default. */
async function intend (
  options: LetInOptions, { node: usual, before }: Candidate, token: JoinToken
): Promise<MemberFile> {
  const isKnown = before !== undefined && before.phase !== 'intended'
  const node = options.name ?? usual
  const peerUrl = options.peerUrl ?? (isKnown ? before.peerUrl : await choosePeerUrl(token, node, before?.peerUrl))
  const wanted = { node, peerUrl }
  if (isKnown && (wanted.node !== before.node || wanted.peerUrl !== before.peerUrl)) {
    const option = wanted.node === before.node ? '--peer-url' : '--name'
    throw new UsageError(`${option}: the cluster knows this member as ${before.node} at ${before.peerUrl}; ` +
      'for another member, use another --data-dir')
  }
  const clientUrl = await chooseClientUrl(wanted.peerUrl, before?.clientUrl)
  // The data will be new, so any etcd version may run on it.
  return {
    phase: 'intended',
    ...before,
    ...wanted,
    secret: before?.secret ?? generateMemberSecret(),
    server: { url: token.server, ca: token.ca },
    etcdVersion: undefined,
    clientUrl
  }
}

/**
 * A member that was let in and does not run keeps everybody else out until the server gives it up, minutes later.
 * @param leave tried when the server does not take the membership back, as with a voter's
 * @returns whether the member is out of the cluster
 */
export async function giveBack (
  { token, tell }: Pick<LetInOptions, 'token' | 'tell'>,
  member: MemberFile,
  leave?: () => Promise<boolean>
): Promise<boolean> {
  const { memberId = '' } = member
  const signal = AbortSignal.timeout(GIVE_BACK_MS)
  // A member that an older Lockkeeper let in has no secret: there the token counts.
  const access = memberCredentials(member) ?? await token().catch(() => undefined)
  const reply = access === undefined
    ? undefined
    : await deleteMember(access, memberId, { waitS: GIVE_BACK_MS / 2_000, signal }).catch(() => undefined)
  const isGone = reply?.status === 204 || reply?.status === 404 || await leave?.() === true
  tell({ kind: isGone ? 'given-back' : 'left-behind', memberId })
  return isGone
}
