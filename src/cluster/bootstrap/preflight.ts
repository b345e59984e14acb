import type { ListenAddress, PeerName } from '../../config/parse.ts'
import type { Settings } from '../../config/settings.ts'
import { UsageError } from '../../lib/errors.ts'
import { selectBinary } from '../../member/etcd/binary.ts'
import { checkEtcdConfig } from '../../member/etcd/check-config.ts'
import { buildMemberConfig } from '../../member/etcd/config.ts'
import type { ExtraFlags } from '../../member/etcd/config.ts'
import { selectSharedFlags } from '../../member/state/cluster-cache.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import type { MemberFile } from '../../member/state/member-file.ts'
import { BootstrapRefusedError, createIdentity, requireOpenWindow } from './bootstrap.ts'
import type { BootstrapSpec } from './bootstrap.ts'
import { contest } from './contest.ts'
import type { Candidate, ContestResult } from './contest.ts'
import { keepInMemory } from './election/ballot-file.ts'
import { formatHost } from './election/messages.ts'
import { decideInit } from './election/rules.ts'
import type { Sighting } from './election/rules.ts'
import { listPeerUrls } from './election/survey.ts'
import { gatherEvidence } from './evidence.ts'
import { describeRefusal, refusalCode } from './messages.ts'
import type { BootstrapRemedies } from './messages.ts'
import { readSeed } from './pki-dir.ts'
import type { ClusterSeed } from './pki-dir.ts'
import { decideBootstrap } from './rules.ts'
import type { BootstrapDecision, HostEvidence } from './rules.ts'
import { tryCas } from './trial.ts'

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
  /** The address of the join API, at which other hosts look for this one. */
  readonly listen: ListenAddress
  readonly peers?: readonly PeerName[] | undefined
  /** Keeps the host from storing anything, and from showing itself to the others. */
  readonly isDryRun?: boolean
  /** Called only if the files allow a bootstrap, because the ports may otherwise be in use. */
  readonly chooseMember: (settings: Settings) => Promise<FirstMember>
  readonly signal: AbortSignal
}

/** A cluster that this host may create. */
export interface Founding extends Pick<ContestResult, 'close'> {
  readonly spec: BootstrapSpec
}

/**
 * Checks that this host may bootstrap a cluster, and that its first member could start. Of hosts that do so at the same
 * time with the same CA, and that see each other, only one passes.
 * @returns undefined if `memberDir` already has a cluster
 * @throws BootstrapRefusedError if there is evidence of another cluster
 * @throws UsageError if the pre-shared directory's deadline has passed, or etcd could not start
 */
export async function prepareBootstrap (request: BootstrapRequest): Promise<Founding | undefined> {
  const { pkiDir, listen, peers = [], isDryRun, signal } = request
  if (peers.length > 0 && pkiDir === undefined) throw new UsageError('--peers requires --pki-dir')
  if (!await shouldBootstrap(request, [])) return undefined
  const candidate = await checkCandidate(request)
  const { spec } = candidate
  // A CA that has just been generated can have neither a server nor another founder.
  const externalUrl = pkiDir === undefined ? undefined : spec.settings['external-url']
  const urls = [...externalUrl === undefined ? [] : [externalUrl], ...listPeerUrls(peers, listen.port)]
  const { step, evidence, close } = await contest(candidate, {
    urls,
    listen: urls.length === 0 || isDryRun === true ? undefined : listen,
    expect: 1,
    window: spec.window ?? { opensAtMs: 0, closesAtMs: Infinity },
    ballots: keepInMemory(),
    decide (facts) {
      requireOpenWindow(spec, facts.nowMs)
      // No host can promise one that it does not see.
      return decideInit(isDryRun === true ? { ...facts, sightings: facts.sightings.filter(isNotCandidate) } : facts)
    },
    signal
  })
  const rivals = step.kind === 'yield' ? [{ kind: 'other-founder', host: formatHost(step.rival) } as const] : []
  let founding: Founding | undefined
  try {
    // This reads the files again, because a local joiner may have started in the meantime.
    if (await shouldBootstrap(request, [...evidence, ...rivals])) founding = { spec, close }
    return founding
  } finally {
    if (founding === undefined) close()
  }
}

function isNotCandidate (sighting: Sighting): boolean {
  return sighting.kind !== 'host' || sighting.statement.role === 'founder'
}

/**
 * Reads the CAs and the settings of a new cluster, and checks that its first member could start here.
 * @throws UsageError or PkiError otherwise
 */
export async function checkCandidate (request: BootstrapRequest): Promise<Candidate> {
  const { extraFlags, pkiDir, chooseMember, signal } = request
  const seed = await readSeed(pkiDir, request.settings)
  requireOpenWindow(seed)
  const spec = { ...await chooseMember(seed.settings), ...seed }
  const { memberDir, name, peerUrl, settings, pki, etcdBinary } = spec
  const member: MemberFile = { ...await createIdentity(name, peerUrl), phase: 'intended' }
  const sharedFlags = selectSharedFlags({ standalone: true }, settings)
  const initialCluster = [`${name}=${peerUrl}`]
  const config = buildMemberConfig({ memberDir, extraFlags }, member, undefined, { sharedFlags, initialCluster })
  await checkEtcdConfig((await selectBinary(etcdBinary)).path, config)
  if (pkiDir !== undefined) await tryCas([pki.etcdCa, pki.clusterCa], etcdBinary, signal)
  return { spec, config }
}

/** Decides from this host's files, and from any other evidence, whether it may bootstrap. */
export async function inspectHost (
  { memberDir, serverDir, otherEvidence = [] }: BootstrapRequest, networkEvidence: readonly HostEvidence[] = []
): Promise<BootstrapDecision<HostEvidence>> {
  const evidence = [...await gatherEvidence(memberDir, serverDir), ...otherEvidence, ...networkEvidence]
  return decideBootstrap({ memberDir: memberDir.path, evidence })
}

async function shouldBootstrap (request: BootstrapRequest, networkEvidence: readonly HostEvidence[]): Promise<boolean> {
  const decision = await inspectHost(request, networkEvidence)
  if (decision.kind !== 'refuse') return decision.kind === 'bootstrap'
  throw new BootstrapRefusedError(refusalCode(decision), describeRefusal(decision, request))
}
