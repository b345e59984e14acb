/**
 * The part of `install member` that creates a cluster, with --init or --bootstrap-expect,
 * before the member's service is installed.
 */
import { hostname } from 'node:os'
import type { JoinToken } from '../../../api/tokens/join-token.ts'
import { BootstrapRefusedError } from '../../../cluster/bootstrap/bootstrap.ts'
import type { BootstrapSpec } from '../../../cluster/bootstrap/bootstrap.ts'
import { closeBallot, readBallot } from '../../../cluster/bootstrap/election/ballot-file.ts'
import { prepareGroupStart } from '../../../cluster/bootstrap/group.ts'
import type { GroupRequest } from '../../../cluster/bootstrap/group.ts'
import type { BootstrapRemedies } from '../../../cluster/bootstrap/messages.ts'
import { checkRepeatedBootstrap } from '../../../cluster/bootstrap/pki-dir.ts'
import { prepareBootstrap } from '../../../cluster/bootstrap/preflight.ts'
import type { BootstrapRequest, FirstMember, Founding } from '../../../cluster/bootstrap/preflight.ts'
import type { HostEvidence } from '../../../cluster/bootstrap/rules.ts'
import type { PlanContext } from '../../../cluster/plan/context.ts'
import { applyStep } from '../../../cluster/plan/transaction.ts'
import type { Step, Transaction } from '../../../cluster/plan/transaction.ts'
import type { ListenAddress } from '../../../config/parse.ts'
import type { Settings } from '../../../config/settings.ts'
import { UsageError } from '../../../lib/errors.ts'
import { formatLine } from '../../../lib/message.ts'
import type { ExtraFlags } from '../../../member/etcd/config.ts'
import { releasePreferredPorts } from '../../../member/etcd/free-port.ts'
import { chooseOwnAddress, describeOtherAddresses } from '../../../member/etcd/own-addresses.ts'
import { chooseFirstPeerUrl } from '../../../member/etcd/urls.ts'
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

const SERVER_DIR = SERVICES.server.dataDir
const DEFAULT_LISTEN: ListenAddress = { host: undefined, port: 9443 }

export interface InitRequest extends Pick<BootstrapRemedies, 'remediesFor'> {
  readonly settings: Settings
  /** A directory with existing CAs, and perhaps pre-shared tokens. */
  readonly pkiDir: string | undefined
  /** The value of --bootstrap-expect. Undefined with --init. */
  readonly expect: number | undefined
  readonly peers: BootstrapRequest['peers']
}

interface BootstrapOptions extends InitRequest {
  readonly memberDir: MemberDir
  readonly name: string | undefined
  readonly peerUrl: string | undefined
  readonly extraFlags: ExtraFlags
  readonly existing: ExistingData
  readonly program: ProgramPlan
  readonly etcd: EtcdBinaryPlan
  readonly token: JoinToken | undefined
  /** The address of the join API beside the member. Undefined if this host has a server for another etcd. */
  readonly listen: ListenAddress | undefined
  readonly isDryRun: boolean
}

export interface BootstrapPlan {
  /** Creates the cluster. Undefined if this host joins one, or already has its member. */
  readonly create?: Step
  /** Set if other hosts may join as soon as the server runs. It must precede the server's start. */
  readonly publish?: Step
  /** Frees the API's port, on which this host tells the others that it is the founder. */
  readonly release?: () => void
  /** Replaces the given token, if this host has found the cluster. */
  readonly token?: JoinToken
}

/**
 * Plans to bootstrap a cluster, unless this host already has a member, so that the command can be rerun. With
 * --bootstrap-expect, first waits until the cluster exists or this host is elected, and stores the host's ballot.
 * @throws UsageError if there is evidence that a host with --init belongs to an existing cluster
 */
