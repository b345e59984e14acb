/** The status page's sections as HTML. `html` escapes all that comes from outside. */
import { html } from 'ghtml'
import { unavailableFinding } from '../../diagnostics/findings.ts'
import { displayName, pendingMembers } from '../../admission/rules/quorum.ts'
import { hexId } from '../../admission/rules/types.ts'
import type { ClusterView, Wait } from '../../admission/rules/types.ts'
import type { Policy } from '../../admission/rules/policy.ts'
import { reportAdmission, reportJoins, reportMembers, formatFailureTolerance } from '../../diagnostics/status-report.ts'
import type { AdmissionStatus, JoinHistoryEntry, MemberSummary, MembershipStatus } from '../../api/schemas.ts'
import { formatSize } from '../../lib/size.ts'

const JOINS_SHOWN = 12

/** By the ID of the element that each one fills. */
export type Sections = Readonly<Record<'state' | 'members' | 'gate' | 'joins' | 'servers', string>>

export function renderSections (view: ClusterView, policy: Policy): Sections {
  const members = reportMembers(view)
  const admission = reportAdmission(view, policy)
  return {
    state: state(members, admission, view.alarms.length > 0),
    members: quorumPicture(members) + memberList(view, members),
    gate: gate(view, admission),
    joins: joins(reportJoins(view).joins.slice(0, JOINS_SHOWN)),
    servers: servers(admission)
  }
}

/** While no etcd answers: the other sections stay as they were. */
export function renderUnavailable (trouble: Wait): Pick<Sections, 'state'> {
  return { state: verdict('bad', 'This server cannot see the cluster.', [unavailableFinding(trouble)]) }
}

function state (members: MembershipStatus, { findings: advice, blocker: obstacle }: AdmissionStatus, isAlarmed: boolean): string {
  const { quorum, failureTolerance: tolerance, stale } = members
  let mood: Mood = 'good'
  if (isAlarmed || (tolerance === 0 && quorum > 1)) mood = 'warn'
  if (stale || tolerance < 0) mood = 'bad'
  let next = ''
  if (obstacle === null) next = 'The next controller that asks is let in.'
  else if (advice.length === 0) next = 'One controller is joining; the others wait for their turn.'
  return verdict(mood, formatFailureTolerance(members), advice, next)
}

type Mood = 'good' | 'warn' | 'bad'

/** The sign and the words show the mood, not the colour alone. */
function verdict (mood: Mood, headline: string, advice: AdmissionStatus['findings'], next = ''): string {
  const sign = { good: 'M4 10.5 8.5 15 16 6', warn: 'M10 4v8m0 3v1.5', bad: 'M5 5l10 10M15 5 5 15' }[mood]
  const items = advice.map(({ severity: level, message: what, remediation: todo }) =>
    html`<li class="${level}"><strong>${what}</strong> !${prose(todo)}</li>`)
  return html`<div class="verdict ${mood}">
  <svg viewBox="0 0 20 20" aria-hidden="true"><path d="${sign}"/></svg>
  <div><p class="headline">${headline}</p>!${next === '' ? '' : html`<p>${next}</p>`}</div>
</div>
!${items.length === 0 ? '' : html`<ul class="advice">!${items}</ul>`}`
}

/** Text between backticks is a command. */
function prose (text: string): string {
  return text.split('`').map((part, at) => at % 2 === 0 ? html`${part}` : html`<code>${part}</code>`).join('')
}

/** A bar with a place for each voter, those alive first, and a mark at the quorum. */
function quorumPicture ({ members, quorum, failureTolerance: tolerance }: MembershipStatus): string {
  const voters = members.filter(({ role }) => role === 'voter').length
  const alive = quorum + tolerance
  const width = 100 / Math.max(1, voters)
  const places = Array.from({ length: voters }, (_, at) => {
    const state = at < alive ? 'alive' : 'gone'
    return html`<rect class="${state}" x="${at * width + 0.6}%" y="6" width="${width - 1.2}%" height="12" rx="3"/>`
  })
  const mark = quorum * width
  const who = voters === 1 ? 'The only voter' : `${alive} of ${voters} voters`
  return html`<figure class="quorum">
  <svg aria-hidden="true" width="100%" height="24">!${places}<line x1="${mark}%" x2="${mark}%" y1="0" y2="24"/></svg>
  <figcaption>${who} ${alive === 1 ? 'is' : 'are'} alive; ${quorum} must be.</figcaption>
</figure>`
}

