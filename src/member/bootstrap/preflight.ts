import type { Settings } from '../../config/settings.ts'
import { selectBinary } from '../etcd/binary.ts'
import { checkEtcdConfig } from '../etcd/check-config.ts'
import { buildMemberConfig } from '../etcd/config.ts'
import type { ExtraFlags } from '../etcd/config.ts'
import { selectSharedFlags } from '../state/cluster-cache.ts'
import type { MemberDir } from '../state/directory.ts'
import type { MemberFile } from '../state/member-file.ts'
import { BootstrapRefusedError, createIdentity } from './bootstrap.ts'
import type { BootstrapSpec } from './bootstrap.ts'
import { findFormerPeers, findRunningServer, gatherEvidence } from './evidence.ts'
import { describeRefusal, refusalCode } from './messages.ts'
import type { BootstrapRemedies } from './messages.ts'
import { readSeed } from './pki-dir.ts'
import type { ClusterSeed } from './pki-dir.ts'
import { decideBootstrap } from './rules.ts'
import type { HostEvidence } from './rules.ts'

export type FirstMember = Omit<BootstrapSpec, keyof ClusterSeed>

export interface BootstrapRequest extends BootstrapRemedies {
  /** The directory for the first member. */
  readonly memberDir: MemberDir
  readonly serverDir: string
  /** What the caller has found outside those directories. */
  readonly otherEvidence?: readonly HostEvidence[]
  readonly extraFlags: ExtraFlags
  readonly settings: Settings
  /** A directory with existing CAs, and perhaps pre-shared tokens. */
  readonly pkiDir: string | undefined
  /** Called only if the files allow a bootstrap, because the ports may otherwise be in use. */
  readonly chooseMember: (settings: Settings) => Promise<FirstMember>
  readonly signal: AbortSignal
}

/**
 * Checks that this host may bootstrap a cluster, and that its first member could start.
 * @returns the cluster to create, or undefined if `memberDir` already has one
 * @throws BootstrapRefusedError if there is evidence of another cluster
 * @throws MemberUsageError if etcd could not start
 */
export async function prepareBootstrap (request: BootstrapRequest): Promise<BootstrapSpec | undefined> {
  const { extraFlags, pkiDir, chooseMember, signal } = request
  if (!await shouldBootstrap(request, [])) return undefined
  const seed = await readSeed(pkiDir, request.settings)
  const spec = { ...await chooseMember(seed.settings), ...seed }
  const { memberDir, name, peerUrl, settings, pki, etcdBinary } = spec
  const member: MemberFile = { ...await createIdentity(name, peerUrl), phase: 'intended' }
  const sharedFlags = selectSharedFlags({ standalone: true }, settings)
  const initialCluster = [`${name}=${peerUrl}`]
  const config = buildMemberConfig({ memberDir, extraFlags }, member, undefined, { sharedFlags, initialCluster })
  await checkEtcdConfig((await selectBinary(etcdBinary)).path, config)
  // A CA that has just been generated cannot have a server.
  const externalUrl = pkiDir === undefined ? undefined : settings['external-url']
  const networkEvidence = await Promise.all([
    findFormerPeers(memberDir, config, signal),
    externalUrl === undefined ? [] : findRunningServer(externalUrl, pki.clusterCa.cert, signal)
  ])
  // This reads the files again, because a local joiner may have started in the meantime.
  return await shouldBootstrap(request, networkEvidence.flat()) ? spec : undefined
}

async function shouldBootstrap (request: BootstrapRequest, networkEvidence: readonly HostEvidence[]): Promise<boolean> {
  const { memberDir, serverDir, otherEvidence = [] } = request
  const evidence = [...await gatherEvidence(memberDir, serverDir), ...otherEvidence, ...networkEvidence]
  const decision = decideBootstrap({ memberDir: memberDir.path, evidence })
  if (decision.kind !== 'refuse') return decision.kind === 'bootstrap'
  throw new BootstrapRefusedError(refusalCode(decision), describeRefusal(decision, request))
}