export async function planBootstrap (options: BootstrapOptions, context: PlanContext): Promise<BootstrapPlan> {
  const { memberDir, extraFlags, pkiDir, settings, peers, isDryRun, remediesFor, expect, token } = options
  const request: BootstrapRequest = {
    memberDir, extraFlags, pkiDir, settings, peers, isDryRun, remediesFor,
    serverDir: SERVER_DIR,
    listen: options.listen ?? DEFAULT_LISTEN,
    otherEvidence: await gatherServiceEvidence(options),
    remedies: SYSTEMD_REMEDIES,
    chooseMember: async settings => chooseMember({ ...options, settings }, context),
    signal: context.signal
  }
  const identity = { name: options.name, hasOwnAddress: options.peerUrl !== undefined }
  const plan = expect === undefined || token === undefined
    ? planInit(request, options, context)
    : planGroupStart({ ...request, ...identity, expect, readToken: async () => token }, options, context)
  return plan.finally(releasePreferredPorts).catch((cause: unknown) => {
    throw cause instanceof BootstrapRefusedError ? new UsageError(cause.parts, { code: cause.code, cause }) : cause
  })
}

async function planInit (
  request: BootstrapRequest, options: BootstrapOptions, context: PlanContext
): Promise<BootstrapPlan> {
  const founding = await prepareBootstrap(request)
  if (founding !== undefined) return planFounding(founding, options, context)
  const warnings = await checkRepeatedBootstrap(options.memberDir, options.settings, options.pkiDir)
  context.onEvent({ kind: 'progress', message: 'this host already has a member, so --init creates no cluster' })
  for (const message of warnings) context.onEvent({ kind: 'warning', code: 'OptionIgnored', message })
  return {}
}

async function planGroupStart (
  request: Omit<GroupRequest, 'onWait'>, options: BootstrapOptions, context: PlanContext
): Promise<BootstrapPlan> {
  const report = (message: string): void => { context.onEvent({ kind: 'progress', message }) }
  const start = await prepareGroupStart({ ...request, onWait: (_reason, message) => { report(formatLine(message)) } })
  if (start.kind === 'found') return planFounding(start, options, context)
  if (start.kind === 'join') return { token: start.token }
  report('this host has a member or its traces, so it creates no cluster')
  // A founder may have been interrupted before its server first started.
  const ballot = await readBallot(SERVER_DIR)
  return ballot === undefined || ballot.role === 'joiner' ? {} : { publish: publishStep() }
}

function planFounding ({ spec, close }: Founding, options: BootstrapOptions, { onEvent }: PlanContext): BootstrapPlan {
  const create = applyStep(`bootstrap a cluster with ${spec.name} as its first member`, async transaction => {
    await restoreOnRollback(options.memberDir, transaction)
    const input: BootstrapSpec = { ...spec, etcdBinary: options.etcd.path }
    await runAsServiceUser({ program: options.program.command, args: ['bootstrap'], input }, transaction)
  })
  const tokenIds = (spec.tokens ?? []).map(({ record }) => record.id)
  if (tokenIds.length === 0) return { create, release: close }
  onEvent({ kind: 'progress', message: `pre-shared tokens: ${tokenIds.join(', ')}` })
  return { create, publish: publishStep(), release: close }
}

/** Hosts with a pre-shared token join as soon as the server runs, and a rollback would then take their quorum. */
function publishStep (): Step {
  return applyStep('keep the new cluster from now on', async ({ checkpoint }) => {
    checkpoint('The new cluster was kept, because other hosts may have joined it. Rerun this command to finish')
    await closeBallot(SERVER_DIR)
  })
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
  const choice = options.peerUrl === undefined ? describeOtherAddresses(peerUrl, SYSTEMD_REMEDIES) : undefined
  if (choice !== undefined) onEvent({ kind: 'progress', message: choice })
  const message = `check that no existing cluster expects this host at ${peerUrl}`
  onEvent({ kind: 'step', phase: 'preflight', message })
  return { memberDir, name: options.name ?? hostname(), peerUrl, etcdBinary: etcd.sourcePath }
}

async function restoreOnRollback (memberDir: MemberDir, { onRollback }: Transaction): Promise<void> {
  const snapshot = await asMemberOwner(memberDir, async () => snapshotMemberDir(memberDir))
  const requireSameDirectory = await pinDirectory(memberDir.path)
  onRollback('discard the new cluster', async () => {
    await requireSameDirectory()
    await asMemberOwner(memberDir, async () => restoreMemberDir(memberDir, snapshot))
  })
}
