import { displayName } from '../admission/rules/quorum.ts'
import type { ClusterView, Slowdown } from '../admission/rules/types.ts'
import type { FindingCode } from '../api/finding-codes.ts'
import type { MemberId } from '../lib/etcd.ts'
import { ROUND_TRIPS_PER_ELECTION } from './slowdowns.ts'

const DISK_REMEDIATION = 'Move etcd\'s data to a dedicated SSD, raise the volume\'s IOPS limit, or stop what else ' +
  'writes to that disk.'

export interface SlowdownDescription {
  readonly code: FindingCode
  /** A clause without a period. It never starts with a name, because a finding capitalizes it. */
  readonly measurement: string
  /** A sentence. */
  readonly guidance: string
  readonly remediation: string
}

/** Describes a slowdown of one of the view's members. */
export function describeSlowdown (view: ClusterView, slowdown: Slowdown): SlowdownDescription {
  const { cause, memberId, peerId = memberId, value, windowMs } = slowdown
  const name = findName(view, memberId)
  const period = `in the last ${Math.max(1, Math.round(windowMs / 1_000))} s`
  switch (cause) {
    case 'cpu': return {
      code: 'CpuStarved',
      measurement: `pings of ${name} took ${value} ms or more ${period}, which the network does not explain`,
      guidance: 'etcd must send a heartbeat every 100 ms by default.',
      remediation: 'That host, or this one, is short of CPU or memory. Check for a CPU limit, swapping and other load.'
    }
    case 'wal-fsync': return {
      code: 'DiskSlow',
      measurement: `the disk of ${name} took ${value} ms per fsync ${period}`,
      guidance: 'etcd recommends under 10 ms.',
      remediation: DISK_REMEDIATION
    }
    case 'commit': return {
      code: 'DiskSlow',
      measurement: `the disk of ${name} took ${value} ms per database commit ${period}`,
      guidance: 'etcd recommends under 25 ms.',
      remediation: DISK_REMEDIATION
    }
    case 'round-trip': return {
      code: 'NetworkSlow',
      measurement: `a round trip between ${name} and ${findName(view, peerId)} took at least ${value} ms ${period}`,
      guidance: `etcd recommends at most a tenth of the election timeout, which is ${view.electionTimeoutMs} ms.`,
      remediation: 'Check the network between them, and their CPU load. If the distance is intended, raise ' +
        `\`heartbeat-interval\` to about ${value} and \`election-timeout\` to at least ` +
        `${value * ROUND_TRIPS_PER_ELECTION} on all members.`
    }
    case 'slow-applies': return {
      code: 'RequestsSlow',
      measurement: `${value} requests to ${name} were slow ${period}`,
      guidance: 'etcd expects each to take under 100 ms.',
      remediation: 'Give that host more CPU, or find the expensive requests: etcd logs each with "took too long".'
    }
    case 'leader-changes': return {
      code: 'LeaderUnstable',
      measurement: `the leader changed ${value} times ${period}, as seen by ${name}`,
      guidance: 'etcd\'s own alert fires at 4 in 15 minutes.',
      remediation: 'Leaders miss their heartbeats because of a slow disk, a lack of CPU or packet loss. Fix that, or ' +
        'raise `election-timeout` on all members.'
    }
  }
}

function findName (view: ClusterView, id: MemberId): string {
  return displayName(view, view.members.find(member => member.id === id) ?? { id, name: '' })
}
