/** Checks, before a restore has any effect, that the clusters that it would supersede have no quorum. */
import { UsageError } from '../../lib/errors.ts'
import { formatHosts, formatUrl, urlPort } from '../../lib/net.ts'
import { listenForFormerPeers } from '../../member/etcd/former-peers.ts'
import { listApiUrls } from '../../member/fencing/fence.ts'
import { readRestoreRecord } from '../../member/fencing/restore-record.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import type { ClusterPki } from '../../pki/trust/trust.ts'
import type { PlanContext } from '../plan/context.ts'
import { verifyStep } from '../plan/transaction.ts'
import type { Step } from '../plan/transaction.ts'
import { gatherFacts, requireProceed } from './facts.ts'
import type { RestoreSubject } from './facts.ts'
import type { Restore, RestoreRequest } from './request.ts'
import { compareSurvivors, describeSilence, listForeignIds, NO_ARBITER_FACTS } from './rules.ts'
import type { RestoreFacts } from './rules.ts'
import type { KnownCluster } from './survey.ts'

/** The permission to restore. */
export interface Clearance {
  readonly facts: RestoreFacts
  /** The question with which to confirm the plan, if that declares members lost. */
  readonly question?: string | undefined
  /** Repeat the check, because the prompt and the staging can take long enough for the old members to return. */
  readonly recheckSteps: readonly Step[]
}

/** Lists the clusters that the restore would supersede, with every address from which they could get the notice. */
export async function listKnownClusters (
  { request, source, local }: Restore, pki: ClusterPki, peerUrl: string, signal: AbortSignal
): Promise<KnownCluster[]> {
  const { clusterId, members, peerUrls, servers, cas: { ca = pki.etcdCa } } = source
  const known: KnownCluster[] = [{ clusterId, ca, memberLists: [members], peerUrls, servers }]
  // The cluster may have renewed or rotated its CA since, to the one that the operator provides.
  const mayHavePkiDirCa = request.pkiDir !== undefined && clusterId !== undefined && local?.clusterId !== clusterId
  if (mayHavePkiDirCa) known.push({ clusterId, ca: pki.etcdCa, memberLists: [members], peerUrls, servers })
  if (local === undefined) {
    // Members that joined after the backup may still expect this host, and would poll it for a notice.
    const addresses = await listenForFormerPeers(peerUrl, signal).catch(() => []) // The port may be behind NAT.
    const formerPeers = addresses.map(address => formatUrl('https', address, urlPort(peerUrl)))
    known.push({ clusterId: undefined, ca, peerUrls: formerPeers, servers: [] })
  } else if (local.member.phase !== 'left' || local.clusterId === clusterId) {
    known.push(local)
  } else {
    // A cluster that this host has left counts only if its notices show that it succeeded the source.
    known.push({ clusterId: undefined, ca, peerUrls: [], servers: listApiUrls(local) })
  }
  return known
}

/** A drill supersedes nothing, and never contacts the original cluster. */
export function clearDrill (request: RestoreRequest, { source, local }: RestoreSubject): Clearance {
  checkNamedIds(request, [])
  const unsurveyed = { clusters: [], unverifiedUrls: [], snapshotMembers: [], ownUrls: [], arbiter: NO_ARBITER_FACTS }
  return { facts: { ...unsurveyed, source, local, isSpare: true, rejoinRemedy: '' }, recheckSteps: [] }
}

/**
 * Surveys the clusters that the restore would supersede, and warns of whatever the operator has overridden.
 * @throws RefusedError if the restore may not proceed
 */
export async function checkOldClusters (
  request: RestoreRequest, known: readonly KnownCluster[], subject: RestoreSubject, { onEvent }: PlanContext
): Promise<Clearance> {
  const { isForced, namedIds, onSilence } = request
  onEvent({ kind: 'step', phase: 'preflight', message: 'check whether the old cluster is running' })
  const facts = await gatherFacts(known, subject)
  checkNamedIds(request, listForeignIds(facts))
  const consent = { isForced, namedIds, assumedLost: onSilence === 'refuse' ? [] : 'all' } as const
  const { overridden, silentUrls } = requireProceed(facts, consent)
  for (const blocker of overridden) onEvent({ kind: 'warning', ...blocker })
  if (silentUrls.length > 0) {
    onEvent({ kind: 'warning', code: 'MembersSilent', message: describeSilence(silentUrls, facts) })
  }

  const isPrompted = onSilence === 'prompt'
  // The answer covers only the members that the prompt names.
  const confirmedConsent = isPrompted ? { ...consent, assumedLost: silentUrls } : consent
  const recheck = verifyStep('check again that no other cluster has quorum', async () => {
    const localRevision = await readLocalRevision(facts, subject)
    const current = await gatherFacts(facts.clusters, subject)
    requireProceed({ ...current, localRevision, uncommittedEntries: 0n }, confirmedConsent)
  })
  return { facts, question: isPrompted ? formatQuestion(silentUrls, facts) : undefined, recheckSteps: [recheck] }
}

/** Rejects a named cluster that the restore would not fence, or for which --force suffices. */
export function checkNamedIds ({ namedIds }: RestoreRequest, foreignIds: readonly string[]): void {
  const unusedId = namedIds.find(clusterId => !foreignIds.includes(clusterId))
  if (unusedId === undefined) return
  const evidence = foreignIds.length === 0
    ? 'This restore can fence no cluster of which this host is not a member'
    : `It applies only to these clusters, of which this host is not a member: ${foreignIds.join(', ')}`
  throw new UsageError(`--replace-cluster ${unusedId} has no effect`, { evidence: [evidence], hint: 'Omit it' })
}

/** Returns the revision of the local data once that is staged, and its member has been stopped. */
async function readLocalRevision (preflight: RestoreFacts, { host }: RestoreSubject): Promise<bigint | undefined> {
  const { ownRevision: reported = 0n } = compareSurvivors(preflight)
  const record = await asMemberOwner(host.memberDir, async () => readRestoreRecord(host.memberDir.restoreStagingDir()))
  if (record === undefined) return undefined
  // etcdutl returns the revision of the last key, which is lower if a compaction has removed the last deletion.
  const staged = BigInt(record.revision)
  return staged > reported ? staged : reported
}

function formatQuestion (silentUrls: readonly string[], { source }: RestoreFacts): string | undefined {
  if (silentUrls.length === 0) return undefined
  const unlisted = source.format === 'local' ? '' : ', and any that joined after the backup,'
  return `Are the members on ${formatHosts(silentUrls)}${unlisted} down, and will they stay down?`
}
