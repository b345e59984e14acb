/** Words what a host has found in an election, and what it waits for. */
import type { Message } from '../../lib/message.ts'
import { countDisks, hasSameTerms, listHosts } from './rules.ts'
import type { BootstrapWindow, ElectionFacts, HostSighting, Sighting, WaitReason } from './rules.ts'

const RUNBOOK = '"If the hosts keep waiting" in docs/autoscaling.md'
const RESTORE_HINT = 'If the cluster is lost, restore it'
const REPLACE_HINT = 'If a host is permanently lost, replace the whole group'

function formatTime (timeMs: number): string {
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
export function describeWait (reason: WaitReason, facts: ElectionFacts): Message {
  const evidence = [
    ...describeAddresses(facts.sightings, 'unverified', 'The token\'s CA does not verify'),
    ...describeAddresses(facts.sightings, 'silent', 'No response from')
  ]
  return { ...explain(reason, facts), evidence, runbook: RUNBOOK }
}

function explain (reason: WaitReason, facts: ElectionFacts): Message {
  const { ballot, sightings, expect, window, nowMs } = facts
  const hosts = listHosts(sightings)
  const listNames = (isSelected: (statement: HostSighting['statement']) => boolean): string =>
    hosts.filter(({ statement }) => isSelected(statement)).map(formatHost).join(', ')
  switch (reason) {
    case 'cluster-seen':
      return { summary: 'waiting for a server: this host has known the cluster, so it only joins', hint: RESTORE_HINT }
    case 'deadline-passed':
      return { summary: `waiting for a server: ${describeClosedWindow(window, nowMs)}`, hint: RESTORE_HINT }
    case 'clock-behind':
      return { summary: `waiting for a server: ${describeClosedWindow(window, nowMs)}`, hint: 'Synchronize the clock' }
    case 'unverified':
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
        hint: 'Give each host its own name'
      }
    case 'listening':
      return { summary: `looking for a cluster, and for ${expect} empty ${expect === 1 ? 'host' : 'hosts'}` }
    case 'too-few-hosts': {
      const count = countDisks([ballot, ...hosts.map(({ statement }) => statement)])
      const found = ['this one', ...hosts.map(formatHost)].join(', ')
      return { summary: `waiting for ${expect} empty hosts, and found ${count}: ${found}` }
    }
    case 'no-candidate':
      return { summary: 'waiting for a candidate: every host that responds has withdrawn', hint: REPLACE_HINT }
    case 'promises':
      return { summary: `waiting for ${listNames(({ promise }) => promise !== ballot.diskId)} to promise this host` }
    case 'founder': {
      const founder = listNames(({ diskId }) => diskId === ballot.promise)
      if (founder !== '') return { summary: `waiting for ${founder} to create the cluster` }
      const summary = 'waiting for the elected host, which is silent and may have created the cluster'
      return { summary, hint: REPLACE_HINT }
    }
  }
}

function describeAddresses (sightings: readonly Sighting[], kind: 'silent' | 'unverified', prefix: string): string[] {
  const matching = sightings.flatMap(other => other.kind === kind ? `${new URL(other.url).host} (${other.detail})` : [])
  return matching.length === 0 ? [] : [`${prefix} ${matching.join(', ')}`]
}
