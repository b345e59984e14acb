/** Renders the sections of the status page. The `html` tag escapes every `${value}`; `!${value}` inserts raw HTML. */
import { html } from 'ghtml'
import type { Policy } from '../../admission/rules/policy.ts'
import { displayName, pendingMembers } from '../../admission/rules/quorum.ts'
import type { ClusterView, Wait } from '../../admission/rules/types.ts'
import type { AdmissionStatus, JoinHistoryEntry, MembershipStatus, MemberSummary } from '../../api/schemas.ts'
import { formatExpiry, formatSeconds } from '../../lib/duration.ts'
import { hexId } from '../../lib/etcd.ts'
import { sanitize } from '../../lib/sanitize.ts'
import { formatSize } from '../../lib/size.ts'
import { unavailableFinding } from '../findings.ts'
import { formatReplacementTime } from '../replacements.ts'
import { formatFailureTolerance, reportAdmission, reportJoins, reportMembers } from '../report.ts'
import type { ProtectionReport } from '../report.ts'

const MAX_RECENT_JOINS = 12

/** HTML fragments, keyed by the ID of the element that each one fills. */
export type Sections = Readonly<Record<'summary' | 'members' | 'admission' | 'joins' | 'servers', string>>

/** Renders every section from a view of the cluster. */
export function renderSections (view: ClusterView, policy: Policy, protection?: ProtectionReport): Sections {
  const membership = reportMembers(view)
  const admission = reportAdmission(view, policy, protection)
  return {
    summary: renderSummary(membership, admission, view.alarms.length > 0, protection),
    members: renderQuorumBar(membership) + renderMembers(view, membership),
    admission: renderAdmission(view, admission),
    joins: renderJoins(reportJoins(view).joins.slice(0, MAX_RECENT_JOINS)),
    servers: renderServers(admission)
  }
}

/** Renders the summary during an etcd outage. The other sections keep their last content. */
export function renderUnavailable (outage: Wait): Pick<Sections, 'summary'> {
  return { summary: renderBanner('critical', 'Cluster status unavailable', [unavailableFinding(outage)]) }
}

type BannerLevel = 'ok' | 'warning' | 'critical'

/** SVG paths. Each level has an icon so that the page does not rely on color alone. */
const BANNER_ICONS: Readonly<Record<BannerLevel, string>> = {
  ok: 'M4 10.5 8.5 15 16 6',
  warning: 'M10 4v8m0 3v1.5',
  critical: 'M5 5l10 10M15 5 5 15'
}

function renderSummary (
  membership: MembershipStatus, { findings, blocker }: AdmissionStatus, hasAlarm: boolean, protection?: ProtectionReport
): string {
  const { members, quorum, failureTolerance, quorumState } = membership
  let level: BannerLevel = 'ok'
  const isUnprotected = protection?.status.controllers.some(({ state }) => state === 'unprotected') === true
  const isSlow = quorumState === 'unknown' || members.some(({ health }) => health === 'slow' || health === 'stalled')
  if (hasAlarm || isUnprotected || isSlow || (failureTolerance <= 0 && quorum > 1)) level = 'warning'
  if (quorumState === 'lost' || quorumState === 'isolated') level = 'critical'
  let subtitle = ''
  if (blocker === null) subtitle = 'Ready to admit new members.'
  else if (findings.length === 0) subtitle = 'A join is in progress. New joiners will be queued.'
  if (protection !== undefined) subtitle = `${protection.summary}. ${subtitle}`.trim()
  return renderBanner(level, formatFailureTolerance(membership), findings, subtitle)
}

function renderBanner (
  level: BannerLevel, headline: string, findings: AdmissionStatus['findings'], subtitle = ''
): string {
  const items = findings.map(({ severity, message, remediation }) =>
    html`<li class="${severity}"><strong>${sanitize(message)}</strong> !${renderInlineCode(remediation)}</li>`)
  return html`<div class="banner ${level}">
  <svg viewBox="0 0 20 20" aria-hidden="true"><path d="${BANNER_ICONS[level]}"/></svg>
  <div><p class="headline">${headline}</p>!${subtitle === '' ? '' : html`<p>${subtitle}</p>`}</div>
</div>
!${items.length === 0 ? '' : html`<ul class="findings">!${items}</ul>`}`
}

/** Escapes `text` and converts its backtick-quoted spans to code elements. */
function renderInlineCode (text: string): string {
  return text.split('`').map((part, index) => index % 2 === 0 ? html`${part}` : html`<code>${part}</code>`).join('')
}

/** Renders a bar with one segment per voter, ready voters first, and a marker at the quorum size. */
function renderQuorumBar ({ members, quorum, failureTolerance }: MembershipStatus): string {
  const voterCount = members.filter(({ role }) => role === 'voter').length
  const readyCount = quorum + failureTolerance
  const width = 100 / Math.max(1, voterCount)
  const segments = Array.from({ length: voterCount }, (_, index) => {
    const state = index < readyCount ? 'ready' : 'not-ready'
    return html`<rect class="${state}" x="${index * width + 0.6}%" y="6" width="${width - 1.2}%" height="12" rx="3"/>`
  })
  const marker = html`<line x1="${quorum * width}%" x2="${quorum * width}%" y1="0" y2="24"/>`
  return html`<figure class="quorum">
  <svg aria-hidden="true" width="100%" height="24">!${segments}!${marker}</svg>
  <figcaption>Voters ready: ${readyCount} of ${voterCount}. Quorum: ${quorum}.</figcaption>
</figure>`
}

