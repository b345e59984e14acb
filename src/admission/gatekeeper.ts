/** Where join requests come in: holds those that must wait, and lets in the one whose turn it is. */
import { admit } from './admit.ts'
import type { RequestContext } from './admit.ts'
import { buildJoinResult, describeOutage } from './responses.ts'
import type { Gatekeeper, HoldOptions, JoinResult, Outcome } from './responses.ts'
import type { Reconciler } from './reconciler.ts'
import { recordClaim } from './claim.ts'
import type { AdmissionContext } from './context.ts'
import { dryRun, obstacleAt } from './dry-run.ts'
import { isToBeNoted, verdictNow } from './evaluate.ts'
import type { JoinQueue, Waiter } from './state/queue.ts'
import { createAdoptedRecord, updateRecord } from './state/records.ts'
import { LOCK_KEY } from './state/join-lock.ts'
import { mustWait } from './rules/types.ts'
import type { ClusterView, JoinRequest, MemberId, Refusal, Wait, WaitReason } from './rules/types.ts'
import { decideJoin } from './rules/verdict.ts'
import type { Verdict } from './rules/verdict.ts'
import { resolvePeerUrl } from './address-aliases.ts'

/**
 * After holding ends, an answer is given within this time, whatever etcd does. A k0s client waits 10 s in all, and is
 * held for 8 s by default.
 */
const ANSWER_GRACE_MS = 1_000
/** Reading some small files takes milliseconds. */
const PREPARE_TIMEOUT_MS = 5_000
/**
 * For how long etcd's last refusal to add a member answers all joiners: those who wait must not become a load. What
 * passes by itself is tried again within the head start of an older joiner, or another server would let a younger one
 * in first.
 */
const REFUSED_FOR_MS: Readonly<Partial<Record<WaitReason, number>>> = {
  Stabilizing: 100, EtcdBusy: 400, MemberDown: 400, EtcdPermissionDenied: 5_000
}

/** Whoever waits for these is not held, and has no place in the line, where it would keep others out. */
const NOT_HELD: ReadonlySet<WaitReason> = new Set(['QueueFull', 'JoinerUnreachable'])

/** What all requests to this server share. */
interface Gate extends AdmissionContext {
  readonly attendant: Reconciler
  readonly line: JoinQueue
  isDraining: boolean
  /** Only one request at a time tries for the slot: the others would lose the race anyway. */
  isAdmitting: boolean
  /** Since when the slot has been seen free; undefined while it is taken. Milliseconds, on this server's clock. */
  slotFreeSinceMs: number | undefined
  /** Why etcd has added no member; the answer to all joiners until then. */
  lastRefusal: { readonly untilMs: number, readonly answer: Wait } | undefined
  /** Rings for all held requests when the cluster has been read; each reading has its own. */
  bell: Bell
  /** Has all held requests look again. */
  ring: () => void
  /** Ends the wait for joiners that have a head start. */
  cancelTurn: () => void
}

/** A join request while it is held. */
interface Held extends RequestContext, Pick<HoldOptions, 'prepare'> {
  readonly waiter: Waiter
}

export function createGatekeeper (core: AdmissionContext, attendant: Reconciler, line: JoinQueue): Gatekeeper {
  const gate: Gate = {
    ...core,
    attendant,
    line,
    isDraining: false,
    isAdmitting: false,
    slotFreeSinceMs: undefined,
    lastRefusal: undefined,
    bell: newBell(),
    ring () {
      const old = gate.bell
      gate.bell = newBell()
      old.ring()
    },
    cancelTurn: () => undefined
  }
  core.views.onRefresh(() => {
    if (core.views.latest()?.lock !== undefined) gate.slotFreeSinceMs = undefined
    else gate.slotFreeSinceMs ??= core.deps.clock.now()
    gate.ring()
  })
  // Taken and given back between two readings, it is free since the next one.
  core.deps.store.onChange(change => {
    if (change.kind === 'keys' && change.keys.includes(LOCK_KEY)) gate.slotFreeSinceMs = undefined
  })
  return {
    join: async (request, options) => join(gate, request, options),
    dryRun: async request => dryRun(core, request),
    findPersistentBlocker: async address => obstacleAt(core, address),
    drain () {
      gate.isDraining = true
      gate.ring()
    }
  }
}

