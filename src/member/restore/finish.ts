/** The idempotent steps that follow the commit of a restore. They end with one cluster: this one, or another. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { FenceNotice } from '../../api/schemas.ts'
import { errorMessage, LockkeeperError, RefusedError } from '../../lib/errors.ts'
import { urlHost } from '../../lib/net.ts'
import { backUpNow } from '../backup/schedule.ts'
import { JoinError } from '../errors.ts'
import { fenceMember, saveRecords } from '../fencing/files.ts'
import { describeNotice } from '../fencing/messages.ts'
import { signNotice, UNKNOWN_CLUSTER_ID } from '../fencing/notice.ts'
import { listFencedHosts, orderStop, sendNotice, supersede } from '../fencing/orders.ts'
import type { Successor } from '../fencing/orders.ts'
import { readRestoreRecord, removeRestoreRecord } from '../fencing/restore-record.ts'
import type { RestoreRecord } from '../fencing/restore-record.ts'
import type { PlanContext } from '../plan/context.ts'
import type { Plan } from '../plan/plan.ts'
import { applyStep, deferredStep, verifyStep } from '../plan/transaction.ts'
import type { Step, Transaction } from '../plan/transaction.ts'
import { asMemberOwner } from '../state/member-file.ts'
import { completeRestore } from './commit.ts'
import type { RestoreClaim, RestoreHost } from './host.ts'
import { decideFinish, findRivals } from './rules.ts'
import type { Rival, Survey } from './rules.ts'
import { readLocalCluster } from './source.ts'
import type { LocalCluster } from './source.ts'
import { findUnverifiedMembers, selectOwnUrls, surveyClusters } from './survey.ts'
import type { KnownCluster } from './survey.ts'

export const RERUN_HINT = 'The data was restored, which cannot be rolled back. Run the same command again to finish'

const POLL_INTERVAL_MS = 1_000

export interface FinishOptions {
  readonly dataDir: string
  readonly host: RestoreHost
  readonly isDrill: boolean
  readonly isForced: boolean
  readonly hasNewCa: boolean
  readonly isResumed: boolean
  /** The clusters that the restore supersedes. */
  readonly known: readonly KnownCluster[]
  /** The members that a plain snapshot lists. */
  readonly snapshotPeerUrls: readonly string[]
}

/** The restored member, once its files are in place. */
interface Restored {
  readonly record: RestoreRecord
  readonly local: LocalCluster
  readonly successor: Successor
  /** In a pod, the time of the notices in the claim, in milliseconds since the epoch. */
  readonly claimedAtMs?: number
}

/** Plans the steps after the commit. Reachable old members are stopped before the new member serves. */
export function planFinish (options: FinishOptions): Plan {
  const { dataDir, host, isDrill } = options
  const { claim } = host
  let restored: Restored
  let installed: Plan
  const steps: Step[] = [applyStep('move the restored data into place', async transaction => {
    transaction.checkpoint(RERUN_HINT)
    restored = await asMemberOwner(dataDir, async () => moveIntoPlace(dataDir, transaction))
  })]
  if (claim !== undefined) {
    steps.push(applyStep('record the new cluster in the claim', async ({ checkpoint, signal }) => {
      restored = { ...restored, claimedAtMs: await takeClaim(claim, restored, signal) }
      checkpoint('This pod starts the restored member by itself; do not repeat the restore')
    }))
  } else if (options.isResumed && !isDrill && !options.isForced) {
    // Since the interruption, the old cluster may have recovered, or another restore may have replaced it.
    steps.push(verifyStep('check again that no other cluster has quorum', async transaction => {
      const [rival] = findRivals(await surveyOthers(options, restored), restored.record.clusterId, false)
      if (rival !== undefined) await yieldTo(rival, host, restored, transaction)
    }))
  }
  if (!isDrill) {
    steps.push(applyStep('fence the old members', async ({ onEvent }) => {
      for (const address of await fenceOldMembers(options, restored)) {
        onEvent({ kind: 'progress', message: `fenced the member at ${address}` })
      }
    }))
  }
  steps.push(deferredStep('start the restored member', async () => {
    installed = await host.planStart(restored.record)
    return installed.steps
  }))
  if (isDrill) {
    steps.push(verifyStep('finish the drill', async transaction => {
      transaction.checkpoint(RERUN_HINT)
      await markFinished(dataDir, transaction)
    }))
  } else {
    steps.push(verifyStep('confirm that no other cluster has quorum', async transaction => {
      transaction.checkpoint(RERUN_HINT)
      await ensureSoleCluster(options, restored, transaction)
      await markFinished(dataDir, transaction)
    }))
    steps.push(applyStep('back up the restored cluster', async context => backUp(dataDir, context)))
  }
  const nextSteps = isDrill ? `To end the drill, run ${host.endDrillCommand}.` : host.addNodesHint
  return {
    steps,
    summarize: async () => `Restored revision ${restored.record.revision}. ${await installed.summarize()} ${nextSteps}`
  }
}

