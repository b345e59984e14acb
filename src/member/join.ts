/**
 * Makes this host's etcd a member of the cluster behind a join server, and runs it. It cannot begin a cluster: etcd is
 * always told that one exists.
 */
import { rmdir } from 'node:fs/promises'
import { constants } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { findEtcd } from '../etcd/process/binary.ts'
import type { EtcdBinary } from '../etcd/process/binary.ts'
import { hasWal } from '../etcd/storage/data-dir.ts'
import { EtcdDataError, withRemediation } from '../etcd/storage/data-file.ts'
import { hasParticipated, isMarkedRemoved, readDataVersion, readOtherPeerUrls, verifyData } from '../etcd/storage/local-member.ts'
import { stopOrphan, describeExit } from '../etcd/process/spawn.ts'
import type { EtcdExit } from '../etcd/process/spawn.ts'
import { formatMinorVersion } from '../etcd/version.ts'
import { wasNeverPromoted } from '../etcd/storage/wal.ts'
import { UsageError } from '../lib/errors.ts'
import { JoinError, JoinRefusedError } from './request.ts'
import { rejoinRemediation } from './damaged-data.ts'
import { planRecovery, findExitCause, decideNextStep } from './decide.ts'
import type { RecoveryPlan, NextStep } from './decide.ts'
import { writeEnvFile } from './runners/systemd.ts'
import { checkJoin, getLetIn, giveBack } from './membership.ts'
import type { Candidate, LetInOptions } from './membership.ts'
import {
  moveAsideId,
  readMemberFile,
  removeMemberFile,
  reserveMemberDir,
  wayToJoinAnew,
  withoutMembership,
  writeMemberFile
} from './state-file.ts'
import type { MemberFile } from './state-file.ts'
import { followAddress, isHere, wayToTell } from './address-change.ts'
import { isRemoved, othersIn, whyDistrusted } from './peers.ts'
import { takeOverData } from './adopt.ts'
import { lockMemberDir, findEtcdDataDir } from './directory.ts'
import type { MemberDirOptions } from './directory.ts'
import { isListening } from './urls.ts'
import { checkFlags } from './preflight/etcd-config.ts'
import { clear, prepare, run } from './start.ts'
import type { Prepared, StartOptions } from './start.ts'

type Options = MemberDirOptions & Omit<LetInOptions & StartOptions, 'binary' | 'version'> & {
  /** Join anew in place of this member, whose data is renamed. Its ID or `unknown`, as the refusal names it. */
  readonly moveAside?: string | undefined
  /** Only find out whether this host can join. */
  readonly isCheck: boolean
  /** How long to keep asking, in milliseconds; a running etcd is never ended for it. */
  readonly timeoutMs: number
}

/** With the etcd to run, which is chosen to fit the data on the disk. */
type WithBinary = Options & Pick<LetInOptions, 'binary' | 'version'>

const DEFAULTS = { isCheck: false, etcdFlags: [], timeoutMs: 30 * 60_000, onEtcdLine: () => undefined }

export type JoinOptions = Omit<Options, keyof typeof DEFAULTS> & Partial<Pick<Options, keyof typeof DEFAULTS>>

/** etcd ended without being told to. */
export class EtcdExitError extends Error {
  /** etcd's own, or 128 plus the signal's number, as in shells. */
  readonly exitCode: number
  constructor (end: EtcdExit, advice: string) {
    super(describeExit(end) + advice)
    this.exitCode = end.code ?? 128 + (end.signal === null ? 0 : constants.signals[end.signal])
  }
}

const FIRST_PAUSE_MS = 1_000
const LONGEST_PAUSE_MS = 30_000

/**
 * Resolves when etcd has ended because it was told to, or because its member left the cluster.
 * @throws UsageError, Refused, NotLetIn, EtcdEnded, EtcdDataError, Error
 */
export async function joinCluster (given: JoinOptions): Promise<void> {
  const options: Options = { ...DEFAULTS, ...given }
  checkFlags(options.etcdFlags)
  const { dataDir, node, release } = await lockMemberDir(options)
  if (options.isCheck) return check(options, dataDir, node).finally(async () => { await free(dataDir, release) })
  try {
    if (options.etcdEnvFile !== undefined) await reserveMemberDir(dataDir)
    await stopOrphan(join(dataDir, 'etcd.pid'), findEtcdDataDir(dataDir))
    await joinAndRun(options, dataDir, node)
  } catch (error) {
    if (error instanceof EtcdDataError) {
      throw withRemediation(error, rejoinRemediation(await readMemberFile(dataDir), 'join'))
    }
    if (error instanceof JoinRefusedError) await forgetIntention(dataDir)
    if (options.etcdEnvFile !== undefined) await reserveMemberDir(dataDir).catch(() => undefined)
    throw error
  } finally {
    // Must not hide the error above. The next start finds out what could not be written now.
    await giveBackUnused(options, dataDir).catch(() => undefined)
    await free(dataDir, release)
  }
}

