/** Takes a turn for an installer that restarts the local etcd member. */
import { readConfirmedView } from '../../admission/confirm.ts'
import type { AdmissionContext } from '../../admission/context.ts'
import { beginRestart, endMaintenance, findTurnTtlMs } from '../../admission/maintenance.ts'
import type { Begun } from '../../admission/maintenance.ts'
import type { AdmissionDeps } from '../../admission/ports.ts'
import { describeOutage } from '../../admission/responses.ts'
import { causesOutage, checkMayStop, decideTurn } from '../../admission/rules/maintenance.ts'
import { formatJoiner, voters } from '../../admission/rules/quorum.ts'
import { classifyBlocker, limitInstallerWait } from '../../admission/rules/restart.ts'
import type { ClusterView, Refusal, Wait } from '../../admission/rules/types.ts'
import { startViewCache } from '../../admission/view.ts'
import type { PlanContext } from '../../cluster/plan/context.ts'
import type { QuorumRisk, RestartGuard } from '../../cluster/plan/plan.ts'
import { toAbortError } from '../../cluster/plan/wait.ts'
import { withEtcd } from '../../etcd/connect.ts'
import type { EtcdOptions } from '../../etcd/connect.ts'
import { hexId, isPending, memberId as toMemberId } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { repeatEvery } from '../../lib/poll.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import type { Result } from '../../lib/result.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { withAdmission } from '../../member/etcd/admission.ts'
import { systemctl } from './systemctl.ts'

const ACTION = 'this command restarts the local etcd member'
const REASON = 'a change by Lockkeeper'
const KEEPALIVES_PER_TTL = 3
const END_TIMEOUT_MS = 5_000
const CALL_OPTIONS = { timeoutMs: COMMAND_TIMEOUT_MS }

type Apply = (risk: QuorumRisk | undefined) => Promise<void>
type GuardOptions = PlanContext & { readonly dryRun: boolean }

/** The outcome of asking for a turn. */
export interface RestartFacts {
  readonly view: ClusterView | undefined
  readonly memberId: MemberId
  readonly blocker: Wait | Refusal | undefined
  /** Whether another member has had the turn in the meantime. */
  readonly followsTurn: boolean
}

/** Returns a view of the cluster, which is stale without quorum. Fails if etcd is unreachable or denies access. */
export async function readCluster (deps: AdmissionDeps): Promise<Result<{ view: ClusterView }>> {
  const views = startViewCache(deps)
  try {
    const view = await readConfirmedView(views)
    return view === undefined ? { ok: false, message: describeOutage(views).detail } : { ok: true, view }
  } finally {
    await views.close()
  }
}

/** Tells the operator how to end the wait for a join. Returns undefined if no server is completing one. */
export function describeAwaitedJoin (view: ClusterView): string | undefined {
  const joiner = view.members.find(member => member.id === view.lock?.value.memberId && isPending(member))
  if (joiner === undefined) return undefined
  return `waiting until ${formatJoiner(view, joiner)} has been promoted or evicted. ` +
    `To cancel its join, run \`lockkeeper member remove ${hexId(joiner.id)}\``
}

/**
 * Returns the risk of restarting the local member, or undefined if the other voters keep quorum. Without a turn, other
 * hosts may be restarting too, so `--yes` suffices only if etcd itself reports that it needs repair.
 */
export function assessRestart ({ view, memberId, blocker, followsTurn }: RestartFacts): QuorumRisk | undefined {
  if (blocker === undefined) return view && assessSmallCluster(view, memberId)
  const { reason, detail } = blocker
  const needsConsent = (message: string): QuorumRisk => ({ message: `${ACTION}, ${message}`, requiresConsent: true })
  // Otherwise a change that breaks one member would go on to break them all.
  if (followsTurn && (reason === 'MemberDown' || reason === 'NoQuorum')) return refuse(`after another turn, ${detail}`)
  switch (reason) {
    case 'MemberDown':
      return needsConsent(`but ${detail}. To keep the quorum, first follow the advice of \`lockkeeper doctor\``)
    case 'NoQuorum':
    case 'Alarm':
      return needsConsent(`and cannot take a turn: ${detail}. Make sure that no other member is restarting`)
    case 'MaintenanceInProgress':
    case 'JoinInProgress':
    case 'Defragmenting':
      return needsConsent(`which should wait: ${detail}`)
    default:
      return refuse(`cannot check the other voters: ${detail}`)
  }
}

function assessSmallCluster (view: ClusterView, id: MemberId): QuorumRisk | undefined {
  if (!view.members.some(member => member.id === id && causesOutage(view, member))) return undefined
  const size = voters(view).length === 1 ? 'one voter' : 'two voters'
  const message = `${ACTION}. The cluster loses quorum during the restart, because it has ${size}`
  return { message, requiresConsent: false }
}

function refuse (problem: string): QuorumRisk {
  const message = `${ACTION}, but ${problem}. To continue anyway, make sure that the cluster can tolerate it, stop ` +
    'the member (`systemctl stop etcd`, or `k0s stop`), and run this command again'
  return { message, requiresConsent: true, isRefused: true }
}

