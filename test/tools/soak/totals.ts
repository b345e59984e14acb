/** Adds up the runs of several seeds. */
import type { Event, History } from './history.ts'

const LABELS: Record<Event['type'], string> = {
  fault: 'Faults, counted per host',
  command: 'Commands',
  remedy: 'Remedies',
  unchecked: 'UNCHECKED',
  violation: 'Violations'
}

export interface Run {
  readonly seed: number
  readonly hasPassed: boolean
  readonly history: History
}

/** Describes the totals, one per line, with the events of each type counted by name. */
export function formatTotals (runs: readonly Run[]): string {
  const histories = runs.map(({ history }) => history)
  const sum = (count: (history: History) => number): number => histories.reduce((total, it) => total + count(it), 0)
  const durationMs = sum(({ operations }) => (operations.at(-1)?.endMs ?? 0) - (operations[0]?.startMs ?? 0))
  const events = histories.flatMap(history => history.events)
  return [
    `Seeds: ${runs.map(({ seed, hasPassed }) => hasPassed ? seed : `${seed} (FAILED)`).join(', ')}`,
    `Minutes with clients: ${Math.round(durationMs / 60_000)}`,
    `Client calls: ${sum(({ operations }) => operations.length)}`,
    `Restored clusters: ${sum(countRestoredClusters)}`,
    ...Object.entries(LABELS).map(([type, label]) =>
      `${label}: ${formatCounts(events.filter(event => event.type === type).flatMap(listCountedNames))}`)
  ].join('\n')
}

function countRestoredClusters ({ operations }: History): number {
  const clusterIds = new Set(operations.flatMap(({ clusterId }) => clusterId ?? []))
  return Math.max(0, clusterIds.size - 1)
}

/** Returns an event's name once per host. A command or remedy without a host is only a note in the timeline. */
function listCountedNames ({ type, name, hosts }: Event): string[] {
  const isVerdict = type === 'unchecked' || type === 'violation'
  return isVerdict ? [name] : hosts.map(() => name)
}

function formatCounts (names: readonly string[]): string {
  const counts = [...new Set(names)].sort().map(name => `${name} ${names.filter(other => other === name).length}`)
  return names.length === 0 ? '0' : `${names.length} (${counts.join(', ')})`
}
