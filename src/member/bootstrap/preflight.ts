/** The checks that precede a bootstrap on a host. They change nothing. */
import { selectBinary } from '../etcd/binary.ts'
import { checkEtcdConfig } from '../etcd/check-config.ts'
import { buildMemberConfig } from '../etcd/config.ts'
import type { ExtraFlags } from '../etcd/config.ts'
import { selectSharedFlags } from '../state/cluster-cache.ts'
import type { MemberFile } from '../state/member-file.ts'
import { BootstrapRefusedError, createIdentity } from './bootstrap.ts'
import type { BootstrapSpec } from './bootstrap.ts'
import { findFormerPeers, gatherEvidence } from './evidence.ts'
import { describeRefusal, refusalCode } from './messages.ts'
import type { BootstrapRemedies } from './messages.ts'
import { decideBootstrap } from './rules.ts'
import type { HostEvidence } from './rules.ts'

export type FirstMember = Omit<BootstrapSpec, 'pki'>

export interface BootstrapRequest extends BootstrapRemedies {
  /** The directory for the first member. */
  readonly memberDir: string
  readonly serverDir: string
  /** What the caller has found outside those directories. */
  readonly otherEvidence?: readonly HostEvidence[]
  readonly extraFlags: ExtraFlags
  /** Called only if the files allow a bootstrap, because the ports may otherwise be in use. */
  readonly chooseMember: () => Promise<FirstMember>
  readonly signal: AbortSignal
}

/**
 * Checks that this host may bootstrap a cluster, and that its first member could start.
 * @returns the member to create, or undefined if `memberDir` already has one
 * @throws BootstrapRefusedError if there is evidence of another cluster
 * @throws MemberUsageError if etcd could not start
 */
export async function prepareBootstrap (request: BootstrapRequest): Promise<FirstMember | undefined> {
  const { extraFlags, chooseMember, signal } = request
  if (!await shouldBootstrap(request, [])) return undefined
  const first = await chooseMember()
  const { dataDir, name, peerUrl, settings, etcdBinary } = first
  const member: MemberFile = { ...await createIdentity(name, peerUrl), phase: 'intended' }
  const sharedFlags = selectSharedFlags({ standalone: true }, settings)
  const initialCluster = [`${name}=${peerUrl}`]
  const config = buildMemberConfig({ dataDir, extraFlags }, member, undefined, { sharedFlags, initialCluster })
  await checkEtcdConfig((await selectBinary(etcdBinary)).path, config)
  const formerPeers = await findFormerPeers(dataDir, config, signal)
  // This reads the files again, because a local joiner may have started in the meantime.
  return await shouldBootstrap(request, formerPeers) ? first : undefined
}

async function shouldBootstrap (request: BootstrapRequest, formerPeers: readonly HostEvidence[]): Promise<boolean> {
  const { memberDir, serverDir, otherEvidence = [] } = request
  const evidence = [...await gatherEvidence(memberDir, serverDir), ...otherEvidence, ...formerPeers]
  const decision = decideBootstrap({ memberDir, evidence })
  if (decision.kind !== 'refuse') return decision.kind === 'bootstrap'
  throw new BootstrapRefusedError(refusalCode(decision), describeRefusal(decision, request))
}