async function moveIntoPlace (dataDir: string, { onEvent }: PlanContext): Promise<Restored> {
  for (const path of await completeRestore(dataDir)) onEvent({ kind: 'progress', message: `kept ${path}` })
  const record = await readRestoreRecord(dataDir)
  const local = await readLocalCluster(dataDir)
  if (record !== undefined && local?.ca.key !== undefined) {
    const successor = { clusterId: record.clusterId, peerUrl: local.member.peerUrl, caKey: local.ca.key }
    return { record, local, successor }
  }
  throw new JoinError('RestoreIncomplete', `the restored files are missing from ${dataDir}`)
}

async function markFinished (dataDir: string, { checkpoint }: Transaction): Promise<void> {
  await asMemberOwner(dataDir, async () => removeRestoreRecord(dataDir))
  checkpoint('The restored cluster is running; do not repeat the restore')
}

/** Retries until the outcome is known, because the claim decides whether this restore has happened. */
async function takeClaim (claim: RestoreClaim, { record, successor }: Restored, signal: AbortSignal): Promise<number> {
  const issue = (atMs: number): FenceNotice[] => record.targets.map(target => supersede(target, successor, atMs).notice)
  for (;;) {
    const claimedAtMs = await claim.take(record, issue)
    if (claimedAtMs !== undefined) return claimedAtMs
    await sleep(POLL_INTERVAL_MS)
    signal.throwIfAborted()
  }
}

/** Contacts the old members' servers once, and returns the hosts that confirmed that their member is stopped. */
async function fenceOldMembers ({ dataDir, isForced }: FinishOptions, restored: Restored): Promise<string[]> {
  const { record, local, successor, claimedAtMs } = restored
  // A cluster that is stopped by force has served since the data was staged, which would refute that notice.
  const atMs = claimedAtMs ?? (isForced ? Date.now() : record.issuedAtMs)
  const isOrder = isForced || claimedAtMs !== undefined
  const fences = record.targets.map(target => ({ target, signed: supersede(target, successor, atMs) }))
  await asMemberOwner(dataDir, async () => saveRecords(dataDir, local.member, fences.map(({ signed }) => signed)))
  const deliveries = await Promise.all(fences.map(async ({ target, signed: { notice } }) => {
    return isOrder ? orderStop(target, notice) : sendNotice(target, notice)
  }))
  return listFencedHosts(deliveries.flat())
}

async function surveyOthers ({ known, snapshotPeerUrls }: FinishOptions, { local }: Restored): Promise<Survey> {
  // Another restore of the same data is probably on the host of an old member, and may have the same CA as this one.
  const peerUrls = [...snapshotPeerUrls, ...known.flatMap(cluster => cluster.peerUrls)]
  const clusters = await surveyClusters([...known, { clusterId: undefined, ca: local.ca, peerUrls, servers: [] }])
  const unverifiedUrls = await findUnverifiedMembers(await omitOwnUrls(snapshotPeerUrls, local), clusters)
  return { clusters: clusters.filter(({ clusterId }) => clusterId !== local.clusterId), unverifiedUrls }
}

async function omitOwnUrls (urls: readonly string[], { member }: LocalCluster): Promise<string[]> {
  const ownUrls = await selectOwnUrls(urls, member.peerUrl)
  return urls.filter(url => !ownUrls.includes(url))
}

/**
 * Waits for the other clusters to stop, or stops this one. Every restore is running before it gets here, so of two that
 * can reach each other, at least one sees the other.
 * @throws RefusedError if this member was stopped
 */
