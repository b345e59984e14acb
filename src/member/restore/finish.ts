/** The idempotent steps that follow the commit of a restore. They end with one cluster: this one, or another. */
import { setTimeout as sleep } from 'node:timers/promises'
import { resolveHost } from '../../lib/dns.ts'
import { errorMessage, RefusedError } from '../../lib/errors.ts'
import { isLocalAddress, urlHost } from '../../lib/net.ts'
import { backUpNow } from '../backup/schedule.ts'
import { JoinError } from '../errors.ts'
import { deliverFenceNotice } from '../fencing/client.ts'
import { describeFence, listApiUrls, receiveNotice } from '../fencing/fence.ts'
import { signNotice, UNKNOWN_CLUSTER_ID } from '../fencing/notice.ts'
import type { FenceRecord } from '../fencing/records.ts'
import { NO_HISTORY } from '../fencing/rules.ts'
import type { InstallContext } from '../install/context.ts'
import type { Plan } from '../install/plan.ts'
import { applyStep, deferredStep, verifyStep } from '../install/transaction.ts'
import type { Step, Transaction } from '../install/transaction.ts'
import { asMemberOwner } from '../state/member-file.ts'
import { completeRestore, readRestoreRecord, removeRestoreRecord } from './commit.ts'
import type { RestoreRecord } from './commit.ts'
import type { RestoreHost } from './host.ts'
import { chooseWaitMs, findRivals, mustYield } from './rules.ts'
import type { Rival, Survey } from './rules.ts'
import { readLocalCluster } from './source.ts'
import type { LocalCluster } from './source.ts'
import { findUnverifiedMembers, surveyClusters } from './survey.ts'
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
}

