/** Renders the banner of the status page. The `html` tag escapes every `${value}`; `!${value}` inserts raw HTML. */
import { html } from 'ghtml'
import { displayName, pendingMembers } from '../../admission/rules/quorum.ts'
import type { ClusterView, Wait } from '../../admission/rules/types.ts'
import type { FindingCode } from '../schemas/finding-codes.ts'
import type { AdmissionStatus, MembershipStatus } from '../schemas/schemas.ts'
import { groupByRemediation, unavailableFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'
import { formatFailureTolerance } from '../status/report.ts'
import type { ProtectionReport } from '../status/report.ts'
import { renderText } from './text.ts'

export const UNKNOWN_HEADLINE = 'Cluster status unknown'
export const ALARM_HEADLINE = 'etcd rejects writes'

/** Each level has an icon (an SVG path) and a prefix for the tab's title, so that nothing relies on color alone. */
const LEVELS = {
  ok: { icon: 'M4 10.5 8.5 15 16 6', prefix: 'OK: ' },
  warning: { icon: 'M10 3v9m0 4.5v.1', prefix: 'Warning: ' },
  critical: { icon: 'M5 5l10 10M15 5 5 15', prefix: 'Critical: ' },
  unknown: { icon: 'M6 6.5a4 3.8 0 1 1 6 3.2c-1.3.8-2 1.4-2 2.8m0 4.5v.1', prefix: '' },
  neutral: { icon: 'M5 10h10', prefix: '' }
} as const

type BannerLevel = keyof typeof LEVELS

/** The findings that are critical however many voters are ready. */
const CRITICAL_HEADLINES: Readonly<Partial<Record<FindingCode, string>>> = {
  SplitBrain: 'Split brain',
  AlarmActive: ALARM_HEADLINE
}

/** Any span in backticks. */
const QUOTED_SPAN = /`([^`]+)`/
/** A message can include text that others chose, such as a name, in which backticks mean nothing. */
const QUOTED_COMMAND = /`((?:lockkeeper|etcdctl|k0s) [^`]+)`/

/** Renders the banner and the findings for a view of the cluster. */
export function renderSummary (
  view: ClusterView, membership: MembershipStatus, admission: AdmissionStatus, protection?: ProtectionReport
): string {
  const level = chooseLevel(membership, admission)
  const state = describeAdmission(view, admission)
  const subtitle = protection === undefined ? state : `${protection.summary}. ${state}`
  const cause = admission.findings.map(({ code }) => CRITICAL_HEADLINES[code]).find(text => text !== undefined)
  const tolerance = formatFailureTolerance(membership)
  const headline = cause === undefined ? tolerance : `${cause}. ${tolerance}`
  return renderBanner(level, headline, subtitle) + renderFindings(admission.findings)
}

/** Renders the banner for a server that has no recent view of the cluster. */
export function renderOutage (outage: Wait): string {
  return renderBanner('unknown', UNKNOWN_HEADLINE, 'The server cannot read from etcd, so it admits no joiners.') +
    renderFindings([unavailableFinding(outage)])
}

/** Renders a banner. The browser takes the tab's title from it. */
export function renderBanner (level: BannerLevel, headline: string, subtitle: string): string {
  const { icon, prefix } = LEVELS[level]
  return html`<div class="banner ${level}" role="status" data-title="${prefix}${headline}">
  <svg viewBox="0 0 20 20" aria-hidden="true"><path d="${icon}"/></svg>
  <div><p class="headline">${headline}</p><p class="subtitle">!${renderText(subtitle)}</p></div>
</div>`
}

/** Escapes a message, and converts the commands that it quotes to code elements. */
export function renderMessage (text: string): string {
  return renderText(text, QUOTED_COMMAND)
}

/** Escapes advice, and converts its spans in backticks to code elements. */
export function renderAdvice (text: string): string {
  return renderText(text, QUOTED_SPAN)
}

/** The banner is green only if there is nothing to report. */
function chooseLevel (membership: MembershipStatus, { findings, blocker }: AdmissionStatus): BannerLevel {
  const { quorum, failureTolerance, quorumState } = membership
  const lacksQuorum = quorumState === 'lost' || quorumState === 'isolated'
  if (lacksQuorum || findings.some(({ code }) => code in CRITICAL_HEADLINES)) return 'critical'
  const isBlocked = blocker !== null && blocker.reason !== 'JoinInProgress'
  const isFragile = failureTolerance <= 0 && quorum > 1
  return findings.length > 0 || isBlocked || isFragile ? 'warning' : 'ok'
}

/** States whether a new joiner can be admitted. The findings and the section on admission give the details. */
function describeAdmission (view: ClusterView, { blocker, findings, lock }: AdmissionStatus): string {
  if (blocker === null) return findings.length === 0 ? 'Ready to admit new members.' : 'Admission is open.'
  if (view.stale) return 'Admission is blocked.'
  const [pending] = pendingMembers(view)
  const otherChange = describeOtherChange(view)
  if (blocker.reason === 'JoinInProgress' && otherChange !== undefined) {
    return `${otherChange} New joiners will be queued.`
  }
  if (blocker.reason !== 'JoinInProgress') {
    const isJoining = otherChange === undefined && (pending !== undefined || lock !== null)
    return isJoining ? 'Admission is blocked. An earlier join is in progress.' : 'Admission is blocked.'
  }
  const isStuck = pending?.isLearner === false || findings.some(({ code }) => code === 'LearnerStuck')
  return pending !== undefined && isStuck
    ? `Admission is blocked: the join of ${displayName(view, pending)} is stuck.`
    : 'A join is in progress. New joiners will be queued.'
}

/** Returns a sentence if the join lock is held for a removal or a turn, which block joiners as a join does. */
export function describeOtherChange ({ lock }: ClusterView): string | undefined {
  if (lock?.value.isRemoval === true) return `${lock.value.node || 'A member'} is being removed.`
  return lock?.value.operation === 'maintenance' ? `${lock.value.node} is taking its turn to go down.` : undefined
}

/** Lists the errors first. */
function renderFindings (findings: readonly Finding[]): string {
  if (findings.length === 0) return ''
  const sorted = findings.toSorted((a, b) => Number(b.severity === 'error') - Number(a.severity === 'error'))
  return html`<ul class="findings">!${groupByRemediation(sorted).map(group => {
    const messages = group.findings.map(({ message }) => html`<p><strong>!${renderMessage(message)}</strong></p>`)
    const severity = group.findings[0]?.severity
    return html`<li class="${severity}">!${messages}<p>!${renderAdvice(group.remediation)}</p></li>`
  })}</ul>`
}
