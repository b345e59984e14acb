/** Describes the causes of a slow cluster, which slowdowns.ts detects. */
import { displayName } from '../../admission/rules/quorum.ts'
import type { ClusterView, Slowdown } from '../../admission/rules/types.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { createFinding } from './findings.ts'
import type { Finding } from './findings.ts'
import { ROUND_TRIPS_PER_ELECTION } from './slowdowns.ts'

/** Returns the measurement as a clause without a period. It never starts with a name, so it can be capitalized. */
export function formatSlowdown (view: ClusterView, slowdown: Slowdown): string {
  const { cause, memberId, peerId = memberId, value, windowMs } = slowdown
  const name = findName(view, memberId)
  const period = `in the last ${Math.max(1, Math.round(windowMs / 1_000))} s`
  switch (cause) {
    case 'cpu': return `pings of ${name} took ${value} ms or more ${period}, which the network does not explain`
    case 'wal-fsync': return `the disk of ${name} took ${value} ms per fsync ${period}`
    case 'commit': return `the disk of ${name} took ${value} ms per database commit ${period}`
    case 'round-trip':
      return `a round trip between ${name} and ${findName(view, peerId)} took at least ${value} ms ${period}`
    case 'slow-applies': return `${value} requests to ${name} were slow ${period}`
    case 'leader-changes': return `the leader changed ${value} times ${period}, as seen by ${name}`
  }
}

/** Reports a slowdown of one of the view's members, with the limit that etcd recommends. */
export function diagnoseSlowdown (view: ClusterView, slowdown: Slowdown): Finding {
  const { cause, value } = slowdown
  const clause = formatSlowdown(view, slowdown)
  const measured = `${clause.charAt(0).toUpperCase()}${clause.slice(1)}.`
  switch (cause) {
    case 'cpu': return createFinding('CpuStarved', `${measured} etcd must send a heartbeat every 100 ms by default.`)
    case 'wal-fsync': return createFinding('DiskSlow', `${measured} etcd recommends under 10 ms.`)
    case 'commit': return createFinding('DiskSlow', `${measured} etcd recommends under 25 ms.`)
    case 'round-trip': return createFinding(
      'NetworkSlow',
      `${measured} etcd recommends at most a tenth of the election timeout, which is ${view.electionTimeoutMs} ms.`,
      'Check the network between them, and their CPU load. If the distance is intended, raise ' +
      `\`heartbeat-interval\` to about ${value} and \`election-timeout\` to at least ` +
      `${value * ROUND_TRIPS_PER_ELECTION} on all members.`
    )
    case 'slow-applies': return createFinding('RequestsSlow', `${measured} etcd expects each to take under 100 ms.`)
    case 'leader-changes':
      return createFinding('LeaderUnstable', `${measured} etcd's own alert fires at 4 in 15 minutes.`)
  }
}

function findName (view: ClusterView, id: MemberId): string {
  return displayName(view, view.members.find(member => member.id === id) ?? { id, name: '' })
}