function memberList (view: ClusterView, { members }: MembershipStatus): string {
  return html`<ul class="members">!${members.map(member => {
    const kind = member.leader ? 'leader' : member.role
    const caughtUp = progress(view, member)
    const facts = [
      member.version === null ? '' : `etcd ${member.version}`,
      member.dbSize === null ? '' : formatSize(member.dbSize),
      member.raftLag === null || member.raftLag < 100 ? '' : `${member.raftLag} entries behind`
    ]
    return html`<li class="${member.health} ${member.role}">
  !${ring(member, caughtUp)}
  <div>
    <h3>${member.name}</h3>
    <p>${kind}, ${HEALTH[member.health]}${caughtUp === undefined ? '' : `, ${caughtUp} % caught up`}</p>
    <p class="facts">${facts.filter(fact => fact !== '').join(' · ')}</p>
    <p class="facts" title="member ID and peer URL">${member.id}<br>${member.peerURLs.join(', ')}</p>
  </div>
</li>`
  })}</ul>`
}

const HEALTH = {
  healthy: 'healthy',
  reachable: 'answers at its peer port',
  unreachable: 'does not answer',
  unstarted: 'has not started yet'
} as const

/** Full for a voter, filling up for a learner, crossed out for a member that does not answer. */
function ring ({ role, health }: MemberSummary, caughtUp: number | undefined): string {
  const filled = role === 'voter' ? 100 : caughtUp ?? 0
  const circle = 'cx="20" cy="20" r="16"'
  let centre = ''
  if (health === 'unreachable') centre = '<path d="M14 14l12 12M26 14 14 26"/>'
  else if (role === 'voter') centre = '<circle class="core" cx="20" cy="20" r="7"/>'
  return html`<svg viewBox="0 0 40 40" aria-hidden="true">
    <circle class="track" !${circle}/>
    <circle class="level" !${circle} pathLength="100" stroke-dasharray="${filled} 100" transform="rotate(-90 20 20)"/>
    !${centre}
  </svg>`
}

/** How much of the leader's log a learner has applied, in percent; undefined for a voter, or where it is unknown. */
function progress (view: ClusterView, { id, role }: MemberSummary): number | undefined {
  const own = view.members.find(member => hexId(member.id) === id)?.status
  const leader = view.members.find(member => member.id === view.leader)?.status
  if (role === 'voter' || own === undefined || leader === undefined || leader.raftIndex === 0n) return undefined
  return Math.min(100, Number(own.raftAppliedIndex * 100n / leader.raftIndex))
}

function gate (view: ClusterView, { lock: slot, queue: line }: AdmissionStatus): string {
  return html`!${joining(view, slot)}
<h3 class="line">Waiting</h3>
!${waiting(line)}`
}

/** Who is being let in, and how far that is. */
function joining (view: ClusterView, slot: AdmissionStatus['lock']): string {
  const [pending] = pendingMembers(view)
  const node = pending === undefined ? slot?.node : displayName(view, pending)
  if (node === undefined) return html`<p class="none">Nobody is joining.</p>`
  const record = pending === undefined ? undefined : view.records.get(pending.id)
  const since = record?.addedAt ?? slot?.since ?? ''
  const steps: ReadonlyArray<readonly [string, boolean]> = [
    ['let in', pending !== undefined],
    ['started', pending !== undefined && pending.name !== ''],
    ['voter', false]
  ]
  const current = steps.findIndex(([, isDone]) => !isDone)
  const items = steps.map(([step, isDone], at) => {
    const open = at === current ? 'now' : 'later'
    return html`<li class="${isDone ? 'done' : open}">${step}</li>`
  })
  return html`<div class="joining">
  <h3>${node}</h3> !${since === '' ? '' : html`<p>for !${clock(since)}</p>`}
  <ol class="steps">!${items}</ol>
  !${slot?.message ? html`<p class="facts">!${prose(slot.message)}</p>` : ''}
</div>`
}