/**
 * Returns the guard for a plan that restarts the local member.
 * @param loadOptions loads the options for connecting to that member
 */
export function guardRestart (loadOptions: () => Promise<EtcdOptions | undefined>): RestartGuard {
  return async (apply, options) => {
    options.onEvent({ kind: 'step', phase: 'preflight', message: 'check that the cluster can tolerate a restart' })
    const etcd = await loadOptions().catch(() => undefined)
    if (etcd === undefined) return apply(refuse('the state file or the certificates are unreadable'))
    const status = await withEtcd(etcd, async ({ client }) => client.unary('Maintenance.Status', {}, CALL_OPTIONS))
    if (!status.ok) return apply(refuse(`cannot check the other voters: ${status.failure.message}`))
    // A learner has no vote, and can store no turn.
    if (status.value.isLearner) return apply(undefined)
    const memberId = toMemberId(status.value.header.member_id)
    try {
      await withAdmission(etcd, async context => withTurn(context, memberId, options, apply))
    } finally {
      // The restart may have changed the client port or the CAs. Best effort: otherwise the turn expires.
      if (!options.dryRun) await endTurn(loadOptions, memberId).catch(() => undefined)
    }
  }
}

/** Waits for the member's turn, and calls `apply` with the risk of a restart. A dry run only checks. */
export async function withTurn (
  context: AdmissionContext, memberId: MemberId, options: GuardOptions, apply: Apply
): Promise<void> {
  const { deps: { clock, store }, views } = context
  const ask = options.dryRun ? checkTurn : takeTurn
  const { turn, ...outcome } = await ask(context, memberId, options)
  const view = views.latest()
  // A member that had the turn already has passed unchecked.
  const member = view?.members.find(({ id }) => id === memberId)
  const blocker = outcome.blocker ?? (view && member && checkMayStop(view, member))

  const applied = new AbortController()
  const leaseId = turn?.leaseId
  if (leaseId !== undefined) {
    const keepAlive = async (): Promise<unknown> => store.leaseKeepAlive(leaseId, CALL_OPTIONS)
    void repeatEvery(findTurnTtlMs(context) / KEEPALIVES_PER_TTL, applied.signal, keepAlive, clock)
  }
  await apply(assessRestart({ ...outcome, view, memberId, blocker })).finally(() => { applied.abort() })
}

type TurnOutcome = Pick<RestartFacts, 'blocker' | 'followsTurn'> & { readonly turn?: Begun }

async function checkTurn ({ views }: AdmissionContext, memberId: MemberId): Promise<TurnOutcome> {
  const view = await readConfirmedView(views)
  const member = view?.members.find(({ id }) => id === memberId)
  if (view === undefined || member === undefined) return { blocker: describeOutage(views), followsTurn: false }
  const verdict = decideTurn(view, member, { user: describeInvoker(), isRestart: true, allowOutage: true })
  return { blocker: verdict.kind === 'wait' || verdict.kind === 'refuse' ? verdict : undefined, followsTurn: false }
}

/** Takes the turn even in a degraded cluster, so that the installers whose operators accept that go one at a time. */
async function takeTurn (
  context: AdmissionContext, memberId: MemberId, { signal, onEvent }: PlanContext
): Promise<TurnOutcome> {
  function onWait (detail: string): void {
    const view = context.views.latest()
    onEvent({ kind: 'progress', message: (view && describeAwaitedJoin(view)) ?? `waiting: ${detail}` })
  }
  async function ask (force: boolean): Promise<TurnOutcome> {
    const request = { memberId, user: describeInvoker(), reason: REASON, allowOutage: true, force }
    const options = { timeoutMs: Infinity, signal, onWait }
    const { result, wait: { followsTurn } } = await beginRestart(context, request, limitInstallerWait, options)
    if (result.kind === 'begun') return { turn: result, blocker: undefined, followsTurn }
    if (signal.aborted) throw toAbortError(signal, result.detail)
    return { blocker: result, followsTurn }
  }
  const first = await ask(false)
  const { blocker } = first
  const isDegraded = blocker?.kind === 'wait' && classifyBlocker(blocker, context.views.latest()) === 'degraded'
  if (!isDegraded) return first
  const forced = await ask(true)
  return { ...forced, blocker: forced.blocker ?? blocker, followsTurn: first.followsTurn || forced.followsTurn }
}

/** The plan has verified the member, or has given up. Either way, the next host's proof decides whether it may go. */
async function endTurn (loadOptions: () => Promise<EtcdOptions | undefined>, memberId: MemberId): Promise<void> {
  const etcd = await loadOptions()
  // A reboot that has interrupted this command is using its turn.
  if (etcd === undefined || await isShuttingDown()) return
  const request = { memberId, isRestart: true, force: true, holder: describeInvoker() }
  await withAdmission(etcd, async context => endMaintenance(context, request, { timeoutMs: END_TIMEOUT_MS }))
}

async function isShuttingDown (): Promise<boolean> {
  // The host may have no systemd.
  return await systemctl('show', '--property=SystemState', '--value').catch(() => '') === 'stopping'
}
