/** The idempotent steps that follow the commit of a restore. They end with one cluster: this one, or another. */
import assert from 'node:assert'
import { errorMessage, LockkeeperError, RefusedError } from '../../lib/errors.ts'
import { poll } from '../../lib/poll.ts'
import { JoinError } from '../../member/errors.ts'
import { withMemberEtcd } from '../../member/etcd/access.ts'
import { readPublishedNotices } from '../../member/fencing/files.ts'
import { describeNotice } from '../../member/fencing/messages.ts'
import { signNotice, UNKNOWN_CLUSTER_ID } from '../../member/fencing/notice.ts'
import { supersede } from '../../member/fencing/orders.ts'
import { listRecordNotices, putConflict } from '../../member/fencing/records.ts'
import { readRestoreRecord, removeRestoreRecord } from '../../member/fencing/restore-record.ts'
import { fenceMember } from '../../member/fencing/stop-member.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { backUpNow } from '../backup/schedule.ts'
import type { PlanContext } from '../plan/context.ts'
import type { Plan } from '../plan/plan.ts'
import { applyStep, verifyStep } from '../plan/transaction.ts'
import type { Step, Transaction } from '../plan/transaction.ts'
import type { Contender } from './arbiter.ts'
import { completeRestore } from './commit.ts'
import type { RestoreHost, StartedMember } from './host.ts'
import { fenceOldMembers, listForcedIds, surveyOthers, warnOfUnfenced } from './old-members.ts'
import type { FinishOptions, Restored } from './old-members.ts'
import { decideFinish, findRivals } from './rules.ts'
import type { FinishDecision, Rival, Survey } from './rules.ts'
import { readLocalCluster } from './source.ts'
import { findUnverifiedMembers, surveyClusters } from './survey.ts'
import { describeViewerOutcome } from './viewer-tokens.ts'

/** The restored member may have started by itself, and served clients, long before the command was repeated. */
export const RESUME_NOTE = 'The data is from the interrupted run, with any writes since. To discard those, restore ' +
  'once more after this has finished.'

export const RERUN_HINT = 'The data was restored, which cannot be rolled back. Run the same command again to finish'

const POLL_INTERVAL_MS = 1_000

/** Plans the steps after the commit. An order stops the old members before the new one serves, and a notice after. */
export function planFinish (options: FinishOptions): Plan {
  const { host, isDrill } = options
  const finish = new FinishSteps(options)
  const summarize = async (): Promise<string> => finish.summarize()
  const decide = host.arbiter.planDecision(finish.toContender())
  if (isDrill) return { steps: [finish.moveIntoPlace(), ...decide, finish.start(), finish.endDrill()], summarize }

  const steps = [finish.moveIntoPlace(), ...decide, finish.fence(), finish.start(), finish.confirm(), finish.backUp()]
  return { steps, summarize }
}

/**
 * Plans to yield to a serving cluster, for a forced restore that is half applied and is rerun without --force. That run
 * must never finish the restore, because the checks that --force overrode have not passed.
 * @throws RefusedError if no other cluster is seen to serve
 */
export async function planAbandon (options: FinishOptions, restoredClusterId: string): Promise<Plan> {
  const clusters = await surveyClusters(options.known)
  const unverifiedUrls = await findUnverifiedMembers(options.snapshotPeerUrls, clusters)
  const [rival] = findRivals({ clusters, unverifiedUrls }, restoredClusterId, false)
  if (rival === undefined) {
    throw new RefusedError('cannot abandon the interrupted restore: no other cluster was seen to serve', {
      code: 'RestoreIncomplete',
      hint: 'Start the old members or repair the network, and run this command again. If they have no quorum without ' +
        'this host, first run `lockkeeper restore --from-local-data` on one of them. To finish this restore instead, ' +
        'add --force'
    })
  }
  // This is one step, because a signal between two would leave a member that can start.
  const abandon = applyStep('resume the restore', async transaction => {
    transaction.checkpoint(RERUN_HINT)
    const restored = await asMemberOwner(options.host.memberDir, async () => moveIntoPlace(options, transaction))
    await yieldTo(rival, restored, transaction)
  })
  const evidence = rival.clusterId === undefined
    ? `an unverified server responds at ${rival.url}`
    : describeRival(rival)
  return {
    preview: [`Abandon the interrupted restore, because ${evidence}. To finish it instead, add --force.`],
    steps: [abandon],
    summarize: async () => assert.fail('a restore that yields ends with a refusal')
  }
}

/** Creates the steps, and carries the results of the earlier ones to the later ones. */
class FinishSteps {
  readonly #options: FinishOptions
  readonly #fencedHosts = new Set<string>()
  #restored: Restored | undefined
  #started: StartedMember | undefined

  constructor (options: FinishOptions) {
    this.#options = options
  }

