/** Words what a host has found in an election, and what it waits for. */
import { isIP } from 'node:net'
import { formatDuration } from '../../../lib/duration.ts'
import type { Message } from '../../../lib/message.ts'
import { urlHost } from '../../../lib/net.ts'
import { CLOCK_SKEW_MS } from '../../../pki/validity.ts'
import { EMPTY_HISTORY } from './history.ts'
import type { PollHistory } from './history.ts'
import { countDisks, findSilentFounder, hasSameTerms, listBallots, listHosts, locateTime } from './rules.ts'
import type { BootstrapWindow, ElectionFacts, HostSighting, Sighting, UnverifiedCause, WaitReason } from './rules.ts'

const RUNBOOK = '"If the hosts keep waiting" in docs/autoscaling.md'
const NEW_ELECTION = 'start a new election: stop all hosts, run `lockkeeper token pre-shared --bootstrap-for 2h` ' +
  'with your earlier options, and boot hosts with the new files'
/** A host issues the certificate for its statement once, by the clock that it has then. */
const CLOCK_HINT = 'Synchronize the clocks, and restart the command on the host whose clock was wrong'
const PEERS_HINT = 'add --peers with the names or addresses of the hosts themselves'
const MINUTE_MS = 60_000

const UNVERIFIED_PREFIXES: Readonly<Record<UnverifiedCause, string>> = {
  ca: 'The token\'s CA does not verify',
  time: 'By this host\'s clock, there is no valid certificate at',
  name: 'A server with the token\'s CA, but for another name, responds at'
}

/** What explains a wait, besides the facts on which it was decided. */
export interface WaitContext {
  readonly history: PollHistory
  /** Whether nothing has changed for longer than a step of a healthy election takes. */
  readonly hasLasted: boolean
  /** Whether this host has no --peers, and so finds the others only by the token's URLs. */
  readonly reliesOnToken: boolean
}

const FIRST_POLL: WaitContext = { history: EMPTY_HISTORY, hasLasted: false, reliesOnToken: false }

/** Formats a time in UTC, to the second. */
export function formatTime (timeMs: number): string {
  return new Date(timeMs).toISOString().replace(/\.\d+Z$/, 'Z')
}

/** Says why the time is outside the window. */
export function describeClosedWindow ({ opensAtMs, closesAtMs }: BootstrapWindow, nowMs: number): string {
  if (nowMs < opensAtMs) return `this host's clock is before ${formatTime(opensAtMs)}, when --pki-dir became valid`
  if (closesAtMs === opensAtMs) return '--pki-dir has no deadline for creating a cluster'
  return `the deadline for creating a cluster passed at ${formatTime(closesAtMs)}`
}

/** Names another host with its address. */
export function formatHost ({ url, statement }: HostSighting): string {
  return `${statement.node} (${new URL(url).host})`
}

/** Explains a wait. */
export function describeWait (reason: WaitReason, facts: ElectionFacts, context = FIRST_POLL): Message {
  const { sightings } = facts
  const { summary, evidence = [], hint } = explain(reason, facts, context)
  const wrongClocks = describeWrongClocks(facts)
  // Every founder is silent for a moment, while its server takes over the port.
  const isSilenceExpected = reason === 'founder' && !context.hasLasted
  const silent = isSilenceExpected ? [] : sightings.filter(sighting => sighting.kind === 'silent')
  const unverified = Object.entries(UNVERIFIED_PREFIXES).flatMap(([cause, prefix]) => {
    return describeAddresses(prefix, listUnverified(sightings).filter(sighting => sighting.cause === cause))
  })
  return {
    summary,
    evidence: [...evidence, ...wrongClocks, ...unverified, ...describeAddresses('No response from', silent)],
    hint: wrongClocks.length > 0 ? CLOCK_HINT : hint,
    runbook: RUNBOOK
  }
}