/** Plans the steps after the commit. Reachable old members are stopped before the new member serves. */
export function planFinish (options: FinishOptions): Plan {
  const { dataDir, host, isDrill } = options
  let restored: Restored
  let installed: Plan
  const steps: Step[] = [applyStep('move the restored data into place', async transaction => {
    transaction.checkpoint(RERUN_HINT)
    restored = await asMemberOwner(dataDir, async () => moveIntoPlace(dataDir, transaction))
  })]
  // Since the interruption, the old cluster may have recovered, or another restore may have replaced it.
  if (options.isResumed && !isDrill) {
    steps.push(verifyStep('check again that no other cluster has quorum', async transaction => {
      const rival = await findRivalOnResume(options, restored)
      if (rival !== undefined) await yieldTo(rival, host, restored, transaction)
    }))
  }
  if (!isDrill) {
    steps.push(applyStep('fence the old members', async ({ onEvent }) => {
      for (const address of await deliverFences(restored.record.fences)) {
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

async function moveIntoPlace (dataDir: string, { onEvent }: InstallContext): Promise<Restored> {
  for (const path of await completeRestore(dataDir)) onEvent({ kind: 'progress', message: `kept ${path}` })
  const [record, local] = [await readRestoreRecord(dataDir), await readLocalCluster(dataDir)]
  if (record !== undefined && local !== undefined) return { record, local }
  throw new JoinError('RestoreIncomplete', `the restored files are missing from ${dataDir}`)
}

async function markFinished (dataDir: string, { checkpoint }: Transaction): Promise<void> {
  await asMemberOwner(dataDir, async () => removeRestoreRecord(dataDir))
  checkpoint('The restored cluster is running; do not repeat the restore')
}

/** Sends each notice to the old members' servers once, and returns the hosts that confirmed. */
async function deliverFences (fences: readonly FenceRecord[]): Promise<ReadonlySet<string>> {
  const fencedHosts = new Set<string>()
  await Promise.all(fences.flatMap(record => listApiUrls(record).map(async url => {
    if (await deliverFenceNotice(url, record.notice) === 'fenced') fencedHosts.add(urlHost(url))
  })))
  return fencedHosts
}

async function surveyOthers ({ known, snapshotPeerUrls }: FinishOptions, { local }: Restored): Promise<Survey> {
  // Another restore of the same data is probably on the host of an old member, and may have the same CA as this one.
  const peerUrls = [...snapshotPeerUrls, ...known.flatMap(cluster => cluster.peerUrls)]
  const clusters = await surveyClusters([...known, { clusterId: undefined, ca: local.ca, peerUrls, servers: [] }])
  const unverifiedUrls = await findUnverifiedMembers(await omitOwnUrls(snapshotPeerUrls, local), clusters)
  return { clusters: clusters.filter(({ clusterId }) => clusterId !== local.clusterId), unverifiedUrls }
}

async function findRivalOnResume (options: FinishOptions, restored: Restored): Promise<Rival | undefined> {
  const { host, isForced } = options
  const claimant = await host.findClaimant?.()
  if (claimant !== undefined && mustYield(restored.record, claimant, isForced)) return claimant
  return isForced ? undefined : findRivals(await surveyOthers(options, restored), restored.record.clusterId, false)[0]
}

async function omitOwnUrls (urls: readonly string[], { member }: LocalCluster): Promise<string[]> {
  const addresses = await Promise.all(urls.map(async url => resolveHost(urlHost(url))))
  const ownHost = urlHost(member.peerUrl)
  return urls.filter((url, index) => urlHost(url) !== ownHost && addresses[index]?.some(isLocalAddress) !== true)
}

/**
 * Waits for the other clusters to stop, or stops this one. Every restore is running before it gets here, so of two that
 * can reach each other, at least one sees the other.
 * @throws RefusedError if this member was stopped
 */
async function ensureSoleCluster (options: FinishOptions, restored: Restored, transaction: Transaction): Promise<void> {
  const { dataDir, host, isForced, hasNewCa } = options
  const { record: { clusterId, fences }, local } = restored
  const fencedIds = fences.map(({ notice }) => notice.clusterId)
  // A host that is being locked out can pose as a verified rival.
  const ignoresRivals = isForced && hasNewCa
  const startedAtMs = performance.now()
  for (;;) {
    // Delivery is idempotent, and a host may have returned since the previous attempt.
    const fencedHosts = await deliverFences(fences)
    const survey = await surveyOthers(options, restored)
    const current = await asMemberOwner(dataDir, async () => readLocalCluster(dataDir))
    if (current?.notice !== undefined) throw lost(describeFence(current.notice), host, transaction)
    const [rival] = findRivals(survey, clusterId, isForced)
    if (rival === undefined || ignoresRivals) return warnOfUnfenced(options, survey, local, fencedHosts, transaction)
    const hasTimedOut = performance.now() - startedAtMs >= chooseWaitMs(rival, local.member.peerUrl, fencedIds)
    if (hasTimedOut || transaction.signal.aborted) return yieldTo(rival, host, restored, transaction)
    await sleep(POLL_INTERVAL_MS)
  }
}

/** Fences the restored member, so that it also stays stopped after a reboot. */
async function yieldTo (
  rival: Rival, host: RestoreHost, { local }: Restored, transaction: Transaction
): Promise<never> {
  const { dataDir } = host
  const { clusterId, ca: { key } } = local
  const rivalName = rival.clusterId === undefined ? 'another cluster' : `cluster ${rival.clusterId}`
  const reason = `${rivalName} is serving at ${rival.url}`
  if (key === undefined) {
    throw new JoinError('RestoreIncomplete', `${reason}, but this member cannot be fenced without its CA key. ` +
      'Run `systemctl disable --now etcd`')
  }
  const supersededBy = rival.clusterId ?? UNKNOWN_CLUSTER_ID
  const statement = { clusterId, supersededBy, peerUrl: rival.url, isForced: true }
  const notice = signNotice({ ...statement, issuedAt: new Date().toISOString() }, key)
  await asMemberOwner(dataDir, async () => {
    await receiveNotice(dataDir, notice, NO_HISTORY)
    await removeRestoreRecord(dataDir)
  })
  throw lost(reason, host, transaction)
}

function lost (reason: string, { yieldHint }: RestoreHost, { checkpoint }: Transaction): RefusedError {
  checkpoint(`The restored member was stopped, to prevent a split brain. ${yieldHint}`)
  return new RefusedError(reason, { code: 'ClusterHasQuorum' })
}

async function warnOfUnfenced (
  { known, snapshotPeerUrls, host: { fencedDomain } }: FinishOptions,
  { clusters }: Survey,
  local: LocalCluster,
  fencedHosts: ReadonlySet<string>,
  { onEvent }: InstallContext
): Promise<void> {
  const superseded = clusters.filter(({ clusterId }) => known.some(cluster => cluster.clusterId === clusterId))
  const fenceable = superseded.filter(({ ca }) => ca.key !== undefined).flatMap(({ peerUrls }) => peerUrls)
  const others = [...superseded.flatMap(({ peerUrls }) => peerUrls), ...snapshotPeerUrls]
    .filter(url => !fenceable.includes(url))
  const isFenced = (host: string): boolean =>
    fencedHosts.has(host) || (fencedDomain !== undefined && host.endsWith(`.${fencedDomain}`))
  const warn = async (peerUrls: readonly string[], outlook: string): Promise<void> => {
    const hosts = new Set((await omitOwnUrls(peerUrls, local)).map(urlHost).filter(host => !isFenced(host)))
    const message = `the old members on these hosts are not fenced: ${[...hosts].join(', ')}. ${outlook}`
    if (hosts.size > 0) onEvent({ kind: 'warning', code: 'MembersNotFenced', message })
  }
  await warn(fenceable, 'Those that run a server stop when they return and can reach the new cluster. If a ' +
  'majority serves for a minute first, both clusters report a split brain. Keep the others off until they rejoin')
  await warn(others, 'They cannot be fenced without their cluster\'s ID and CA key. Keep them from starting')
}

/** The earlier backups name the old cluster, so restoring one of those would not reliably fence this one. */
async function backUp (dataDir: string, { signal, onEvent }: InstallContext): Promise<void> {
  await import('../backup/create.ts') // The service's user may not be allowed to load this module.
  await asMemberOwner(dataDir, async () => backUpNow(dataDir, signal)).then(
    path => { onEvent({ kind: 'progress', message: `saved ${path ?? 'a backup'}; copy it to another host` }) },
    (error: unknown) => { onEvent({ kind: 'warning', code: 'BackupFailed', message: errorMessage(error) }) }
  )
}