  moveIntoPlace (): Step {
    const { memberDir } = this.#options.host
    return applyStep('move the restored data into place', async transaction => {
      transaction.checkpoint(RERUN_HINT)
      this.#restored = await asMemberOwner(memberDir, async () => moveIntoPlace(this.#options, transaction))
    })
  }

  toContender (): Contender {
    const { isDrill, isForced, protectedIds, isResumed } = this.#options
    const mayYield = !isForced || protectedIds.length > 0
    const mustYieldTo = ({ clusterId }: Rival): boolean => !isForced || protectedIds.some(id => id === clusterId)
    return {
      mayBeOutdated: isResumed && mayYield && !isDrill,
      getRecord: () => this.#getRestored().record,
      signNotices: atMs => {
        const { record, successor } = this.#getRestored()
        return supersede(record.targets, successor, () => atMs).flatMap(listRecordNotices)
      },
      onChosen: chosenAtMs => { this.#restored = { ...this.#getRestored(), chosenAtMs } },
      yieldToRivals: async transaction => {
        const restored = this.#getRestored()
        const rival = findRivals(await surveyOthers(restored), restored.record.clusterId, false).find(mustYieldTo)
        if (rival !== undefined) await yieldTo(rival, restored, transaction)
      }
    }
  }

  fence (): Step {
    return applyStep('fence the old members', async context => { await this.#fenceOldMembers(context) })
  }

  start (): Step {
    return applyStep('start the restored member', async transaction => {
      const { host, record } = this.#getRestored()
      this.#started = await host.start(record, transaction)
    })
  }

  confirm (): Step {
    return verifyStep('confirm that no other cluster has quorum', async transaction => {
      transaction.checkpoint(RERUN_HINT)
      await ensureSoleCluster(this.#getRestored(), async () => this.#fenceOldMembers(transaction), transaction)
    })
  }

  backUp (): Step {
    const { host } = this.#options
    return applyStep('back up the restored cluster', async transaction => {
      await backUpRestored(host.memberDir, transaction)
      // This comes last. From now on, a rerun is a new restore, and with --force would discard any writes since.
      await markFinished(host, transaction)
    })
  }

  endDrill (): Step {
    return verifyStep('finish the drill', async transaction => {
      transaction.checkpoint(RERUN_HINT)
      await markFinished(this.#options.host, transaction)
    })
  }

  async summarize (): Promise<string> {
    const { host: { wording, remedies }, isDrill, isResumed, record } = this.#getRestored()
    assert(this.#started !== undefined)
    const nextSteps = isDrill ? `To end the drill, ${wording.endDrill}.` : `To add nodes, ${remedies.addFencedNodes}.`
    const outcome = `Restored revision ${record.revision}.${isResumed ? ` ${RESUME_NOTE}` : ''}`
    // After a drill, Prometheus still scrapes the original cluster.
    const monitoring = isDrill ? [] : describeViewerOutcome(record.viewerTokens)
    const member = await this.#started.summarize()
    return [outcome, member, ...monitoring, nextSteps].join(' ')
  }

  /** Returns every host that has confirmed so far, because a fenced `lockkeeper run` exits, and responds only once. */
  async #fenceOldMembers ({ onEvent }: PlanContext): Promise<string[]> {
    for (const host of await fenceOldMembers(this.#getRestored())) {
      if (!this.#fencedHosts.has(host)) onEvent({ kind: 'progress', message: `fenced the member at ${host}` })
      this.#fencedHosts.add(host)
    }
    return [...this.#fencedHosts]
  }

  #getRestored (): Restored {
    assert(this.#restored !== undefined)
    return this.#restored
  }
}

async function moveIntoPlace (options: FinishOptions, { onEvent }: PlanContext): Promise<Restored> {
  const { memberDir } = options.host
  for (const path of await completeRestore(memberDir)) onEvent({ kind: 'progress', message: `kept ${path}` })
  const record = await readRestoreRecord(memberDir)
  const local = await readLocalCluster(memberDir)
  if (record === undefined || local?.ca.key === undefined) {
    throw new JoinError('RestoreIncomplete', `the restored files are missing from ${memberDir.path}`)
  }
  const successor = { clusterId: record.clusterId, peerUrl: local.member.peerUrl, caKey: local.ca.key }
  return { ...options, record, local, successor }
}

/**
 * Waits for the other clusters to stop, or stops this one. Every restore is running before it gets here, so of two that
 * can reach each other, at least one sees the other.
 * @throws RefusedError if this member was stopped
 * @throws LockkeeperError if both clusters keep running
 */
async function ensureSoleCluster (
  restored: Restored, fence: () => Promise<string[]>, transaction: Transaction
): Promise<void> {
  const startedAtMs = performance.now()
  const { decision, survey, fencedHosts } = await poll(async () => {
    // A cluster that has lost must not stop another.
    await requireNotFenced(restored, transaction)
    // Delivery is idempotent, and a host may have returned since the previous attempt.
    const fencedHosts = await fence()
    const survey = await surveyOthers(restored)
    await requireNotFenced(restored, transaction)
    const waitedMs = transaction.signal.aborted ? Infinity : performance.now() - startedAtMs
    return { decision: assessSurvey(restored, survey, waitedMs), survey, fencedHosts }
  }, ({ decision }) => decision.kind !== 'wait', { intervalMs: POLL_INTERVAL_MS })

  if (decision.kind === 'yield') return yieldTo(decision.rival, restored, transaction)
  await warnOfUnfenced(restored, survey, fencedHosts, transaction)
  if (decision.kind !== 'report') return
  await markFinished(restored.host, transaction)
  await raiseAlert(restored, decision.rival)
  throw splitBrainError(decision.rival)
}

/** Records the conflict, because under a new CA, the server cannot see the rival. Best effort. */
async function raiseAlert ({ host: { memberDir }, local: { member } }: Restored, { clusterId }: Rival): Promise<void> {
  await asMemberOwner(memberDir, async () => {
    const notice = (await readPublishedNotices(memberDir, member)).find(each => each.clusterId === clusterId)
    const { etcd } = member
    if (notice === undefined || etcd === undefined) return
    await withMemberEtcd({ ...member, etcd }, async ({ store }) => putConflict(store, notice.clusterId, notice))
  }).catch(() => undefined)
}

function assessSurvey (restored: Restored, survey: Survey, waitedMs: number): FinishDecision {
  const { host, record, local, isForced, hasNewCa } = restored
  return decideFinish({
    rivals: findRivals(survey, record.clusterId, isForced),
    ownPeerUrl: local.member.peerUrl,
    fencedIds: record.targets.map(({ clusterId }) => clusterId),
    forcedIds: listForcedIds(restored),
    waitedMs,
    hasNewCa,
    isChosen: host.arbiter.isBinding
  })
}

async function requireNotFenced (restored: Restored, transaction: Transaction): Promise<void> {
  const { memberDir } = restored.host
  const current = await asMemberOwner(memberDir, async () => readLocalCluster(memberDir))
  if (current?.notice !== undefined) failAsStopped(describeNotice(current.notice), restored, transaction)
}

/** Fences the restored member, so that it also stays stopped after a reboot. */
async function yieldTo (rival: Rival, restored: Restored, transaction: Transaction): Promise<never> {
  const { host: { memberDir }, local, successor } = restored
  const supersededBy = rival.clusterId ?? UNKNOWN_CLUSTER_ID
  const statement = { clusterId: local.clusterId, supersededBy, peerUrl: rival.url, issuedAt: new Date().toISOString() }
  const notice = signNotice(statement, successor.caKey)
  await asMemberOwner(memberDir, async () => {
    await fenceMember(memberDir, local.member, { notice, cause: 'command' })
    await removeRestoreRecord(memberDir)
  })
  failAsStopped(`${describeRival(rival)}, and may have newer data`, restored, transaction)
}

function failAsStopped (reason: string, { host, local }: Restored, { checkpoint }: Transaction): never {
  const outcome = 'The restored member was stopped, to prevent a split brain. To join the other cluster, ' +
    host.remedies.rejoin(local.member.memberId)
  const alternative = 'To replace it instead, stop its members and restore again'
  checkpoint(host.arbiter.isBinding ? outcome : `${outcome}. ${alternative}`)
  throw new RefusedError(reason, { code: 'ClusterHasQuorum' })
}

function splitBrainError (rival: Rival): LockkeeperError {
  return new LockkeeperError(`${describeRival(rival)}, so there are two clusters, and each may get writes that the ` +
    'other lacks', {
    code: 'SplitBrain',
    hint: 'Stop etcd on its remaining members, and then run `lockkeeper fence` to clear the alert'
  })
}

function describeRival ({ clusterId, url }: Rival): string {
  return `${clusterId === undefined ? 'another cluster' : `cluster ${clusterId}`} is serving at ${url}`
}

async function markFinished ({ memberDir, removeLeftovers }: RestoreHost, { checkpoint }: Transaction): Promise<void> {
  // Once the record is gone, a rerun refuses to restore, and so removes nothing.
  await removeLeftovers?.()
  await asMemberOwner(memberDir, async () => removeRestoreRecord(memberDir))
  checkpoint('The restored cluster was kept; do not repeat the restore')
}

/** The earlier backups name the old cluster, so restoring one of those would not reliably fence this one. */
async function backUpRestored (memberDir: MemberDir, { signal, onEvent }: PlanContext): Promise<void> {
  await import('../backup/create.ts') // The service's user may not be allowed to load this module.
  try {
    const path = await asMemberOwner(memberDir, async () => backUpNow(memberDir, signal))
    onEvent({ kind: 'progress', message: `saved ${path ?? 'a backup'}; copy it to another host` })
  } catch (error) {
    onEvent({ kind: 'warning', code: 'BackupFailed', message: errorMessage(error) })
  }
}
