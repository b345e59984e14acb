/** Reads etcd's Prometheus metrics. The metrics used here are the same in etcd 3.4 to 3.7. */
import type { FileDescriptors, PerformanceCounters } from '../../admission/rules/types.ts'
import { memberIdFromHex } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { trustedPayload } from './http-client.ts'
import type { EtcdHttpClient } from './http-client.ts'

/** A member's own view of its state. A field is undefined if its metric is missing or malformed. */
export interface EtcdMetrics {
  readonly memberId: MemberId | undefined
  /** Untrusted text. Validate it before displaying it. */
  readonly version: string | undefined
  readonly hasLeader: boolean | undefined
  readonly isLeader: boolean | undefined
  readonly isLearner: boolean | undefined
  readonly dbSizeBytes: number | undefined
  readonly dbSizeInUseBytes: number | undefined
  /** Infinity if the member has no quota. */
  readonly quotaBytes: number | undefined
  readonly committedIndex: number | undefined
  readonly appliedIndex: number | undefined
  readonly revision: number | undefined
  /** -1 until the first compaction. */
  readonly compactRevision: number | undefined
  /** The peers that this member is connected to. etcd has no sample for a peer until its first connection. */
  readonly connectedPeers: readonly MemberId[]
  /** The peers that this member has lost its connection to. */
  readonly disconnectedPeers: readonly MemberId[]
  /** The bytes of Raft messages that this member has received from each peer. */
  readonly receivedBytes: ReadonlyMap<MemberId, number>
  readonly counters: PerformanceCounters | undefined
  readonly descriptors: FileDescriptors | undefined
}

interface MetricSample {
  readonly name: string
  /** The text between the braces, such as `Local="a",Remote="b"`. */
  readonly labels: string
  readonly value: number
}

/** Anchored and applied to one line at a time, which keeps matching linear on hostile input. */
const SAMPLE_LINE = /^((?:etcd|process)_\w+)(?:\{([^}]*)\})? (\S+)$/

/**
 * Fetches and parses the metrics at a member's client URL. Never rejects.
 * @returns undefined if there is no trusted response
 */
export async function fetchMetrics (
  httpClient: EtcdHttpClient, clientUrl: string, timeoutMs: number
): Promise<EtcdMetrics | undefined> {
  const payload = trustedPayload(await httpClient.get(clientUrl, '/metrics', timeoutMs))
  return payload && parseMetrics(payload.text)
}

/** Parses the body of a `/metrics` response in linear time, skipping malformed lines. Never throws. */
export function parseMetrics (text: string): EtcdMetrics {
  const allSamples = text.split('\n').flatMap(line => parseSample(line) ?? [])
  const samples = allSamples.filter(({ value }) => Number.isInteger(value))
  const integer = (name: string): number | undefined => samples.find(sample => sample.name === name)?.value
  const boolean = (name: string): boolean | undefined => {
    const value = integer(name)
    return value === undefined ? undefined : value === 1
  }
  const labelValues = (name: string, label: string, isSet: boolean): string[] => samples
    .filter(sample => sample.name === name && (sample.value > 0) === isSet)
    .flatMap(sample => findLabel(sample, label) ?? [])

  return {
    memberId: parseMemberIds(labelValues('etcd_server_id', 'server_id', true))[0],
    version: labelValues('etcd_server_version', 'server_version', true)[0],
    hasLeader: boolean('etcd_server_has_leader'),
    isLeader: boolean('etcd_server_is_leader'),
    isLearner: boolean('etcd_server_is_learner'),
    dbSizeBytes: integer('etcd_mvcc_db_total_size_in_bytes'),
    dbSizeInUseBytes: integer('etcd_mvcc_db_total_size_in_use_in_bytes'),
    quotaBytes: toQuotaBytes(integer('etcd_server_quota_backend_bytes')),
    committedIndex: integer('etcd_server_proposals_committed_total'),
    appliedIndex: integer('etcd_server_proposals_applied_total'),
    revision: integer('etcd_debugging_mvcc_current_revision'),
    compactRevision: integer('etcd_debugging_mvcc_compact_revision'),
    connectedPeers: parseMemberIds(labelValues('etcd_network_active_peers', 'Remote', true)),
    disconnectedPeers: parseMemberIds(labelValues('etcd_network_active_peers', 'Remote', false)),
    receivedBytes: new Map(samples.flatMap(sample => {
      if (sample.name !== 'etcd_network_peer_received_bytes_total') return []
      return parseMemberIds([findLabel(sample, 'From') ?? '']).map(id => [id, sample.value] as const)
    })),
    counters: toCounters(allSamples),
    descriptors: toDescriptors(integer('process_open_fds'), integer('process_max_fds'))
  }
}

/** Interprets a quota as etcd reports it: Infinity if the member has none, and undefined if it is not known. */
export function toQuotaBytes (reported: number | string | undefined): number | undefined {
  const bytes = Number(reported)
  if (bytes < 0) return Infinity
  return bytes > 0 ? bytes : undefined
}

/** Returns when the process started, in milliseconds since the epoch, given the body of a `/metrics` response. */
export function parseStartTimeMs (text: string): number | undefined {
  const seconds = Number(/^process_start_time_seconds (\S+)$/m.exec(text)?.[1])
  return Number.isFinite(seconds) ? seconds * 1_000 : undefined
}

/** Returns the file descriptors of a process, if both figures are known. */
export function toDescriptors (open = NaN, limit = NaN): FileDescriptors | undefined {
  return open > 0 && limit > 0 ? { open, limit } : undefined
}

function toCounters (samples: readonly MetricSample[]): PerformanceCounters | undefined {
  const read = (name: string): number => samples.find(sample => sample.name === name)?.value ?? NaN
  const counters = {
    walFsyncs: read('etcd_disk_wal_fsync_duration_seconds_count'),
    walFsyncSeconds: read('etcd_disk_wal_fsync_duration_seconds_sum'),
    commits: read('etcd_disk_backend_commit_duration_seconds_count'),
    commitSeconds: read('etcd_disk_backend_commit_duration_seconds_sum'),
    slowApplies: read('etcd_server_slow_apply_total'),
    leaderChanges: read('etcd_server_leader_changes_seen_total')
  }
  return Object.values(counters).every(value => value >= 0) ? counters : undefined
}

/** Parses a sample of a plausible size. etcd writes large integers in exponent notation, such as `1.234567e+06`. */
function parseSample (line: string): MetricSample | undefined {
  const [, name, labels = '', valueText] = SAMPLE_LINE.exec(line) ?? []
  const value = Number(valueText)
  return name !== undefined && Math.abs(value) <= Number.MAX_SAFE_INTEGER ? { name, labels, value } : undefined
}

/** Returns the value of a label. The IDs and versions read here contain no commas or escape sequences. */
function findLabel ({ labels }: MetricSample, label: string): string | undefined {
  const prefix = `${label}="`
  return labels.split(',').find(pair => pair.startsWith(prefix) && pair.endsWith('"'))?.slice(prefix.length, -1)
}

function parseMemberIds (hexIds: readonly string[]): MemberId[] {
  return hexIds.flatMap(id => memberIdFromHex(id) ?? [])
}