async function ensureSoleCluster (options: FinishOptions, restored: Restored, transaction: Transaction): Promise<void> {
  const { dataDir, host, isForced, hasNewCa } = options
  const { record: { clusterId, targets }, local } = restored
  const facts = {
    ownPeerUrl: local.member.peerUrl,
    fencedIds: targets.map(target => target.clusterId),
    isForced,
    hasNewCa,
    hasClaim: host.claim !== undefined
  }
  const checkNotFenced = async (): Promise<void> => {
    const notice = (await asMemberOwner(dataDir, async () => readLocalCluster(dataDir)))?.notice
    if (notice !== undefined) throw lost(describeNotice(notice), host, transaction)
  }
  const startedAtMs = performance.now()
  for (;;) {
    // A cluster that has lost must not stop another.
    await checkNotFenced()
    // Delivery is idempotent, and a host may have returned since the previous attempt.
    const fencedHosts = await fenceOldMembers(options, restored)
    const survey = await surveyOthers(options, restored)
    await checkNotFenced()
    const waitedMs = transaction.signal.aborted ? Infinity : performance.now() - startedAtMs
    const decision = decideFinish({ ...facts, rivals: findRivals(survey, clusterId, isForced), waitedMs })
    switch (decision.kind) {
      case 'finish':
        return warnOfUnfenced(options, survey, local, fencedHosts, transaction)
      case 'yield':
        return yieldTo(decision.rival, host, restored, transaction)
      case 'report':
        await warnOfUnfenced(options, survey, local, fencedHosts, transaction)
        await markFinished(dataDir, transaction)
        throw new LockkeeperError(`${describeRival(decision.rival)}, so there are two clusters, and each may get ` +
          'writes that the other lacks. Stop etcd on its remaining members', { code: 'SplitBrain' })
      case 'wait':
        await sleep(POLL_INTERVAL_MS)
    }
  }
}

/** Fences the restored member, so that it also stays stopped after a reboot. */
async function yieldTo (
  rival: Rival, host: RestoreHost, { local, successor }: Restored, transaction: Transaction
): Promise<never> {
  const { dataDir } = host
  const supersededBy = rival.clusterId ?? UNKNOWN_CLUSTER_ID
  const statement = { clusterId: local.clusterId, supersededBy, peerUrl: rival.url, issuedAt: new Date().toISOString() }
  const notice = signNotice(statement, successor.caKey)
  await asMemberOwner(dataDir, async () => {
    await fenceMember(dataDir, local.member, { notice, cause: 'command' })
    await removeRestoreRecord(dataDir)
  })
  throw lost(`${describeRival(rival)}, and may have newer data`, host, transaction)
}

function describeRival ({ clusterId, url }: Rival): string {
  return `${clusterId === undefined ? 'another cluster' : `cluster ${clusterId}`} is serving at ${url}`
}

function lost (reason: string, { yieldHint }: RestoreHost, { checkpoint }: Transaction): RefusedError {
  checkpoint(`The restored member was stopped, to prevent a split brain. ${yieldHint}`)
  return new RefusedError(reason, { code: 'ClusterHasQuorum' })
}

async function warnOfUnfenced (
  { known, snapshotPeerUrls, host: { peerDomain } }: FinishOptions,
  { clusters }: Survey,
  local: LocalCluster,
  fencedHosts: readonly string[],
  { onEvent }: PlanContext
): Promise<void> {
  const superseded = clusters.filter(({ clusterId }) => known.some(cluster => cluster.clusterId === clusterId))
  const fenceable = superseded.filter(({ ca }) => ca.key !== undefined).flatMap(({ peerUrls }) => peerUrls)
  const others = [...superseded.flatMap(({ peerUrls }) => peerUrls), ...snapshotPeerUrls]
    .filter(url => !fenceable.includes(url))
  const isFenced = (host: string): boolean =>
    fencedHosts.includes(host) || (peerDomain !== undefined && host.endsWith(`.${peerDomain}`))
  const warn = async (peerUrls: readonly string[], outlook: string): Promise<void> => {
    const hosts = new Set((await omitOwnUrls(peerUrls, local)).map(urlHost).filter(host => !isFenced(host)))
    const message = `the old members on these hosts are not fenced: ${[...hosts].join(', ')}. ${outlook}`
    if (hosts.size > 0) onEvent({ kind: 'warning', code: 'MembersNotFenced', message })
  }
  await warn(fenceable, 'Keep etcd stopped there until they rejoin. Those that run a server stop when they can ' +
  'reach the new cluster, unless a majority of them serves first. That would be a split brain')
  await warn(others, 'They cannot be fenced without their cluster\'s ID and CA key. Keep them from starting')
}

/** The earlier backups name the old cluster, so restoring one of those would not reliably fence this one. */
async function backUp (dataDir: string, { signal, onEvent }: PlanContext): Promise<void> {
  await import('../backup/create.ts') // The service's user may not be allowed to load this module.
  await asMemberOwner(dataDir, async () => backUpNow(dataDir, signal)).then(
    path => { onEvent({ kind: 'progress', message: `saved ${path ?? 'a backup'}; copy it to another host` }) },
    (error: unknown) => { onEvent({ kind: 'warning', code: 'BackupFailed', message: errorMessage(error) }) }
  )
}
