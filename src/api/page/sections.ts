/** Renders the sections of the status page. The `html` tag escapes every `${value}`; `!${value}` inserts raw HTML. */
import { html } from 'ghtml'
import type { Policy } from '../../admission/rules/policy.ts'
import { displayName, pendingMembers, reportsNoLeader } from '../../admission/rules/quorum.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import type { HistoryEvent } from '../../admission/state/history.ts'
import { formatExpiry } from '../../lib/duration.ts'
import { hexId } from '../../lib/etcd.ts'
import { formatSize } from '../../lib/size.ts'
import type {
  AdmissionStatus, MaintenanceStatus, MembershipStatus, MemberSummary
} from '../schemas/schemas.ts'
import { formatReplacementTime } from '../status/countdowns.ts'
import { createFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'
import { describeEvent, mergeHistory } from '../status/history.ts'
import { reportAdmission, reportMembers } from '../status/report.ts'
import type { ProtectionReport } from '../status/report.ts'
import { describeOtherChange, renderMessage, renderSummary } from './banner.ts'
import { isolateEvent, isolateValues, renderText } from './text.ts'

const MAX_EVENTS = 20
const SPLIT_BRAIN = createFinding(
  'SplitBrain',
  'Clients may reach two clusters (split brain). This page shows only one of them.',
  'Run `lockkeeper status` on a node. It names both clusters, and the command that keeps either.'
)

/** HTML fragments, keyed by the ID of the element that each one fills. A section that is not current is absent. */
interface Sections {
  readonly summary: string
  readonly members?: string
  readonly admission?: string
  readonly history?: string
  readonly servers?: string
}

/** Renders the sections for which a view has current data. In a stale view, only the probes are current. */
export function renderSections (
  clusterView: ClusterView, policy: Policy, protection?: ProtectionReport, hasSplitBrain = false,
  clientFindings: readonly Finding[] = [], events: readonly HistoryEvent[] = []
): Sections {
  const view = isolateValues(clusterView)
  const membership = reportMembers(view)
  const admission = reportAdmission(view, policy, protection)
  const findings = [...hasSplitBrain ? [SPLIT_BRAIN] : [], ...admission.findings, ...clientFindings]
  const probed = {
    summary: renderSummary(view, membership, { ...admission, findings }, protection),
    members: renderQuorumBar(membership) + renderMembers(view, membership)
  }
  if (view.stale) return probed
  return {
    ...probed,
    admission: renderAdmission(view, admission),
    history: renderHistory(clusterView, events),
    servers: renderServers(admission)
  }
}

/** Renders a bar with one segment per voter, ready voters first, and a marker at the quorum size. */
function renderQuorumBar ({ members, quorum, failureTolerance, stale }: MembershipStatus): string {
  const voterCount = members.filter(({ role }) => role === 'voter').length
  const readyCount = quorum + failureTolerance
  const hasTurn = members.some(({ maintenance }) => maintenance !== undefined)
  const width = 100 / Math.max(1, voterCount)
  const segments = Array.from({ length: voterCount }, (_, index) => {
    const unready = index === readyCount && hasTurn ? 'away' : 'not-ready'
    const state = index < readyCount ? 'ready' : unready
    return html`<rect class="${state}" x="${index * width + 0.6}%" y="6" width="${width - 1.2}%" height="12" rx="3"/>`
  })
  const marker = html`<line x1="${quorum * width}%" x2="${quorum * width}%" y1="0" y2="24"/>`
  return html`<figure class="quorum ${stale ? 'unconfirmed' : 'confirmed'}">
  <svg aria-hidden="true" width="100%" height="24">!${segments}!${marker}</svg>
  <figcaption>Voters ready: ${readyCount} of ${voterCount}. Quorum: ${quorum}.</figcaption>
</figure>`
}

const HEALTH_LABELS = {
  healthy: 'healthy',
  reachable: 'peer port reachable',
  leaderless: 'has no leader',
  slow: 'slow',
  stalled: 'stalled',
  down: 'down',
  unreachable: 'unreachable',
  unstarted: 'not started',
  away: 'down as planned'
} as const

type ShownHealth = keyof typeof HEALTH_LABELS

function renderTurn ({ restart, since, user, reason }: MaintenanceStatus): string {
  const state = restart ? 'restarting' : 'in maintenance'
  return html`<p>${state} for !${renderElapsed(since)}, by !${renderText(user)}: !${renderText(reason)}</p>`
}

function renderMembers (view: ClusterView, { members }: MembershipStatus): string {
  // etcd lists members by ID, which is arbitrary.
  const sorted = members.toSorted((a, b) => a.name < b.name ? -1 : 1)
  return html`<ul class="members">!${sorted.map(member => {
    const role = member.leader ? 'leader' : member.role
    const percent = catchUpPercent(view, member)
    const details = [
      member.version === null ? '' : `etcd ${member.version}`,
      formatDatabaseSize(member),
      member.raftLag === null || member.raftLag < 100 ? '' : `${member.raftLag} entries behind`
    ]
    const { certificateExpiresAt: expiresAt, maintenance } = member
    const health = chooseHealth(view, member)
    return html`<li class="${health} ${member.role}">
  !${renderMemberIcon(member, health, percent)}
  <div>
    <h3>!${renderText(member.name)}</h3>
    <p>${role}, ${HEALTH_LABELS[health]}${percent === undefined ? '' : `, ${percent}% caught up`}</p>
    !${maintenance === undefined ? '' : renderTurn(maintenance)}
    <p class="details">${details.filter(detail => detail !== '').join(' · ')}</p>
    !${expiresAt === null ? '' : html`<p class="details">certificate expires ${formatExpiry(expiresAt)}</p>`}
    <p class="details" title="member ID and peer URL">${member.id}<br>!${renderText(member.peerURLs.join(', '))}</p>
  </div>
</li>`
  })}</ul>`
}

function chooseHealth (view: ClusterView, { id, health, maintenance }: MemberSummary): ShownHealth {
  if (maintenance !== undefined && (health === 'down' || health === 'unreachable')) return 'away'
  const isLeaderless = view.members.some(member => hexId(member.id) === id && reportsNoLeader(member))
  return health === 'reachable' && isLeaderless ? 'leaderless' : health
}

function formatDatabaseSize ({ dbSize, dbSizeQuota }: MemberSummary): string {
  if (dbSize === null) return ''
  return dbSizeQuota === null ? formatSize(dbSize) : `${formatSize(dbSize)} of ${formatSize(dbSizeQuota)}`
}

/** Renders a ring that is full for a voter, shows progress for a learner, and is crossed out if it is down. */
function renderMemberIcon ({ role }: MemberSummary, health: ShownHealth, percent: number | undefined): string {
  const filled = role === 'voter' ? 100 : percent ?? 0
  const ring = 'cx="20" cy="20" r="16"'
  let center = ''
  if (health === 'down') center = '<path d="M14 14l12 12M26 14 14 26"/>'
  else if (health === 'unreachable') center = '<path d="M13 20h14"/>'
  else if (health === 'away') center = '<path d="M16 13v14M24 13v14"/>'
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

function renderAdmission (view: ClusterView, { blocker, lock, queue, replacements }: AdmissionStatus): string {
  const isBlocked = blocker !== null && blocker.reason !== 'JoinInProgress'
  const cause = isBlocked ? html`<p class="blocker"><b>Blocked:</b> !${renderMessage(blocker.detail)}.</p>` : ''
  const withoutEstimate = blocker === null ? 'waiting for its next request' : 'no estimate'
  return html`!${cause}!${renderCurrentJoin(view, lock)}
<h3 class="queue">Queue</h3>
!${renderQueue(queue, withoutEstimate)}!${renderReplacements(replacements)}`
}

function renderReplacements (replacements: AdmissionStatus['replacements']): string {
  if (replacements.length === 0) return ''
  return html`<h3 class="queue">Waiting to rejoin</h3><ol class="queue">!${replacements.map(entry => {
    const details = `replaces its old member ${formatReplacementTime(entry)}`
    return html`<li><span>!${renderText(entry.node)}</span> <span class="details">${details}</span></li>`
  })}</ol>`
}

function renderCurrentJoin (view: ClusterView, lock: AdmissionStatus['lock']): string {
  const otherChange = describeOtherChange(view)
  if (otherChange !== undefined) return html`<p>!${renderText(otherChange)}</p>`
  const [pending] = pendingMembers(view)
  const node = pending === undefined ? lock?.node : displayName(view, pending)
  if (node === undefined) return html`<p class="empty">No join in progress.</p>`
  // The lock names a member that is not pending just after a promotion, and while an older server removes it.
  if (pending === undefined && lock?.memberId !== null) return html`<p>!${renderText(node)} is joining or leaving.</p>`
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
  <h3>!${renderText(node)}</h3> !${since === '' ? '' : html`<p>joining for !${renderElapsed(since)}</p>`}
  <ol class="steps">!${items}</ol>
  !${lock?.message ? html`<p class="details">!${renderMessage(lock.message)}</p>` : ''}
</div>`
}

/** @param withoutEstimate the text for a joiner whose wait cannot be estimated */
function renderQueue (queue: AdmissionStatus['queue'], withoutEstimate: string): string {
  if (queue.length === 0) return html`<p class="empty">The queue is empty.</p>`
  return html`<ol class="queue">!${queue.map(({ node, since, estimatedWaitSeconds }) => {
    const elapsed = since === '' ? '' : html`queued for !${renderElapsed(since)}, `
    const remaining = estimatedWaitSeconds === null ? withoutEstimate : `about ${estimatedWaitSeconds} s remaining`
    return html`<li><span>!${renderText(node)}</span> <span class="details">!${elapsed}${remaining}</span></li>`
  })}</ol>`
}

/** Renders a placeholder that the browser fills in, so that the server need not send an update every second. */
function renderElapsed (since: string): string {
  return html`<time datetime="${since}"></time>`
}

function renderHistory ({ records, members }: ClusterView, stored: readonly HistoryEvent[]): string {
  const events = mergeHistory(stored, [...records.values()], members)
  if (events.length === 0) return html`<p class="empty">No events yet.</p>`
  const rows = events.slice(0, MAX_EVENTS).map(isolateEvent).map(event => html`<tr>
<th scope="row">!${renderText(event.actor)}</th><td>!${renderText(describeEvent(event))}</td>
<td><time datetime="${event.at}" data-ago></time></td></tr>`)
  return html`<table>
<thead><tr><th scope="col">Who</th><th scope="col">What</th><th scope="col">Time</th></tr></thead>
<tbody>!${rows}</tbody></table>
!${events.length > MAX_EVENTS ? '<p class="details">For older events, run <code>lockkeeper history</code>.</p>' : ''}`
}

function renderServers ({ replicas }: AdmissionStatus): string {
  const items = replicas.map(({ address, version }) =>
    html`<li>!${renderText(address)} <span class="details">!${renderText(version)}</span></li>`)
  return html`<ul>!${items}</ul>`
}
