/** The part of `install member --init` that creates the cluster, before the member's service is installed. */
import { hostname } from 'node:os'
import type { Settings } from '../../../config/settings.ts'
import { UsageError } from '../../../lib/errors.ts'
import { BootstrapRefusedError } from '../../../member/bootstrap/bootstrap.ts'
import type { BootstrapSpec } from '../../../member/bootstrap/bootstrap.ts'
import type { BootstrapRemedies } from '../../../member/bootstrap/messages.ts'
import { listIgnored, readTokensIfPresent } from '../../../member/bootstrap/pki-dir.ts'
import { prepareBootstrap } from '../../../member/bootstrap/preflight.ts'
import type { FirstMember } from '../../../member/bootstrap/preflight.ts'
import type { HostEvidence } from '../../../member/bootstrap/rules.ts'
import { readCasIfPresent, requireCasInstalled } from '../../../member/certificates/authorities.ts'
import type { ExtraFlags } from '../../../member/etcd/config.ts'
import { releasePreferredPorts } from '../../../member/etcd/free-port.ts'
import { chooseOwnAddress } from '../../../member/etcd/own-addresses.ts'
import { chooseFirstPeerUrl } from '../../../member/etcd/urls.ts'
import type { PlanContext } from '../../../member/plan/context.ts'
import { applyStep } from '../../../member/plan/transaction.ts'
import type { Step, Transaction } from '../../../member/plan/transaction.ts'
import type { MemberDir } from '../../../member/state/directory.ts'
import { asMemberOwner } from '../../../member/state/member-file.ts'
import { SYSTEMD_REMEDIES } from '../platform.ts'
import type { ExistingData } from '../preflight/data.ts'
import { isInstalled, SERVICES, TOKEN_FILE } from '../units.ts'
import { pinDirectory } from './data-dir.ts'
import type { EtcdBinaryPlan } from './etcd-binary.ts'
import { entryExists } from './files.ts'
import { restoreMemberDir, snapshotMemberDir } from './membership.ts'
import type { ProgramPlan } from './program.ts'
import { runAsServiceUser } from './subcommand.ts'

export interface InitRequest extends Pick<BootstrapRemedies, 'remediesFor'> {
  readonly settings: Settings
  /** A directory with existing CAs, and perhaps pre-shared tokens. */
  readonly pkiDir: string | undefined
}

interface BootstrapOptions extends InitRequest {
  readonly memberDir: MemberDir
  readonly name: string | undefined
  readonly peerUrl: string | undefined
  readonly extraFlags: ExtraFlags
  readonly existing: ExistingData
  readonly program: ProgramPlan
  readonly etcd: EtcdBinaryPlan
}

export interface BootstrapPlan {
  readonly step: Step
  /** Whether other hosts may join as soon as the server runs. */
  readonly hasTokens: boolean
}

/**
 * Plans to bootstrap a cluster. Returns undefined if this host already has a member, so that `--init` can be rerun.
 * @throws UsageError if there is evidence that this host belongs to an existing cluster
 */
export async function planBootstrap (
  options: BootstrapOptions, context: PlanContext
): Promise<BootstrapPlan | undefined> {
  return planStep(options, context).catch((cause: unknown) => {
    throw cause instanceof BootstrapRefusedError ? new UsageError(cause.parts, { code: cause.code, cause }) : cause
  })
}

async function planStep (options: BootstrapOptions, context: PlanContext): Promise<BootstrapPlan | undefined> {
  const { memberDir, extraFlags, pkiDir, etcd } = options
  const spec = await prepareBootstrap({
    memberDir,
    serverDir: SERVICES.server.dataDir,
    otherEvidence: await gatherServiceEvidence(options),
    remedies: SYSTEMD_REMEDIES,
    remediesFor: options.remediesFor,
    extraFlags,
    pkiDir,
    settings: options.settings,
    chooseMember: async settings => chooseMember({ ...options, settings }, context),
    signal: context.signal
  }).finally(releasePreferredPorts)
  if (spec === undefined) {
    await reportExistingMember(options, context)
    return undefined
  }

  const tokenIds = (spec.tokens ?? []).map(({ record }) => record.id)
  const hasTokens = tokenIds.length > 0
  if (hasTokens) context.onEvent({ kind: 'progress', message: `pre-shared tokens: ${tokenIds.join(', ')}` })
  const step = applyStep(`bootstrap a cluster with ${spec.name} as its first member`, async transaction => {
    await restoreOnRollback(memberDir, transaction)
    const input: BootstrapSpec = { ...spec, etcdBinary: etcd.path }
    await runAsServiceUser({ program: options.program.command, args: ['bootstrap'], input }, transaction)
  })
  return { step, hasTokens }
}

/** Lists the traces of a cluster that only a host with systemd can have. */
async function gatherServiceEvidence ({ memberDir, existing }: BootstrapOptions): Promise<HostEvidence[]> {
  const { packageDir } = existing
  const evidence: HostEvidence[] = []
  if (packageDir !== undefined) evidence.push({ kind: 'package-data', dir: memberDir.join(packageDir) })
  if (await isInstalled('member')) evidence.push({ kind: 'service-installed' })
  if (await entryExists(TOKEN_FILE)) evidence.push({ kind: 'service-token', path: TOKEN_FILE })
  return evidence
}

async function chooseMember (options: BootstrapOptions, { onEvent }: PlanContext): Promise<FirstMember> {
  const { memberDir, settings: { 'external-url': externalUrl }, etcd } = options
  const peerUrl = options.peerUrl ?? await chooseFirstPeerUrl(await chooseOwnAddress(externalUrl), memberDir)
  const message = `check that no existing cluster expects this host at ${peerUrl}`
  onEvent({ kind: 'step', phase: 'preflight', message })
  return { memberDir, name: options.name ?? hostname(), peerUrl, etcdBinary: etcd.sourcePath }
}

async function reportExistingMember (
  { memberDir, settings, pkiDir }: BootstrapOptions, { onEvent }: PlanContext
): Promise<void> {
  const offered = await readCasIfPresent(pkiDir)
  await asMemberOwner(memberDir, async () => requireCasInstalled(memberDir, offered))
  onEvent({ kind: 'progress', message: 'this host already has a member, so --init creates no cluster' })
  const tokens = await readTokensIfPresent(pkiDir)
  const warnings = await asMemberOwner(memberDir, async () => listIgnored(memberDir, settings, tokens))
  for (const message of warnings) onEvent({ kind: 'warning', code: 'OptionIgnored', message })
}

async function restoreOnRollback (memberDir: MemberDir, { onRollback }: Transaction): Promise<void> {
  const snapshot = await asMemberOwner(memberDir, async () => snapshotMemberDir(memberDir))
  const requireSameDirectory = await pinDirectory(memberDir.path)
  onRollback('discard the new cluster', async () => {
    await requireSameDirectory()
    await asMemberOwner(memberDir, async () => restoreMemberDir(memberDir, snapshot))
  })
}