async function free (dataDir: string, release: () => void): Promise<void> {
  release()
  await rmdir(dataDir).catch(() => undefined) // Fails unless it is empty.
}

async function check (options: Options, dataDir: string, node: string): Promise<void> {
  const before = await readMemberFile(dataDir)
  const next = decideNextStep(hasWal(findEtcdDataDir(dataDir)), before)
  if (next.kind !== 'request') throw new UsageError(`${dataDir} has a member's data already: nothing is left to check`)
  const { path: binary, version } = await etcdFor(undefined)
  const candidate = { dataDir, before, node: before?.node ?? node, dataLost: next.dataLost }
  await checkJoin({ ...options, binary, version }, candidate)
}

/** Each decision reads the disk anew, so that a restart at any point decides the same. */
async function joinAndRun (options: Options, dataDir: string, node: string): Promise<void> {
  const { signal, tell, timeoutMs } = options
  await makeWay(options, dataDir)
  let untilMs = performance.now() + timeoutMs
  for (let failures = 0; ; failures++) {
    const before = await readMemberFile(dataDir)
    const next = decideNextStep(hasWal(findEtcdDataDir(dataDir)), before)
    if (next.kind !== 'refuse') await verifyData(findEtcdDataDir(dataDir))
    if (options.etcdEnvFile !== undefined && next.kind === 'start' && await isUnused(dataDir, next.member)) {
      await clear(dataDir, tell)
      continue
    }
    if (next.kind === 'refuse') throw new UsageError(`${dataDir}: ${next.message}; ${wayToJoinAnew(before)}`)
    const ranBefore = next.kind === 'request'
      ? undefined
      : await readDataVersion(findEtcdDataDir(dataDir), before?.etcdVersion)
    const { path: binary, version } = await etcdFor(ranBefore)
    const candidate = { dataDir, before, node: before?.node ?? node }
    const [noted, initialCluster] = await memberFor(next, { ...options, binary, version }, candidate, untilMs)
    // Over existing data it is noted once etcd works, for an upgrade may fail. Somebody else's etcd we do not see work.
    const isNotedNow = initialCluster !== undefined || options.etcdEnvFile !== undefined
    const etcdVersion = isNotedNow ? formatMinorVersion(version) : noted.etcdVersion
    const prepared = await prepare(options, dataDir, { ...noted, etcdVersion }, initialCluster)
    const { member, args } = prepared
    if (options.etcdEnvFile !== undefined) {
      if (await wasRemoved(dataDir, prepared)) {
        const isVoter = !await wasNeverPromoted(findEtcdDataDir(dataDir), member.memberId ?? '')
        await tidyUp(dataDir, member, planRecovery('removed', isVoter ? 'joined' : 'started'), tell)
        continue
      }
      await handOver(options.etcdEnvFile, prepared, tell)
      return
    }
    const running = { ...prepared, member: { ...member, etcdVersion: formatMinorVersion(version) } }
    const end = await run({ ...options, binary }, dataDir, running)
    if (signal.aborted) return

    const after = await readMemberFile(dataDir) ?? member
    const cause = findExitCause(end.lastLines)
    const aftermath = planRecovery(cause, after.phase)
    await tidyUp(dataDir, after, aftermath, tell)
    if (aftermath.phase === 'left') {
      tell({ kind: 'left', node: after.node })
      return
    }
    if (after.phase === 'joined') {
      untilMs = performance.now() + timeoutMs
      failures = 0
    }
    const distrust = cause === 'unanswered' ? await whyDistrusted(args, othersIn(args)) : undefined
    if (distrust !== undefined) throw new JoinError(`etcd cannot join: ${distrust}`)
    if (!aftermath.retry || performance.now() >= untilMs) {
      const mayBeItsData = cause === undefined && hasWal(findEtcdDataDir(dataDir))
      throw new EtcdExitError(end, mayBeItsData ? `. If this happens at every start: ${wayToJoinAnew(after)}` : '')
    }
    tell({ kind: 'retrying', message: describeExit(end) })
    const pauseMs = Math.min(LONGEST_PAUSE_MS, FIRST_PAUSE_MS * 2 ** failures)
    const isStopped = await pause(pauseMs, false, { signal }).catch(() => true)
    if (isStopped) return
  }
}