async function join (gate: Gate, asked: JoinRequest, options: HoldOptions): Promise<JoinResult> {
  const { holdMs, signal: hangUp, prepare, redeemToken } = options
  const { deps: { clock }, views, policy } = gate
  const waiter = gate.line.hold(asked)
  const over = new AbortController()
  // The timer decides, for it may fire a moment before the clock shows that time.
  let isTimeUp = holdMs <= 0
  const holdEnds = clock.sleep(holdMs, over.signal).then(() => { isTimeUp = true })
  const visit: Held = {
    request: asked,
    waiter,
    async matchSpelling (view) { visit.request = await resolvePeerUrl(asked, view, gate.deps.resolveHost) },
    requestedAt: clock.date(),
    prepare,
    redeemToken,
    signal: over.signal,
    canWait: () => !gate.isDraining && !over.signal.aborted && !isTimeUp,
    isServed: () => !gate.isDraining,
    evaluate: (view, ownSlot) =>
      decideJoin(view, visit.request, { policy, mustYield: waiter.mustYield(view), heldLockRevision: ownSlot })
  }
  const gone = new Promise<'disconnected'>(resolve => {
    if (hangUp.aborted) resolve('disconnected')
    else hangUp.addEventListener('abort', () => resolve('disconnected'), { once: true })
  })
  const late = clock.sleep(holdMs + ANSWER_GRACE_MS, over.signal).then(() => 'late' as const)
  const answered = hold(gate, visit, holdEnds)
  const outcome = await Promise.race([answered, gone, late]).finally(() => {
    over.abort('over') // Without a reason Node makes an exception, with its stack, each time.
    waiter.letGo()
  })
  if (outcome === 'disconnected') return { kind: 'disconnected' }
  const view = views.latest()
  const position = view === undefined ? undefined : waiter.position(view)
  const answer = outcome === 'late' ? whyLate(gate, visit, view) : outcome
  return buildJoinResult(answer, asked, { view, position, isDraining: gate.isDraining })
}

function whyLate ({ policy, views }: AdmissionContext, { request }: RequestContext, view: ClusterView | undefined): Wait {
  const verdict = view === undefined ? describeOutage(views) : decideJoin(view, request, { policy, mustYield: false })
  if (verdict.kind === 'wait') return verdict
  return mustWait('JoinInProgress', 'this join takes longer than the request may wait: ask again')
}

/** Looks again after each reading, until there is an answer or the request can be held no longer. */
async function hold (gate: Gate, visit: Held, holdEnds: Promise<void>): Promise<Outcome> {
  await visit.matchSpelling(await gate.views.recent())
  for (;;) {
    const next = gate.bell.rung
    const outcome = await look(gate, visit)
    if (outcome.kind !== 'wait' || NOT_HELD.has(outcome.reason) || !visit.canWait()) return outcome
    await Promise.race([next, holdEnds])
  }
}

/** Judges the request once, and acts on the verdict. */
async function look (gate: Gate, visit: Held): Promise<Outcome> {
  const { waiter } = visit
  const now = await verdictNow(gate, visit.evaluate)
  if (now === undefined) return describeOutage(gate.views)
  const { view, verdict } = now
  switch (verdict.kind) {
    case 'refuse':
      waiter.leave(view)
      return verdict
    case 'resume': return resume(gate, visit, view)
    case 'wait':
      if (isToBeNoted(verdict, view)) await noteDataLost(gate, verdict.evict, visit.request)
      return inLine(waiter, view, verdict)
    case 'admit':
    case 'replace': {
      const obstacle = await tryTurn(gate, visit, view, verdict)
      if (obstacle?.kind === 'wait') return inLine(waiter, view, obstacle)
      waiter.leave(view)
      return obstacle ?? resume(gate, visit, undefined)
    }
  }
}