function explain (reason: WaitReason, facts: ElectionFacts, context: WaitContext): Message {
  const { ballot, sightings, dialers = [], expect, window, nowMs } = facts
  const listNames = (isSelected: (statement: HostSighting['statement']) => boolean): string =>
    listHosts(sightings).filter(({ statement }) => isSelected(statement)).map(formatHost).join(', ')
  switch (reason) {
    case 'cluster-seen':
      return {
        summary: 'waiting for a server: this host has known the cluster, so it only joins',
        hint: 'If the cluster is lost, restore it'
      }
    case 'deadline-passed':
      return {
        summary: `waiting for a server: ${describeClosedWindow(window, nowMs)}`,
        evidence: [`This host's clock shows ${formatTime(nowMs)}`],
        hint: `If the cluster is lost, restore it. If it never existed, ${NEW_ELECTION}`
      }
    case 'clock-behind':
      return { summary: `waiting for a server: ${describeClosedWindow(window, nowMs)}`, hint: 'Synchronize the clock' }
    case 'unverified':
      if (listUnverified(sightings).every(({ cause }) => cause === 'time')) {
        return { summary: 'waiting, because the clock of this host or of another may be wrong', hint: CLOCK_HINT }
      }
      return {
        summary: 'waiting, because an address may belong to another cluster',
        hint: 'If it is not one of the group\'s hosts, remove it from the name'
      }
    case 'other-terms':
      return {
        summary: `waiting, because ${listNames(other => !hasSameTerms(other, facts))} has another group size ` +
          `than ${expect}, or another deadline than ${formatTime(window.closesAtMs)}`,
        hint: 'Give all hosts the same command and directory'
      }
    case 'twin':
      return {
        summary: `waiting, because ${listNames(({ diskId }) => diskId === ballot.diskId)} is a copy of this host`,
        hint: 'Replace the copy with a host that has an empty disk'
      }
    case 'dialed':
      return {
        summary: `waiting, because an etcd at ${dialers.join(', ')} keeps dialing this host's peer port`,
        hint: 'If that is this group\'s cluster, make its servers reachable. Otherwise, remove the member with this ' +
          'host\'s address from that etcd'
      }
    case 'listening':
      return { summary: `looking for a cluster, and for ${expect} empty ${expect === 1 ? 'host' : 'hosts'}` }
    case 'too-few-hosts':
      return explainTooFewHosts(facts, context)
    case 'no-candidate':
      return {
        summary: 'waiting for a candidate: every host that responds has withdrawn',
        hint: `If no other host returns, ${NEW_ELECTION}`
      }
    case 'promises':
      return { summary: `waiting for ${listNames(({ promise }) => promise !== ballot.diskId)} to promise this host` }
    case 'founder':
      return explainFounder(facts, context)
  }
}

function explainTooFewHosts (facts: ElectionFacts, { history, reliesOnToken }: WaitContext): Message {
  const { sightings, expect } = facts
  const waiting = `waiting for ${expect} empty hosts`
  if (reliesOnToken && history.sharedUrl !== undefined) {
    const summary = `${waiting}, but ${new URL(history.sharedUrl).host} is a load balancer, which shows one at a time`
    return { summary, hint: `On every host, ${PEERS_HINT}` }
  }
  const found = ['this one', ...listHosts(sightings).map(formatHost)].join(', ')
  const summary = `${waiting}, and found ${countDisks(listBallots(facts))}: ${found}`
  const hasAddresses = sightings.some(({ url }) => isIP(urlHost(url)) !== 0)
  if (!reliesOnToken || !hasAddresses || history.ownUrls.length > 0) return { summary }
  // A load balancer passes by the hosts that are not ready, and no empty host is.
  return {
    summary,
    evidence: ['The token\'s URL does not lead to this host, so it may be a load balancer without --peers'],
    hint: `If it is one, ${PEERS_HINT}. Otherwise, add this host's address to the name`
  }
}

function explainFounder (facts: ElectionFacts, { history, hasLasted }: WaitContext): Message {
  const silentId = findSilentFounder(listBallots(facts))
  const founder = [...listHosts(facts.sightings), ...history.knownHosts]
    .find(({ statement }) => statement.diskId === (silentId ?? facts.ballot.promise))
  if (silentId === undefined || !hasLasted) {
    const name = founder === undefined ? 'the elected host' : formatHost(founder)
    return { summary: `waiting for ${name} to create the cluster` }
  }
  return {
    summary: 'waiting for the elected host, which is silent and may have created the cluster',
    evidence: founder === undefined ? [] : [`That is ${formatHost(founder)}`],
    hint: `Start that host again. If it is lost, and has not served, ${NEW_ELECTION}`
  }
}

/** Names the clocks that differ by enough to invalidate a certificate, or to disagree on the deadline. */
function describeWrongClocks ({ sightings, window, nowMs }: ElectionFacts): string[] {
  return listHosts(sightings).flatMap(host => {
    const { clockOffsetMs = 0 } = host
    const distanceMs = Math.abs(clockOffsetMs)
    const disagrees = locateTime(window, nowMs + clockOffsetMs) !== locateTime(window, nowMs)
    if (distanceMs < (disagrees ? MINUTE_MS : CLOCK_SKEW_MS)) return []
    const distance = formatDuration(Math.round(distanceMs / MINUTE_MS) * MINUTE_MS)
    return `The clock of ${formatHost(host)} is ${distance} ${clockOffsetMs > 0 ? 'ahead of' : 'behind'} this host's`
  })
}

function listUnverified (sightings: readonly Sighting[]): Array<Extract<Sighting, { kind: 'unverified' }>> {
  return sightings.filter(sighting => sighting.kind === 'unverified')
}

function describeAddresses (prefix: string, sightings: ReadonlyArray<Extract<Sighting, { detail: string }>>): string[] {
  const addresses = sightings.map(({ url, detail }) => `${new URL(url).host} (${detail})`)
  return addresses.length === 0 ? [] : [`${prefix} ${addresses.join(', ')}`]
}