const HEALTH_LABELS = {
  healthy: 'healthy',
  reachable: 'peer port reachable',
  slow: 'slow',
  stalled: 'stalled',
  down: 'down',
  unreachable: 'unreachable',
  unstarted: 'not started'
} as const

function renderMembers (view: ClusterView, { members }: MembershipStatus): string {
  // etcd lists members by ID, which is arbitrary.
  const sorted = members.toSorted((a, b) => a.name < b.name ? -1 : 1)
  return html`<ul class="members">!${sorted.map(member => {
    const role = member.leader ? 'leader' : member.role
    const percent = catchUpPercent(view, member)
    const details = [
      member.version === null ? '' : `etcd ${member.version}`,
      member.dbSize === null ? '' : formatSize(member.dbSize),
      member.raftLag === null || member.raftLag < 100 ? '' : `${member.raftLag} entries behind`
    ]
    const { certificateExpiresAt: expiresAt } = member
    return html`<li class="${member.health} ${member.role}">
  !${renderMemberIcon(member, percent)}
  <div>
    <h3>${member.name}</h3>
    <p>${role}, ${HEALTH_LABELS[member.health]}${percent === undefined ? '' : `, ${percent}% caught up`}</p>
    <p class="details">${details.filter(detail => detail !== '').join(' · ')}</p>
    !${expiresAt === null ? '' : html`<p class="details">certificate expires ${formatExpiry(expiresAt)}</p>`}
    <p class="details" title="member ID and peer URL">${member.id}<br>${member.peerURLs.join(', ')}</p>
  </div>
</li>`
  })}</ul>`
}

/** Renders a ring that is full for a voter, shows progress for a learner, and is crossed out if it is down. */
function renderMemberIcon ({ role, health }: MemberSummary, percent: number | undefined): string {
  const filled = role === 'voter' ? 100 : percent ?? 0
  const ring = 'cx="20" cy="20" r="16"'
  let center = ''
  if (health === 'down') center = '<path d="M14 14l12 12M26 14 14 26"/>'
  else if (health === 'unreachable') center = '<path d="M13 20h14"/>'
  else if (health === 'slow' || health === 'stalled') center = '<path d="M20 11v9h7"/>'
  else if (role === 'voter') center = '<circle class="dot" cx="20" cy="20" r="7"/>'
  return html`<svg viewBox="0 0 40 40" aria-hidden="true">
    <circle class="track" !${ring}/>
    <circle class="progress" !${ring} pathLength="100" stroke-dasharray="${filled} 100" transform="rotate(-90 20 20)"/>
    !${center}
  </svg>`
}

/** Returns the percentage of the leader's log that a learner has applied, or undefined if unknown or not a learner. */
function catchUpPercent (view: ClusterView, { id, role }: MemberSummary): number | undefined {
  const learner = view.members.find(member => hexId(member.id) === id)?.status
  const leader = view.members.find(member => member.id === view.leader)?.status
  if (role === 'voter' || learner === undefined || leader === undefined || leader.raftIndex === 0n) return undefined
  return Math.min(100, Number(learner.raftAppliedIndex * 100n / leader.raftIndex))
}

function renderAdmission (view: ClusterView, { lock, queue, replacements }: AdmissionStatus): string {
  return html`!${renderCurrentJoin(view, lock)}
<h3 class="queue">Queue</h3>
!${renderQueue(queue)}!${renderReplacements(replacements)}`
}

function renderReplacements (replacements: AdmissionStatus['replacements']): string {
  if (replacements.length === 0) return ''
  return html`<h3 class="queue">Waiting to rejoin</h3><ol class="queue">!${replacements.map(entry => {
    const details = `replaces its old member ${formatReplacementTime(entry)}`
    return html`<li><span>${entry.node}</span> <span class="details">${details}</span></li>`
  })}</ol>`
}

function renderCurrentJoin (view: ClusterView, lock: AdmissionStatus['lock']): string {
  const [pending] = pendingMembers(view)
  const node = pending === undefined ? lock?.node : displayName(view, pending)
  if (node === undefined) return html`<p class="empty">No join in progress.</p>`
  const record = pending === undefined ? undefined : view.records.get(pending.id)
  const since = record?.addedAt ?? lock?.since ?? ''
  const steps = [
    { label: 'admitted', isDone: pending !== undefined },
    { label: 'started', isDone: pending !== undefined && pending.name !== '' },
    { label: 'promoted', isDone: false }
  ]
  const currentIndex = steps.findIndex(({ isDone }) => !isDone)
  const items = steps.map(({ label, isDone }, index) => {
    const unfinishedClass = index === currentIndex ? 'current' : 'upcoming'
    return html`<li class="${isDone ? 'done' : unfinishedClass}">${label}</li>`
  })
  return html`<div class="joining">
  <h3>${node}</h3> !${since === '' ? '' : html`<p>joining for !${renderElapsed(since)}</p>`}
  <ol class="steps">!${items}</ol>
  !${lock?.message ? html`<p class="details">!${renderInlineCode(lock.message)}</p>` : ''}
</div>`
}