/** @returns why it is not let in now; undefined when it was */
async function tryTurn (
  gate: Gate, visit: Held, view: ClusterView, { kind }: Verdict
): Promise<Wait | Refusal | undefined> {
  const { clock } = gate.deps
  if (gate.isAdmitting) return mustWait('JoinInProgress', 'another controller is joining')
  const { lastRefusal } = gate
  if (kind === 'admit' && lastRefusal !== undefined && clock.now() < lastRefusal.untilMs) return lastRefusal.answer
  // Older joiners get a head start when the slot becomes free: they may be at other servers, or on their way here.
  const { slotFreeSinceMs = clock.now() } = gate
  const headStartMs = slotFreeSinceMs + visit.waiter.headStartMs(view) - clock.now()
  gate.cancelTurn()
  if (headStartMs > 0) {
    gate.cancelTurn = clock.after(headStartMs, gate.ring)
    return mustWait('Queued', 'another joiner has waited longer')
  }
  gate.isAdmitting = true
  try {
    await inTime(gate, visit.prepare)
    if (visit.signal.aborted) return mustWait('JoinInProgress', 'nobody waits for the answer any more')
    const admitted = await admit(gate, visit)
    if ('slot' in admitted) {
      gate.attendant.attend(admitted)
      return undefined
    }
    const pauseMs = admitted.kind === 'wait' ? REFUSED_FOR_MS[admitted.reason] : undefined
    if (admitted.kind === 'wait' && pauseMs !== undefined) {
      gate.lastRefusal = { untilMs: clock.now() + pauseMs, answer: admitted }
      // The next reading may come much later.
      clock.after(pauseMs + 1, gate.ring)
    }
    return admitted
  } finally {
    gate.isAdmitting = false
  }
}

/** Called before the slot is taken: a file system that hangs must keep nobody else out. */
async function inTime ({ deps: { clock } }: AdmissionContext, prepare: HoldOptions['prepare']): Promise<void> {
  if (prepare === undefined) return
  const done = new AbortController()
  const late = clock.sleep(PREPARE_TIMEOUT_MS, done.signal).then(() => {
    if (!done.signal.aborted) throw new Error('the CA files for the joiner could not be read in time')
  })
  try {
    await Promise.race([prepare(), late])
  } finally {
    done.abort()
  }
}

/**
 * Answers with a membership that exists already, from a list that is read for this answer.
 * @param known a view that has it; without a quorum it is good enough, for no membership changes then
 */
async function resume (core: AdmissionContext, visit: Held, known: ClusterView | undefined): Promise<Outcome> {
  const { views } = core
  const { evaluate: judge, waiter } = visit
  const view = known?.stale === true ? known : await views.refresh()
  if (view === undefined) return describeOutage(views)
  const verdict = judge(view)
  if (verdict.kind === 'wait' || verdict.kind === 'refuse') return verdict
  if (verdict.kind !== 'resume') return mustWait('JoinInProgress', 'the membership changed a moment ago')
  // Without a quorum nothing can be noted, and this member's start may bring the quorum back.
  const failure = view.stale ? undefined : await recordClaim(core, view, verdict.member, visit)
  if (failure !== undefined) return failure
  waiter.leave(view)
  return { kind: 'member', view, id: verdict.member }
}

function inLine (waiter: Waiter, view: ClusterView, answer: Wait): Wait {
  if (answer.isJoinerSpecific === true || NOT_HELD.has(answer.reason)) {
    waiter.leave(view)
    return answer
  }
  if (view.stale || waiter.enter(view)) return answer
  return mustWait('QueueFull', `the line is full: ${view.queue.length} joiners are waiting already`)
}

/** The attendant finds the note, and evicts the member. */
async function noteDataLost ({ deps: world }: AdmissionContext, id: MemberId, { node: name, peerAddress }: JoinRequest): Promise<void> {
  const former = { id, name, peerUrls: [peerAddress] }
  await updateRecord(world, id, record => ({ ...record ?? createAdoptedRecord(former, world.clock.date()), dataLost: true }))
}

interface Bell {
  readonly rung: Promise<void>
  readonly ring: () => void
}

function newBell (): Bell {
  let ring = (): void => undefined
  const rung = new Promise<void>(resolve => { ring = resolve })
  return { rung, ring }
}