function waiting (line: AdmissionStatus['queue']): string {
  if (line.length === 0) return html`<p class="none">Nobody is waiting.</p>`
  return html`<ol class="line">!${line.map(({ node, since, estimatedWaitSeconds: expected }) => {
    const soFar = since === '' ? '' : html`waiting for !${clock(since)}, `
    return html`<li><span>${node}</span> <span class="facts">!${soFar}its turn in about ${expected} s</span></li>`
  })}</ol>`
}

/** The page itself keeps the time, or every second would be a change to send. */
function clock (since: string): string {
  return html`<time datetime="${since}" data-for></time>`
}

/** The last joins, each with a bar of its phases, on a scale that fits the longest successful one. */
function joins (last: readonly JoinHistoryEntry[]): string {
  if (last.length === 0) return html`<p class="none">Nobody has joined yet.</p>`
  const spans = last.map(spansOf)
  const successful = spans.filter((_, at) => last[at]?.promotedAt !== undefined)
  const longest = Math.max(1, ...successful.map(parts => parts.reduce((sum, [, ms]) => sum + ms, 0)))
  return html`<table>
<thead><tr><th scope="col">Controller</th><th scope="col">Result</th><th scope="col">When</th></tr></thead>
<tbody>!${last.map((join, at) => {
  const parts = spans[at] ?? []
  let x = 0
  const bars = parts.map(([what, ms]) => {
    const width = Math.min(100 - x, ms / longest * 100)
    const bar = html`<rect class="${what}" x="${x}%" width="${width}%" height="8"/>`
    x += width
    return bar
  })
  const words = parts.filter(([, ms]) => ms >= 50).map(([what, ms]) => `${SPAN[what]} ${seconds(ms)}`).join(', ')
  const result = outcome(join)
  return html`<tr><th scope="row">${join.node}</th>
<td><svg aria-hidden="true" width="100%" height="8">!${bars}</svg><p>${result}</p><p class="facts">${words}</p></td>
<td><time datetime="${join.evictedAt ?? join.promotedAt ?? join.addedAt}" data-ago></time></td></tr>`
})}</tbody></table>`
}

type Span = 'waited' | 'starting' | 'learning' | 'lost'
const SPAN: Readonly<Record<Span, string>> = {
  waited: 'waited',
  starting: 'started after',
  learning: 'caught up in',
  lost: 'given up after'
}

/** How long each phase took. Milliseconds; 0 for one that has not ended. */
function spansOf (join: JoinHistoryEntry): ReadonlyArray<readonly [Span, number]> {
  const { requestedAt: askedAt, addedAt, startedAt, promotedAt, evictedAt } = join
  return [
    ['waited', between(askedAt, addedAt)],
    ['starting', between(addedAt, startedAt)],
    ['learning', between(startedAt, promotedAt)],
    ['lost', between(startedAt ?? addedAt, evictedAt)]
  ]
}

/** Milliseconds; never negative, though the times may come from different hosts' clocks. */
function between (from: string | undefined, to: string | undefined): number {
  return from === undefined || to === undefined ? 0 : Math.max(0, Date.parse(to) - Date.parse(from)) || 0
}

function outcome ({ promotedAt, evictedAt, evictingAt, message: why, origin }: JoinHistoryEntry): string {
  const by = origin === 'adopted' ? ' (added by somebody else)' : ''
  if (promotedAt !== undefined) return `became a voter${by}`
  if (evictedAt !== undefined || evictingAt !== undefined) return `removed${why === undefined ? '' : `: ${why}`}${by}`
  return `is joining${by}`
}

function servers ({ replicas }: AdmissionStatus): string {
  const items = replicas.map(({ address, version }) =>
    html`<li>${address} <span class="facts">${version}</span></li>`)
  return html`<ul>!${items}</ul>`
}

function seconds (ms: number): string {
  return ms < 10_000 ? `${(ms / 1_000).toFixed(1)} s` : `${Math.round(ms / 1_000)} s`
}
