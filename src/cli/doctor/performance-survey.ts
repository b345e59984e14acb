/** Measures the members' disks, CPU waits and distances now, for src/api/status/slowdowns.ts. */
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import type { Measurement, Sample } from '../../api/status/slowdowns.ts'
import type { EtcdConnection } from '../../etcd/connect.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { systemClock } from '../../lib/clock.ts'
import { dial } from '../../lib/dial.ts'
import { primaryPeerUrl } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { pollUntil } from '../../lib/poll.ts'

/** A slow response is what is being measured, so it must not time out. */
const MEASUREMENT_TIMEOUT_MS = 5_000
/** Enough that one slow fsync does not dominate the mean. */
const PROPOSAL_COUNT = 10
/** After this time, no further proposal is made, and no further sample is taken. */
const STAGE_TIMEOUT_MS = 3_000
const SAMPLE_INTERVAL_MS = 200
const PING_COUNT = 12
const PING_TIMEOUT_MS = 2_000
const PING_STAGE_TIMEOUT_MS = 6_000
/** Without a pause, all pings could fall between two of a throttled process's stalls. */
const PING_INTERVAL_MS = 60
/** etcd logs a warning for each bare TCP connection, so none is made after a faster ping. */
const SLOW_PING_MS = 50

/** Samples the running members before and after a few proposals. Takes a second, or more if they are slow. */
export async function samplePerformance (
  connection: EtcdConnection, peerHttp: EtcdHttpClient, view: ClusterView
): Promise<Sample[]> {
  const members = view.members.filter(({ alive, health }) => alive || health === 'slow')
  const samples: Sample[] = []
  async function sample (measure: (member: ObservedMember) => Promise<Measurement>): Promise<void> {
    const measured = await Promise.all(members.map(async member => {
      const measurement = await measure(member)
      return [member.id, measurement] as const
    }))
    samples.push({ atMs: performance.now(), members: new Map(measured) })
  }
  const readCounters = async (member: ObservedMember): Promise<Measurement> =>
    ({ counters: (await connection.memberClients.metrics(member, MEASUREMENT_TIMEOUT_MS))?.counters })

  async function pingRepeatedly (): Promise<void> {
    const deadlineMs = performance.now() + PING_STAGE_TIMEOUT_MS
    for (let count = 0; count < PING_COUNT && performance.now() < deadlineMs; count++) {
      await systemClock.sleep(PING_INTERVAL_MS)
      await sample(async member => ping(peerHttp, member))
    }
  }

  await sample(readCounters)
  // The proposals also keep a member with a CPU quota busy.
  const [hasProposed] = await Promise.all([propose(connection), pingRepeatedly()])
  // A proposal is committed without the slowest members, whose fsync may still be in progress.
  await pollUntil(async () => {
    await sample(readCounters)
    return !hasProposed || members.every(({ id }) => !isAwaitingFsync(samples, id))
  }, { intervalMs: SAMPLE_INTERVAL_MS, timeoutMs: STAGE_TIMEOUT_MS })
  return samples
}

/** Times the request with which etcd's members probe each other. If that is slow, times the network alone too. */
async function ping (peerHttp: EtcdHttpClient, member: ObservedMember): Promise<Measurement> {
  const isPortBlocked = member.peer === 'unreachable' && member.health !== 'slow'
  if (isPortBlocked) return {}
  const peerUrl = primaryPeerUrl(member)
  const sentAtMs = performance.now()
  const response = await peerHttp.get(peerUrl, '/raft/probing', PING_TIMEOUT_MS)
  const pingMs = performance.now() - sentAtMs
  if (pingMs < SLOW_PING_MS) return response === undefined ? {} : { pingMs, roundTripMs: pingMs }
  const { port, elapsedMs } = await dial(peerUrl, PING_TIMEOUT_MS)
  return port === 'open' ? { pingMs, roundTripMs: elapsedMs } : {}
}

/**
 * Makes every member sync its log, which those of an idle cluster never do. Listing the alarms goes through Raft, and
 * changes nothing, so a lost or late response does not matter.
 * @returns false if no proposal was committed
 */
async function propose ({ client }: EtcdConnection): Promise<boolean> {
  const deadlineMs = performance.now() + STAGE_TIMEOUT_MS
  let committed = 0
  while (committed < PROPOSAL_COUNT && performance.now() < deadlineMs) {
    const result = await client.unary('Maintenance.Alarm', { action: 'Get' }, { timeoutMs: MEASUREMENT_TIMEOUT_MS })
    if (!result.ok) break
    committed++
    await systemClock.sleep(PING_INTERVAL_MS)
  }
  return committed > 0
}

function isAwaitingFsync (samples: readonly Sample[], id: MemberId): boolean {
  const countAt = (index: number): number | undefined => samples.at(index)?.members.get(id)?.counters?.walFsyncs
  return countAt(0) !== undefined && countAt(0) === countAt(-1)
}