/**
 * Whether etcd has begun, and never taken part. The server may have given the member up since: then the etcd that
 * somebody else starts would wait for ever, and nobody would see why.
 */
async function isUnused (dataDir: string, { peerUrl, phase }: MemberFile): Promise<boolean> {
  // One that is running may be about to take part.
  return phase !== 'joined' && !await hasParticipated(findEtcdDataDir(dataDir)) && !await isListening(peerUrl)
}

/**
 * @param ranBefore the minor version that last ran on the data, if there is any
 * @throws Error when no etcd fits
 */
async function etcdFor (ranBefore: string | undefined): Promise<EtcdBinary> {
  const found = await findEtcd({ dataVersion: ranBefore })
  if (!found.ok) throw new Error(found.message)
  return found.etcd
}

/** Leaves the start of etcd to somebody else. */
async function handOver (
  etcdEnvFile: string, { member, args, isNewAddress }: Prepared, tell: Options['tell']
): Promise<void> {
  await writeEnvFile(etcdEnvFile, args)
  tell({ kind: 'prepared', node: member.node, etcdEnvFile })
  if (isNewAddress) tell({ kind: 'warning', message: wayToTell(member) })
}

/** Somebody else's etcd ends unseen. If its member was removed, it would do so at every start. */
async function wasRemoved (dataDir: string, { member, args }: Prepared): Promise<boolean> {
  const [etcdDir, memberId = ''] = [findEtcdDataDir(dataDir), member.memberId]
  if (await isMarkedRemoved(etcdDir, memberId)) return true
  return await isRemoved(member, args, await readOtherPeerUrls(etcdDir, memberId)) && !await isListening(member.peerUrl)
}

async function tidyUp (
  dataDir: string, member: MemberFile, { moveDataAside: isUseless, phase }: RecoveryPlan, tell: Options['tell']
): Promise<void> {
  if (isUseless) await clear(dataDir, tell)
  await writeMemberFile(dataDir, phase === 'intended' ? withoutMembership(member) : { ...member, phase })
}

/** @returns the member to run, and the initial cluster if a server was asked */
async function memberFor (
  next: Exclude<NextStep, { readonly kind: 'refuse' }>,
  options: WithBinary,
  candidate: Omit<Candidate, 'dataLost'>,
  untilMs: number
): Promise<readonly [member: MemberFile, initialCluster?: readonly string[]]> {
  switch (next.kind) {
    case 'start': {
      const member = await followAddress(options, next.member, findEtcdDataDir(candidate.dataDir))
      return [await followServer(options, member)]
    }
    case 'adopt': return [await takeOverData(options, candidate.dataDir)]
    case 'request':
      await clear(candidate.dataDir, options.tell)
      return getLetIn(options, { ...candidate, dataLost: next.dataLost }, untilMs)
  }
}

/** The server may have moved, or have another CA: a token that is given tells where certificates are renewed now. */
async function followServer ({ token }: Options, member: MemberFile): Promise<MemberFile> {
  const given = await token().catch(() => undefined) // None is needed.
  return given === undefined ? member : { ...member, server: { url: given.server, ca: given.ca } }
}

/**
 * Sets aside the member that `moveAside` names. A service may pass the same option at every start: the new member has
 * another ID, and is left alone.
 */
async function makeWay (options: Options, dataDir: string): Promise<void> {
  const member = await readMemberFile(dataDir)
  if (options.moveAside === undefined || options.moveAside !== moveAsideId(member)) return
  await options.token() // Throws without a token, before anything is touched.
  const isOurs = member === undefined || isHere(member.peerUrl, options.etcdFlags)
  if (member !== undefined && isOurs && await isListening(member.peerUrl)) {
    throw new UsageError(`--move-aside: a program listens at ${member.peerUrl}: stop that etcd first`)
  }
  await clear(dataDir, options.tell)
  // The data may be a copy, of a member that has lost nothing.
  if (!isOurs) await removeMemberFile(dataDir)
  if (member?.phase === 'left') await writeMemberFile(dataDir, withoutMembership(member))
}

/** A membership whose etcd never started would keep everybody else out. */
async function giveBackUnused (options: Options, dataDir: string): Promise<void> {
  const member = await readMemberFile(dataDir)
  if (member?.phase !== 'admitted' || member.memberId === undefined) return
  if (await giveBack(options, member)) await writeMemberFile(dataDir, withoutMembership(member))
}

async function forgetIntention (dataDir: string): Promise<void> {
  if ((await readMemberFile(dataDir))?.phase === 'intended') await removeMemberFile(dataDir)
}
