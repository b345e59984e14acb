/**
 * Runs the joiner's phases up to the start of etcd, for `lockkeeper/client`. A new member needs no etcd client, so the
 * phases that use one are loaded on demand.
 */
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import * as durable from '../../lib/durable.ts'
import { RefusedError } from '../../lib/errors.ts'
import { ensureCertificates } from '../../member/certificates/renewal.ts'
import { checkServiceEnvironment, renderArgs } from '../../member/etcd/config.ts'
import type { JoinContext, Membership } from '../../member/join/context.ts'
import { configureMember } from '../../member/join/phases/configure.ts'
import { prepareMemberDir } from '../../member/join/phases/inspect.ts'
import type { LocalState } from '../../member/join/phases/inspect.ts'
import { awaitPreflight } from '../../member/join/phases/preflight.ts'
import { requestMembership } from '../../member/join/phases/request-membership.ts'
import { discardIntent, rollBackIfNeverStarted } from '../../member/join/rollback.ts'
import type { PreparedMember } from '../../member/join/runners/runner.ts'
import { lockMemberDir, moveEtcdDataAside, removeMemberLeftovers } from '../../member/state/directory.ts'
import type { LibraryOptions } from './options.ts'
import { createLibraryRunner, libraryPlatform } from './platform.ts'
import { watchPromotion } from './promotion.ts'
import { keepRenewing } from './renewal.ts'

export interface LibraryMember {
  readonly memberId: string
  readonly clusterId: string
  readonly clientUrl: string
  readonly etcdBinary: string
  readonly etcdArgs: readonly string[]
  readonly waitUntilVoter: () => Promise<void>
}

/**
 * Joins the cluster or resumes the existing member, and returns what its etcd needs to start.
 * @throws LockkeeperError, as `joinCluster` does
 */
export async function prepareMember (options: LibraryOptions): Promise<LibraryMember> {
  const { name, signal, timeoutMs } = options
  signal.throwIfAborted()
  checkServiceEnvironment()
  const { memberDir, release } = await lockMemberDir(options)
  const platform = libraryPlatform(memberDir)
  const runner = createLibraryRunner(memberDir)
  const context: JoinContext = { ...options, memberDir, defaultName: name, isNamed: true, platform, runner }
  try {
    const prepared = await runPhases(context, performance.now() + timeoutMs)
    const waitUntilVoter = watchPromotion(context, prepared, timeoutMs)
    // This waits for the rollback, and rejects.
    if (signal.aborted) await waitUntilVoter()
    const { member: { memberId, clusterId, clientUrl }, config, binary } = prepared
    keepRenewing(context)
    const command = { etcdBinary: binary.path, etcdArgs: renderArgs(config) }
    return { memberId, clusterId, clientUrl: config.advertiseClientUrls[0] ?? clientUrl, ...command, waitUntilVoter }
  } catch (error) {
    // A failure here must not mask the original error. The next call recovers from an outdated state file.
    await (error instanceof RefusedError ? discardIntent(memberDir) : rollBackIfNeverStarted(context))
      .catch(() => undefined)
    throw error
  } finally {
    release()
    // This succeeds only if the join has left the directory empty.
    await durable.rmdir(memberDir.path).catch(() => undefined)
  }
}

async function runPhases (context: JoinContext, deadlineMs: number): Promise<PreparedMember> {
  await removeMemberLeftovers(context.memberDir)
  const local = await prepareMemberDir(context)
  const membership = await obtainMembership(context, local, deadlineMs)
  const tls = await ensureCertificates(context, membership.member)
  return configureMember(context, membership, tls, local.binary)
}

async function obtainMembership (context: JoinContext, local: LocalState, deadlineMs: number): Promise<Membership> {
  if (local.kind === 'request') {
    await moveEtcdDataAside(context) // A failed start can leave a database without a WAL.
    return requestMembership(context, await awaitPreflight(context, local, deadlineMs), deadlineMs)
  }
  // Only the sync of `lockkeeper join` could tell the cluster of a move.
  const unmoved = { ...context, peerUrl: undefined }
  const member = local.kind === 'start'
    ? await (await import('../../member/join/phases/resume.ts')).resumeMember(unmoved, local.member)
    : await (await import('../../member/join/phases/adopt.ts')).adoptMember(unmoved, local.binary)
  if (normalizePeerUrl(context.peerUrl ?? member.peerUrl) !== normalizePeerUrl(member.peerUrl)) {
    const message = `ignoring --peer-url: this member is registered at ${member.peerUrl}. ` +
      `To move it, ${context.platform.remedies.move}`
    context.onEvent({ kind: 'warning', code: 'OptionIgnored', message })
  }
  return { member }
}
