/**
 * Reports through which a server tells the others about a joiner that only it can see. Each is a key under a
 * lease that nothing renews in the background, so it disappears once the joiner stops retrying.
 *
 * The writers ignore etcd failures and never reject. Only successors affect decisions; the rest are shown to operators.
 */
import { hash } from 'node:crypto'
import { hexId } from '../../lib/etcd.ts'
import type { KeyValue, MemberId, Store } from '../../lib/etcd.ts'
import { shorten } from '../../lib/redact.ts'
import { WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { AdmissionDeps } from '../ports.ts'
import { isTokenExhausted } from '../rules/ownership.ts'
import type { Policy } from '../rules/policy.ts'
import type {
  BlockedJoiner, ClusterView, JoinerDescription, Refusal, StoredBlockedJoiner, Wait, WaitingReplacement
} from '../rules/types.ts'
import { parseBlockedJoiner } from './codec.ts'

export const BLOCKED_PREFIX = 'blocked/'
export const REPLACEMENTS_PREFIX = 'replacements/'
export const SUCCESSORS_PREFIX = 'successors/'

/** An unreachable joiner retries every 5 s, which renews its report. */
const UNREACHABLE_TTL_MS = 15_000
/** k0s retries even after a refusal, at intervals of up to 60 s. */
const REFUSED_TTL_MS = 75_000
export const MAX_BLOCKED_JOINERS = 16
/** Fits any valid node name or peer URL. */
const MAX_NAME_LENGTH = 300
const MAX_DETAIL_LENGTH = 1_000
/** Writing a report takes two calls. */
const REPORT_TIMEOUT_MS = 2 * WRITE_TIMEOUT_MS
/** The minimum time between writes of a replacement's report, however many requests are waiting. */
const REPLACEMENT_INTERVAL_MS = 5_000
const SUCCESSOR_TTL_MS = 10_000
const CALL_OPTIONS = { timeoutMs: WRITE_TIMEOUT_MS }

async function putReport (store: Store, key: string, report: object, ttlMs: number): Promise<void> {
  const granted = await store.leaseGrant(ttlMs, CALL_OPTIONS)
  if (!granted.ok) return
  const put = { op: 'put', key, value: JSON.stringify(report), leaseId: granted.value } as const
  await store.txn({ compare: [], success: [put] }, CALL_OPTIONS)
}

/** Creates or renews the report of a joiner, if it was refused or is unreachable. */
export type BlockedJoinerReporter = (joiner: JoinerDescription, blocker: Wait | Refusal) => Promise<void>

/** Creates a server replica's reporter. Such joiners are not in the queue, so nothing else would show them. */
export function createBlockedJoinerReporter (
  { clock, store }: AdmissionDeps, readView: () => Promise<ClusterView | undefined>
): BlockedJoinerReporter {
  /** When each write started that the view may not show yet. These count toward the limit too. */
  const recentWrites = new Map<string, number>()
  return async (joiner, blocker) => {
    if (!isReportable(blocker)) return
    const view = await readView()
    if (view === undefined || view.stale) return
    if (joiner.token !== undefined && isTokenExhausted(view, joiner.token)) return

    for (const [key, startedAtMs] of recentWrites) {
      if (startedAtMs + REPORT_TIMEOUT_MS < view.readAtMs) recentWrites.delete(key)
    }
    const key = BLOCKED_PREFIX + hash('sha256', `${joiner.node}\n${joiner.peerAddress}`, 'hex').slice(0, 32)
    const keysAfterWrite = new Set([key, ...recentWrites.keys(), ...view.blockedJoiners.map(stored => stored.key)])
    if (recentWrites.has(key) || keysAfterWrite.size > MAX_BLOCKED_JOINERS) return
    recentWrites.set(key, clock.now())

    // Any further sentence is advice, such as to remove a member that is down, and would outlive its evidence.
    const [cause = ''] = blocker.detail.split('. ')
    const report = toBoundedReport({ ...joiner, reason: blocker.reason, detail: cause })
    const unchanged = view.blockedJoiners.find(stored => stored.key === key && stored.detail === report.detail)
    if (unchanged !== undefined) await store.leaseKeepAlive(unchanged.leaseId, CALL_OPTIONS)
    else await putReport(store, key, report, blocker.kind === 'refuse' ? REFUSED_TTL_MS : UNREACHABLE_TTL_MS)
  }
}

/** A token that is no longer valid must not put text in front of an operator. */
function isReportable ({ kind, reason }: Wait | Refusal): boolean {
  return kind === 'refuse' ? reason !== 'TokenExhausted' : reason === 'JoinerUnreachable'
}

function toBoundedReport ({ node, peerAddress, remoteAddress, reason, detail }: BlockedJoiner): BlockedJoiner {
  return {
    node: shorten(node, MAX_NAME_LENGTH),
    peerAddress: shorten(peerAddress, MAX_NAME_LENGTH),
    remoteAddress: remoteAddress && shorten(remoteAddress, MAX_NAME_LENGTH),
    reason,
    detail: shorten(detail, MAX_DETAIL_LENGTH)
  }
}

/**
 * Deletes the reports of a joiner that has been admitted. It may have corrected its name or its peer URL, so either
 * one matches. If a report was another host's, that host's next request writes it again.
 */
export async function withdrawReports (
  { store }: AdmissionDeps, view: ClusterView, { node, peerAddress }: JoinerDescription
): Promise<void> {
  const reports = view.blockedJoiners.filter(report => report.node === node || report.peerAddress === peerAddress)
  if (reports.length === 0) return
  await store.txn({ compare: [], success: reports.map(({ key }) => ({ op: 'delete', key })) }, CALL_OPTIONS)
}

/** Decodes the report of a blocked joiner. Returns undefined if it is malformed. */
export function decodeBlockedJoiner ({ key, value, leaseId }: KeyValue): StoredBlockedJoiner | undefined {
  const report = parseBlockedJoiner(value)
  return report && { ...toBoundedReport(report), key, leaseId }
}

/** Logs a wait and writes a report, if the wait delays the replacement of a voter. */
export type ReplacementReporter = (wait: Wait) => Promise<void>

/** Creates a server replica's reporter. Only the joiner's server knows how long the voter has been down. */
export function createReplacementReporter (deps: AdmissionDeps, policy: () => Policy): ReplacementReporter {
  const { clock, logger, store } = deps
  const writtenAtMs = new Map<string, number>()
  return async ({ replacement, detail }) => {
    if (replacement === undefined) return
    const { memberId, isVerified } = replacement
    // Separate keys prevent an impostor from overwriting the report of the member's own host.
    const key = `${REPLACEMENTS_PREFIX}${hexId(memberId)}/${isVerified ? 'verified' : 'unverified'}`
    const ageMs = clock.now() - (writtenAtMs.get(key) ?? -Infinity)
    if (ageMs < REPLACEMENT_INTERVAL_MS) return
    writtenAtMs.set(key, clock.now())
    const { queueTtlMs } = policy()
    if (ageMs > queueTtlMs) {
      const fields = { event: 'replacement-delayed', member: hexId(memberId), detail }
      logger.warn(fields, 'joiner is waiting to replace a voter')
    }
    await putReport(store, key, { ...replacement, recordedAt: clock.date() } satisfies WaitingReplacement, queueTtlMs)
  }
}

/** Records that a joiner is ready to take a dead voter's place. */
export async function recordSuccessor ({ store }: AdmissionDeps, memberId: MemberId, node: string): Promise<void> {
  await putReport(store, SUCCESSORS_PREFIX + hexId(memberId), { memberId, node }, SUCCESSOR_TTL_MS)
}