function renderQueue (queue: AdmissionStatus['queue']): string {
  if (queue.length === 0) return html`<p class="empty">The queue is empty.</p>`
  return html`<ol class="queue">!${queue.map(({ node, since, estimatedWaitSeconds }) => {
    const elapsed = since === '' ? '' : html`queued for !${renderElapsed(since)}, `
    const remaining = estimatedWaitSeconds === null ? 'no estimate' : `about ${estimatedWaitSeconds} s remaining`
    return html`<li><span>${node}</span> <span class="details">!${elapsed}${remaining}</span></li>`
  })}</ol>`
}

/** Renders a placeholder that the browser fills in, so that the server need not send an update every second. */
function renderElapsed (since: string): string {
  return html`<time datetime="${since}"></time>`
}

/** Keyed by phase name, which is also the CSS class of the phase's bar segment. */
const PHASE_LABELS = {
  queued: 'queued for',
  starting: 'started after',
  syncing: 'caught up in',
  evicted: 'evicted after'
} as const

interface JoinPhase {
  readonly name: keyof typeof PHASE_LABELS
  /** Zero if the phase has not finished. */
  readonly durationMs: number
}

/** Renders a table of joins with a timeline for each. The longest join that did not fail determines the scale. */
function renderJoins (joins: readonly JoinHistoryEntry[]): string {
  if (joins.length === 0) return html`<p class="empty">No joins yet.</p>`
  const durationsMs = joins
    .filter(({ evictedAt }) => evictedAt === undefined)
    .map(join => splitIntoPhases(join).reduce((sum, { durationMs }) => sum + durationMs, 0))
  const fullWidthMs = Math.max(1, ...durationsMs)
  return html`<table>
<thead><tr><th scope="col">Node</th><th scope="col">Result</th><th scope="col">Time</th></tr></thead>
<tbody>!${joins.map(join => renderJoinRow(join, fullWidthMs))}</tbody></table>`
}

function renderJoinRow (join: JoinHistoryEntry, fullWidthMs: number): string {
  const phases = splitIntoPhases(join)
  let x = 0
  const segments = phases.map(({ name, durationMs }) => {
    const width = Math.min(100 - x, durationMs / fullWidthMs * 100)
    const segment = html`<rect class="${name}" x="${x}%" width="${width}%" height="8"/>`
    x += width
    return segment
  })
  const timings = phases
    .filter(({ durationMs }) => durationMs >= 50)
    .map(({ name, durationMs }) => `${PHASE_LABELS[name]} ${formatSeconds(durationMs)}`)
  const changedAt = join.removedAt ?? join.evictedAt ?? join.promotedAt ?? join.addedAt
  return html`<tr><th scope="row">${join.node}</th>
<td>
  <svg aria-hidden="true" width="100%" height="8">!${segments}</svg>
  <p>${formatOutcome(join)}</p><p class="details">${timings.join(', ')}</p>
</td>
<td><time datetime="${changedAt}" data-ago></time></td></tr>`
}

function splitIntoPhases ({ requestedAt, addedAt, startedAt, promotedAt, evictedAt }: JoinHistoryEntry): JoinPhase[] {
  return [
    { name: 'queued', durationMs: elapsedMs(requestedAt, addedAt) },
    { name: 'starting', durationMs: elapsedMs(addedAt, startedAt) },
    { name: 'syncing', durationMs: elapsedMs(startedAt, promotedAt) },
    { name: 'evicted', durationMs: elapsedMs(startedAt ?? addedAt, evictedAt) }
  ]
}

/** Returns the time between two timestamps, clamped to zero because they may come from different hosts' clocks. */
function elapsedMs (from: string | undefined, to: string | undefined): number {
  return from === undefined || to === undefined ? 0 : Math.max(0, Date.parse(to) - Date.parse(from)) || 0
}

function formatOutcome ({ promotedAt, evictedAt, evictingAt, removedAt, message, origin }: JoinHistoryEntry): string {
  const suffix = origin === 'adopted' ? ' (added externally)' : ''
  if (removedAt !== undefined) return `removed: ${message ?? 'unreachable'}`
  if (promotedAt !== undefined) return `promoted to voter${suffix}`
  if (evictedAt === undefined && evictingAt === undefined) return `in progress${suffix}`
  return message === undefined ? `evicted${suffix}` : `evicted: ${message}${suffix}`
}

function renderServers ({ replicas }: AdmissionStatus): string {
  const items = replicas.map(({ address, version }) =>
    html`<li>${address} <span class="details">${version}</span></li>`)
  return html`<ul>!${items}</ul>`
}
